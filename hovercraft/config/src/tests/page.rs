//! Checks that docs/reference/configuration.md lists every field with its real default and bounds.
//! `REWRITE=1` regenerates both columns.

use std::collections::BTreeMap;
use std::path::Path;

use super::read;
use crate::file::{File, SubnetsFile, XdpFile};
use crate::*;

/// A field's line of a printed file: its path, and its value.
struct Field {
    path: String,
    value: String,
    line: usize,
}

/// Every field of a printed file.
fn fields(text: &str) -> Vec<Field> {
    let (mut above, mut fields) = (Vec::new(), Vec::new());
    for (line, content) in text.lines().enumerate() {
        let content = content.trim().trim_end_matches(',');
        let (name, value) = content.split_once(": ").unwrap_or(("", content));
        if value.ends_with(['(', '[']) {
            if value == "[" && !matches!(name, "groups" | "members") {
                fields.push(Field { path: format!("groups.{name}"), value: String::new(), line });
            }
            above.push(name.to_owned());
        } else if value.starts_with([')', ']']) {
            above.pop();
        } else if !name.is_empty() {
            let names = above.iter().map(String::as_str).chain([name]);
            let path = names.filter(|name| !name.is_empty()).collect::<Vec<_>>().join(".");
            let value = value.strip_prefix("Some(").map_or(value, |it| it.trim_end_matches(')'));
            fields.push(Field { path, value: value.to_owned(), line });
        }
    }
    fields
}

/// A valid file that has every optional field.
fn whole() -> Settings {
    let member = |id: u64| MemberSettings {
        id,
        data: format!("10.71.0.{id}:8000"),
        admin: format!("10.71.0.{id}:9000"),
    };
    let group = GroupSettings {
        mode: "hovercraft++".into(),
        multicast: Some("239.255.71.1:8000".to_owned()),
        switches: vec!["10.71.0.9:8000".to_owned()],
        middlebox: Some(MiddleboxSettings::default()),
        members: vec![member(1)],
        ..GroupSettings::default()
    };
    Settings { groups: vec![group], ..Settings::default() }
}

/// Prints the fields that [`Settings`] lacks, too.
fn with_newer_fields(settings: Settings, transmit_queues: Option<u64>) -> String {
    let (mut file, nic) = (settings.over(File::default()), Nic::default());
    let group = &mut file.groups[0];
    (group.dpdk.transmit_queues, group.dpdk.offloads) = (transmit_queues, Some(nic.offloads));
    group.settings = Some(String::new());
    group.dpdk.prefix = Some(Subnets::PREFIX.into());
    // These have no default either.
    let prefix = transmit_queues.and(group.dpdk.prefix);
    group.members[0].dpdk =
        prefix.map(|_| SubnetsFile { prefix, ipv6_prefix: prefix, ..SubnetsFile::default() });
    group.xdp = Some(XdpFile { zero_copy: Some(nic.zero_copy) });
    (group.dpdk.ipv6_prefix, group.address_family) =
        (Some(nic.ipv6_prefix.into()), Some("auto".into()));
    file.to_ron()
}

/// The optional addresses. [`whole`] cannot have those of IPv6 beside its middlebox.
fn address_fields() -> impl Iterator<Item = Field> {
    let (mut file, address) = (whole().over(File::default()), Some("[]".to_owned()));
    let group = &mut file.groups[0];
    (group.secondary_multicast, group.dpdk.ipv6_gateway) = (address.clone(), address.clone());
    let (gateway, ipv6_gateway) = (address.clone(), address.clone());
    group.members[0].dpdk = Some(SubnetsFile { gateway, ipv6_gateway, ..SubnetsFile::default() });
    group.members[0].secondary = address;
    fields(&file.to_ron()).into_iter().filter(|field| field.value == "\"[]\"")
}

/// The fields of the section `server`, which excludes `settings`, with their defaults.
fn server_fields() -> impl Iterator<Item = Field> {
    let mut file = whole().over(File::default());
    file.groups[0].server = Some(Default::default());
    let unset = [
        ("abort_after", "None"),
        ("memory_max", "None"),
        ("disk_max", "None"),
        ("needs_image", "true"),
        ("environment_file", "None"),
        ("scratch", "[]"),
    ];
    let unset = unset.map(|(name, value)| Field {
        path: format!("groups.server.{name}"),
        value: value.to_owned(),
        line: 0,
    });
    let printed = fields(&file.to_ron()).into_iter();
    printed.filter(|field| field.path.starts_with("groups.server.")).chain(unset)
}

/// Its default is not printed.
fn allow_tmpfs() -> Field {
    let value = GroupSettings::default().allow_tmpfs.to_string();
    Field { path: "groups.allow_tmpfs".to_owned(), value, line: 0 }
}

/// The tightest bound on the side of `value`.
///
/// A field can have several checks, and only the first that fails is reported. So the reported maximum is tried too.
fn bound(text: &str, field: &Field, value: &str) -> Option<String> {
    let reported = violated(text, field, value)?;
    let maximum = match reported {
        Bound::AtMost(Quantity::Count(count)) => count.to_string(),
        Bound::AtMost(quantity) => format!("\"{quantity}\""),
        _ => return Some(reported.to_string()),
    };
    bound(text, field, &maximum).or_else(|| Some(reported.to_string()))
}

/// The bound in the error that the field gets for `value`.
fn violated(text: &str, field: &Field, value: &str) -> Option<Bound> {
    let mut lines: Vec<&str> = text.lines().collect();
    let name = field.path.rsplit('.').next().unwrap_or_default();
    let changed = format!("{name}: {value},");
    lines[field.line] = &changed;
    let error = read(&lines.join("\n")).err()?;
    let path =
        field.path.replacen("groups.", "groups[0].", 1).replacen("members.", "members[0].", 1);
    let mut all = core::iter::once(&error).chain(&error.more);
    let of_field = all.find(|error| error.field == path)?;
    let Problem::Bound { bound, .. } = &*of_field.problem else { return None };
    Some(*bound)
}

/// The default and bounds columns of each field.
fn columns() -> BTreeMap<String, String> {
    let text = with_newer_fields(whole(), Some(1));
    let defaults = Settings {
        groups: vec![GroupSettings {
            middlebox: Some(MiddleboxSettings::default()),
            members: vec![MemberSettings::default()],
            ..GroupSettings::default()
        }],
        ..Settings::default()
    };
    let defaults: BTreeMap<String, String> = fields(&with_newer_fields(defaults, None))
        .into_iter()
        .chain(server_fields())
        .chain([allow_tmpfs()])
        .map(|field| (field.path, field.value))
        .collect();
    let column = |field: Field| {
        let least_and_most = match field.value.trim_matches('"') {
            value if value.parse::<u64>().is_ok() => ["0", "18446744073709551615"],
            value if value.ends_with('B') => ["\"0B\"", "\"1048576GiB\""],
            value if value.parse::<Span>().is_ok() => ["\"0s\"", "\"1000000h\""],
            _ => ["", ""],
        };
        let bounds = least_and_most.map(|value| match value {
            "" => None,
            value => bound(&text, &field, value),
        });
        let [least, most] = bounds.map(|bound| bound.unwrap_or_default());
        let bounds = match (least.strip_prefix("at least "), most.strip_prefix("at most ")) {
            (Some(least), Some(most)) => format!("{least} to {most}"),
            (None, Some(most)) => format!("up to {most}"),
            (Some(least), None) => format!("from {least}"),
            (None, None) => least,
        };
        let default = match defaults.get(&field.path).map_or("", String::as_str) {
            "\"\"" | "0" if field.path.contains("members") => "required".to_owned(),
            _ if field.path == "groups.durability" => "required".to_owned(),
            "None" | "" | "[]" => "none".to_owned(),
            value => format!("`{value}`"),
        };
        // Paths are relative to the group, except for its name, which would collide with the cluster's.
        let inside = field.path.strip_prefix("groups.").filter(|&name| name != "name");
        (inside.unwrap_or(&field.path).to_owned(), format!("{default} | {bounds}"))
    };
    let redis = ["program", "password_file"].map(|name| Field {
        path: format!("groups.redis.{name}"),
        value: "None".to_owned(),
        line: 0,
    });
    let optional = server_fields().chain(address_fields()).chain(redis).chain([allow_tmpfs()]);
    fields(&text).into_iter().chain(optional).map(column).collect()
}

#[test]
fn the_page_of_fields_says_what_the_code_does() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/configuration.md");
    let page = std::fs::read_to_string(&path).unwrap();
    let mut missing = columns();
    let line = |line: &str| {
        let mut cells = line.split(" | ");
        let name = cells.next().and_then(|cell| cell.strip_prefix("| `")?.strip_suffix('`'));
        let Some(name) = name else { return line.to_owned() };
        let columns = missing
            .remove(name)
            .unwrap_or_else(|| panic!("{name} is not a field, or is listed twice"));
        let text = line.splitn(4, " | ").nth(3).unwrap_or("|");
        assert!(text.len() > 4, "{name} is not described");
        format!("| `{name}` | {columns} | {text}")
    };
    let right = page.lines().map(line).collect::<Vec<_>>().join("\n") + "\n";
    assert!(missing.is_empty(), "these fields are not on the page: {missing:#?}");
    if std::env::var_os("REWRITE").is_some() {
        std::fs::write(&path, right).unwrap();
    } else {
        assert_eq!(page, right, "REWRITE=1 regenerates the page");
    }
}
