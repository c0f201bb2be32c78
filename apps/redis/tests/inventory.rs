//! Each command of the installed server is either compared with a standalone server, or refused with a reason.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::mem::discriminant;

use redis_machine::resp::{self, Value, integer};

use crate::servers::Plain;
use crate::support::{Client, Running, server, shown};

const COMPARED: &str = include_str!("inventory.txt");

/// All commands and subcommands, such as `config get`, with their least number of words.
fn listed(table: &Value) -> BTreeMap<String, usize> {
    let all = table.elements().iter().flat_map(|one| one.at(9).elements().iter().chain([one]));
    let entries = all.filter_map(|one| {
        let name = shown(one.at(0)).to_lowercase().replace('|', " ");
        let arity = integer(one.at(1).bytes()).unwrap();
        let needs_subcommand = !one.at(9).elements().is_empty() && arity != -1;
        (!needs_subcommand).then(|| (name, arity.unsigned_abs().try_into().unwrap()))
    });
    entries.collect()
}

fn call(client: &mut Client<impl Read + Write>, words: &[Vec<u8>]) -> Value {
    let mut bytes = Vec::new();
    resp::put_strings(&mut bytes, words);
    client.0.write_all(&bytes).unwrap();
    client.value().unwrap()
}

fn have_same_type(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Line(one, _), Value::Line(other, _)) => one == other,
        (Value::Many(one, _), Value::Many(other, _)) => one == other,
        _ => discriminant(one) == discriminant(other),
    }
}

#[test]
fn every_command_is_compared_with_redis_alone_or_refused_with_a_reason() {
    testing::needs!("redis-server");
    let (plain, server) = (Plain::start(), server());
    let proxy = Running::before(&server);
    let all = listed(&call(&mut plain.client(), &[b"command".into()]));
    assert!(all.len() > 300, "{all:?}");
    let (mut others, mut faults) = (all.clone(), Vec::new());
    for line in COMPARED.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (mut ours, mut theirs, mut dumped) = (proxy.client(), plain.client(), Vec::new());
        assert_eq!([ours.ask("flushall"), theirs.ask("flushall")], ["+OK"; 2]);
        for marked in line.split("; ") {
            let command = marked.trim_start_matches(['?', '!', '~']);
            let mut names =
                [2, 1].map(|len| command.split(' ').take(len).collect::<Vec<_>>().join(" "));
            if command.starts_with("command ") {
                names[1].clear();
            }
            let Some(name) = names.iter().find(|name| all.contains_key(*name)) else { continue };
            others.remove(name);
            let words = command.split(' ').map(|word| match word {
                "DUMPED" => dumped.clone(),
                _ => word.replace('~', " ").replace("\\n", "\n").into(),
            });
            let words: Vec<Vec<u8>> = words.collect();
            let (found, expected) = (call(&mut ours, &words), call(&mut theirs, &words));
            let is_alike = match marked.starts_with('?') {
                true => have_same_type(&found, &expected),
                false => found == expected,
            };
            let marks = &marked[..marked.len() - command.len()];
            if !is_alike || (expected.is_error() != marks.contains('!') && marks != "~") {
                let (found, expected) = (shown(&found), shown(&expected));
                faults.push(format!("`{command}` got {found:.300}, and alone {expected:.300}"));
            }
            if name.ends_with("dump") {
                dumped = found.bytes().to_vec();
            }
        }
    }
    for (name, len) in others {
        let filling = " 0".repeat(len.saturating_sub(name.split(' ').count()));
        let reply = proxy.client().ask(&format!("{name}{filling}"));
        let reason = reply.split_once(" is not supported behind the replicated log: ");
        if reason.is_none_or(|(_, reason)| reason.is_empty()) {
            faults.push(format!("`{name}` is neither in inventory.txt nor refused: {reply:.200}"));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
