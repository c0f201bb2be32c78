//! The BPF offload settings `kernel_quorum` and `fast_ack` (design HC17c).

use crate::bounds::Check;
use crate::cluster::{Durability, Group, Mode};
use crate::error::{ConfigError, Problem};

impl Check<'_> {
    pub(crate) fn kernel(
        &self,
        place: usize,
        group: &Group,
        has_key: bool,
    ) -> Result<(), ConfigError> {
        let (quorum, fast_ack) = (group.node.kernel_quorum, group.node.fast_ack);
        let either = if quorum { "kernel_quorum" } else { "fast_ack" };
        let (field, with, remedy) = if !quorum && !fast_ack {
            return Ok(());
        } else if has_key {
            (
                either,
                "with a cluster key",
                "the kernel cannot verify MACs (HC13). Remove this setting, or remove key_file on a trusted network",
            )
        } else if group.aggregated || group.mode == Mode::Unreplicated {
            (
                either,
                "in this mode",
                "this mode sends no acknowledgements to a leader. Remove this setting, or use mode hovercraft",
            )
        } else if fast_ack && group.durability == Durability::Disk {
            (
                "fast_ack",
                "with durability: disk",
                "the kernel would acknowledge entries that are not synced (HC1c). Remove this setting",
            )
        } else if fast_ack && group.mode == Mode::Raft {
            (
                "fast_ack",
                "in mode raft",
                "a follower has no body before its append arrives. Remove this setting, or use mode hovercraft",
            )
        } else {
            return Ok(());
        };
        let found = format!("true {with}");
        Err(self.error(&format!("groups[{place}].{field}"), Problem::NotServed { found, remedy }))
    }
}

#[cfg(test)]
mod tests {
    use crate::Cluster;

    #[test]
    fn hc17c_what_the_kernel_cannot_do_safely_is_refused_with_the_reason() {
        let read = |key: &str, fields: &str| {
            let members = r#"members: [(id: 1, data: "10.0.0.1:8000", admin: "10.0.0.1:9000")]"#;
            let text = format!("({key} groups: [({fields}, {members})])");
            Cluster::from_str_at("cluster.ron".as_ref(), &text).map_err(|error| error.to_string())
        };
        let key = r#"key_file: "key","#;
        for (key, fields, why) in [
            (
                key,
                "kernel_quorum: true",
                "kernel_quorum = true with a cluster key is not supported: the kernel cannot verify MACs",
            ),
            (key, "fast_ack: true", "groups[0].fast_ack = true with a cluster key"),
            ("", r#"fast_ack: true, durability: disk, data_dir: "d""#, "not synced"),
            ("", "fast_ack: true, mode: raft", "no body before its append"),
            ("", "kernel_quorum: true, mode: unreplicated", "no acknowledgements"),
        ] {
            let said = read(key, fields).unwrap_err();
            assert!(said.contains(why), "{said}");
        }
        read(key, "fan_out: tc").unwrap();
        read("", r#"kernel_quorum: true, mode: raft, durability: disk, data_dir: "d""#).unwrap();
        assert!(read("", "fast_ack: true").unwrap().groups[0].node.fast_ack);
    }
}
