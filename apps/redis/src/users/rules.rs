//! Finds the passwords in commands and ACL files, and replaces them with hashes.

use redis_machine::users::HASHED_SETTING;
use sha2::{Digest, Sha256};

use crate::words::is;

pub(crate) fn hash(password: &[u8]) -> Vec<u8> {
    hex::encode(Sha256::digest(password)).into_bytes()
}

/// Replaces `>password` and `<password` with the rules that add and remove its hash. A password is invalid in a selector
/// or after a space, but is still a secret.
fn hashed_rule(rule: &[u8]) -> Vec<u8> {
    let begins_password = |at: &usize| {
        b"><".contains(&rule[*at])
            && matches!(rule[..*at], [] | [b'('] | [.., b' '] | [.., b' ', b'('])
    };
    let Some(at) = (0..rule.len()).find(begins_password) else { return rule.to_vec() };
    let sign = if rule[at] == b'>' { b"#" } else { b"!" };
    [&rule[..at], sign, &hash(&rule[at + 1..])].concat()
}

/// The command with its passwords hashed. `None` if it is not a command that sets passwords.
pub(crate) fn without_passwords(words: &[&[u8]]) -> Option<Vec<Vec<u8>>> {
    let [first, second, rest @ ..] = words else { return None };
    let front = || vec![first.to_vec(), second.to_vec()];
    if is(first, "acl") && is(second, "setuser") {
        let (name, rules) = rest.split_first()?;
        let rules = rules.iter().map(|rule| hashed_rule(rule));
        return Some(front().into_iter().chain([name.to_vec()]).chain(rules).collect());
    }
    let is_set = is(first, "config") && is(second, "set");
    if !is_set || !rest.iter().step_by(2).any(|name| is(name, "requirepass")) {
        return None;
    }
    let pairs = rest.chunks(2).flat_map(|pair| match pair {
        [name, []] if is(name, "requirepass") => vec![HASHED_SETTING.into(), Vec::new()],
        [name, password] if is(name, "requirepass") => vec![HASHED_SETTING.into(), hash(password)],
        _ => pair.iter().map(|word| word.to_vec()).collect(),
    });
    Some(front().into_iter().chain(pairs).collect())
}

/// Converts an ACL file to the lines of [`redis_machine::users::LOAD`].
pub(super) fn parse_file(bytes: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    let lines =
        bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes).split(|&byte| byte == b'\n');
    let parse = |(number, line): (usize, &[u8])| {
        let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        match (words.next(), words.next()) {
            (None | Some([b'#', ..]), _) => Ok(Vec::new()),
            (Some(b"user"), Some(name)) => {
                let all = [name.to_vec()].into_iter().chain(words.map(hashed_rule));
                Ok(all.collect::<Vec<_>>().join(&b' '))
            }
            _ => Err(format!("line {number} of the ACL file must begin with `user` and a name")),
        }
    };
    (1..).zip(lines).map(parse).collect()
}
