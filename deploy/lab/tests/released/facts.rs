//! Turns exit codes, JSON and metrics into facts.

use serde_json::{Deserializer, Value};

use super::listing::{ANY, Facts};

/// Labels whose values depend on the build, the machine or the cluster. The values of all others are released.
const FREE_LABELS: [&str; 8] =
    ["version", "le", "peer", "port", "group", "threads", "node", "source"];

pub(super) fn exit(code: Option<i32>) -> String {
    code.map_or("killed by a signal".to_owned(), |code| format!("exit {code}"))
}

/// The path and the type of each value in a sequence of JSON documents. Any other text has no facts.
pub(super) fn json(text: &str) -> Facts {
    let documents: Result<Vec<Value>, _> = Deserializer::from_str(text).into_iter().collect();
    let mut facts = Facts::new();
    for document in documents.unwrap_or_default() {
        add_paths("$", &document, &mut facts);
    }
    facts
}

fn add_paths(path: &str, value: &Value, facts: &mut Facts) {
    let kind = match value {
        Value::Null => ANY,
        // These depend on the election, and on the machine's load.
        Value::Number(_) if path.ends_with(".vote") => ANY,
        Value::Array(_) if path.ends_with(".notes") || path.ends_with(".warnings") => "array",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "float",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(items) => {
            items.iter().for_each(|item| add_paths(&format!("{path}[]"), item, facts));
            "array"
        }
        Value::Object(fields) => {
            for (key, field) in fields {
                // A number or an address is data, such as the ID of a node.
                let key =
                    if key.starts_with(|first: char| first.is_ascii_digit()) { "*" } else { key };
                add_paths(&format!("{path}.{key}"), field, facts);
            }
            "object"
        }
    };
    facts.insert(format!("json {path} {kind}"));
}

/// The type and the labels of each metric whose name has this prefix.
pub(super) fn metrics(text: &str, prefix: &str) -> Facts {
    let mut facts = Facts::new();
    for line in text.lines() {
        if let Some(family) = line.strip_prefix("# TYPE ").filter(|name| name.starts_with(prefix)) {
            facts.insert(format!("metric {family}"));
        } else if let Some((name, rest)) = line.split_once('{').filter(|_| line.starts_with(prefix))
        {
            let (labels, _) = rest.rsplit_once('}').unwrap();
            for (label, value) in labels.split("\",").filter_map(|pair| pair.split_once("=\"")) {
                let value =
                    if FREE_LABELS.contains(&label) { "*" } else { value.trim_end_matches('"') };
                facts.insert(format!("metric {name} {label}={value}"));
            }
        }
    }
    facts
}
