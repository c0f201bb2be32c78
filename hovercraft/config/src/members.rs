//! Validates a group's members and their addresses, and writes the file of a joining member.

use core::net::SocketAddr;

use raft_core::ids::NodeId;

use crate::bounds::Check;
use crate::check::Taken;
use crate::cluster::{Cluster, Member};
use crate::error::{Bound, ConfigError, Problem};
use crate::file::{File, MemberFile};
use crate::position::Positions;
use crate::quantity::Quantity;
use crate::settings::ron_options;
use crate::{family, text};

/// The members in ascending order of ID, and their secondary addresses.
type Checked = (Vec<Member>, Vec<(NodeId, SocketAddr)>);

impl Check<'_> {
    pub(crate) fn members(
        &self,
        base: &str,
        alone: bool,
        settings: &[MemberFile],
        taken: &mut Taken,
    ) -> Result<Checked, ConfigError> {
        let field = &format!("{base}.members");
        let count = settings.len() as u64;
        if count == 0 {
            let remedy = "list the initial members, like (id: 1, data: \"10.71.0.1:8000\", admin: \"10.71.0.1:9000\")";
            return Err(self.error(field, Problem::Missing { remedy }));
        }
        let found = Quantity::Count(count);
        if alone && count != 1 {
            let bound = Bound::Exactly(Quantity::Count(1));
            let remedy = "mode unreplicated has one server. Remove the other members, or add a middlebox to balance requests \
                 among them";
            return Err(self.error(field, Problem::Bound { found, bound, remedy }));
        }
        let mut ids: Vec<(u64, String)> = Vec::new();
        let (mut members, mut secondaries) = (Vec::new(), Vec::new());
        for (place, member) in settings.iter().enumerate() {
            let base = format!("{field}[{place}]");
            let checked = self.member(&base, member, &mut ids, taken)?;
            if let Some(text) = &member.secondary {
                secondaries.push((
                    checked.id,
                    self.host(&format!("{base}.secondary"), text, &mut taken.data)?,
                ));
            }
            members.push(checked);
        }
        members.sort_by_key(|member| member.id);
        secondaries.sort_by_key(|&(id, _)| id);
        Ok((members, secondaries))
    }

    fn member(
        &self,
        base: &str,
        settings: &MemberFile,
        ids: &mut Vec<(u64, String)>,
        taken: &mut Taken,
    ) -> Result<Member, ConfigError> {
        let field = format!("{base}.id");
        let last = u64::from(NodeId::MAX_NODES) - 1;
        let remedy = "give each member an ID in that range";
        let bound = Bound::Within(Quantity::Count(1), Quantity::Count(last));
        let found = Quantity::Count(settings.id);
        let id = u8::try_from(settings.id).ok().filter(|&id| id > 0).and_then(NodeId::new);
        let id = id.ok_or_else(|| self.error(&field, Problem::Bound { found, bound, remedy }))?;
        self.differs(&field, settings.id, ids, "give each member a unique ID")?;
        let data = self.host(&format!("{base}.data"), &settings.data, &mut taken.data)?;
        let admin = self.host(&format!("{base}.admin"), &settings.admin, &mut taken.admin)?;
        Ok(Member { id, data, admin })
    }

    /// Checks a unicast address that no other member uses.
    pub(crate) fn host(
        &self,
        field: &str,
        text: &str,
        taken: &mut Vec<(SocketAddr, String)>,
    ) -> Result<SocketAddr, ConfigError> {
        let found = self.address(field, text)?;
        let refused = |remedy| Err(self.error(field, Problem::Address { found, remedy }));
        if found.ip().is_multicast() {
            return refused("it is a multicast address; use the host's own address");
        }
        if found.ip().is_unspecified() {
            return refused(
                "other hosts cannot send to a wildcard address; use the host's own address",
            );
        }
        // Released versions accepted any IPv6 address for the admin port.
        if let Some(remedy) = family::unusable(found).filter(|_| !field.ends_with(".admin")) {
            return refused(remedy);
        }
        self.differs(field, found, taken, "give each member a unique address or port")?;
        Ok(found)
    }
}

impl Cluster {
    /// The text of this file with other members in its first group, and the cluster that it describes. The members are
    /// `members` and `entry`, which is in RON. A member that the file has at the same addresses keeps its text, and so its
    /// host names and its own settings.
    ///
    /// # Errors
    ///
    /// As [`Cluster::load`], for the file and for the result.
    pub fn with_members(
        &self,
        members: &[Member],
        entry: &str,
    ) -> Result<(String, Self), ConfigError> {
        const LIST: &str = "groups[0].members";
        let text = text::read(&self.file)
            .map_err(|error| self.error_of("", Problem::Unreadable(error)))?;
        let mut text = text::straight(&text).into_owned();
        let positions = Positions::of(&text);
        let file = ron_options().from_str::<File>(&text).ok();
        let written = |member: &Member| {
            self.groups[0].members.contains(member).then_some(())?;
            let mut listed = file.as_ref()?.groups.first()?.members.iter();
            let place = listed.position(|it| it.id == u64::from(member.id.number()))?;
            let entry = &text[positions.extent(&format!("{LIST}[{place}]"))?];
            // A comment may follow the last entry.
            Some(if entry.ends_with(',') {
                entry.to_owned()
            } else {
                format!("{},", entry.trim_end_matches(' '))
            })
        };
        let line = |member: &Member| {
            let (id, Member { data, admin, .. }) = (member.id.number(), member);
            let new = || format!(r#"(id: {id}, data: "{data}", admin: "{admin}"),"#);
            format!("      {}\n", written(member).unwrap_or_else(new))
        };
        let lines: String = members.iter().map(line).collect();
        let remedy = "the file has changed since it was read";
        let list = positions.extent(LIST);
        let list = list.ok_or_else(|| self.error_of(LIST, Problem::Missing { remedy }))?;
        text.replace_range(list, &format!("members: [\n{lines}      {entry},\n    ],"));
        let cluster = Self::from_str_at(&self.file, &text)?;
        Ok((text, cluster))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_keeps_its_text_in_any_layout() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("cluster.ron");
        let entry = |id| format!(r#"(id: {id}, data: "localhost:{id}", admin: "localhost:{id}")"#);
        for end in ["", ",", " // last\n", " /* last */ ,"] {
            let list = format!("{}, {}, {}{end}", entry(3), entry(2), entry(1));
            std::fs::write(&file, format!("(groups: [(mode: raft, members: [{list}])])")).unwrap();
            let cluster = Cluster::load(&file).unwrap();
            let kept = &cluster.groups[0].members[..2];
            let (text, with) = cluster.with_members(kept, &entry(4)).unwrap();
            assert_eq!([1, 2, 3, 4].map(|id| text.contains(&entry(id))), [true, true, false, true]);
            assert_eq!(&with.groups[0].members[..2], kept);
        }
    }
}
