//! docs/guide/configuration.md has every field with its default and its bounds, as the code has them. `REWRITE=1` writes both columns.

use std::collections::BTreeMap;
use std::path::Path;

use super::read;
use crate::file::{File, XdpFile};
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
    for (line, said) in text.lines().enumerate() {
        let said = said.trim().trim_end_matches(',');
        let (name, value) = said.split_once(": ").unwrap_or(("", said));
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
            fields.push(Field { path, value: value.to_owned(), line });
        }
    }
    fields
}

/// A file that holds together, with everything in it that may be left out.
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
    let (mut file, nic) = (File::from(settings), Nic::default());
    let group = &mut file.groups.0[0];
    (group.dpdk.transmit_queues, group.dpdk.offloads) = (transmit_queues, Some(nic.offloads));
    group.require_data_dir = Some(false);
    group.xdp = Some(XdpFile { zero_copy: Some(nic.zero_copy) });
    file.to_ron()
}

/// What a value that is too small, or too large, is told.
fn bound(text: &str, field: &Field, value: &str) -> Option<String> {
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
    Some(bound.to_string())
}

/// Default and bounds of each field, as the page has them.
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
        .map(|field| (field.path, field.value))
        .collect();
    let column = |field: Field| {
        let least_and_most = match field.value.trim_matches('"') {
            value if value.parse::<u64>().is_ok() => ["0", "18446744073709551615"],
            value if value.ends_with('B') => ["\"0B\"", "\"1048576GiB\""],
            value if value.ends_with('s') && value.starts_with(|c: char| c.is_ascii_digit()) => {
                ["\"0s\"", "\"1000000h\""]
            }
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
            "\"\"" | "0" if field.path.contains("members") => "needed".to_owned(),
            "None" | "" | "[]" => "none".to_owned(),
            value => format!("`{value}`"),
        };
        // As one writes it inside a group; both it and the file have a name.
        let inside = field.path.strip_prefix("groups.").filter(|&name| name != "name");
        (inside.unwrap_or(&field.path).to_owned(), format!("{default} | {bounds}"))
    };
    fields(&text).into_iter().map(column).collect()
}

#[test]
fn the_page_of_fields_says_what_the_code_does() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/guide/configuration.md");
    let page = std::fs::read_to_string(&path).unwrap();
    let mut missing = columns();
    let line = |line: &str| {
        let mut cells = line.split(" | ");
        let name = cells.next().and_then(|cell| cell.strip_prefix("| `")?.strip_suffix('`'));
        let Some(name) = name else { return line.to_owned() };
        let columns =
            missing.remove(name).unwrap_or_else(|| panic!("{name} is no field, or there twice"));
        let text = line.splitn(4, " | ").nth(3).unwrap_or("|");
        assert!(text.len() > 4, "{name} is not described");
        format!("| `{name}` | {columns} | {text}")
    };
    let right = page.lines().map(line).collect::<Vec<_>>().join("\n") + "\n";
    assert!(missing.is_empty(), "these fields are not on the page: {missing:#?}");
    if std::env::var_os("REWRITE").is_some() {
        std::fs::write(&path, right).unwrap();
    } else {
        assert_eq!(page, right, "REWRITE=1 writes the page anew");
    }
}
