//! redis.conf, ACL rules and glob patterns. No target follows an `include`, because that would read files (F1).

use redis_machine::glob;

use crate::resp::quoted;

#[allow(dead_code, reason = "only the parser is fuzzed")]
#[path = "../../../../apps/redis/src/migration/conf.rs"]
mod conf;
#[path = "../../../../apps/redis/src/users/rules.rs"]
mod rules;
#[path = "../../../../apps/redis/machine/src/acl/syntax.rs"]
mod syntax;

/// The input is a redis.conf. True if it has a valid directive.
pub(crate) fn conf(bytes: &[u8]) -> bool {
    let Ok(lines) = conf::split_lines("redis.conf", bytes) else { return false };
    let crlf = bytes.split(|&byte| byte == b'\n').collect::<Vec<_>>().join(&b"\r\n"[..]);
    assert_eq!(conf::split_lines("redis.conf", &crlf).ok().as_ref(), Some(&lines));
    let mut is_useful = false;
    for (place, line) in lines {
        let Ok(directive) = conf::parse(&place, &line) else { continue };
        assert_eq!(directive.value().is_ok(), directive.arguments.len() == 1);
        if let Ok(user) = conf::parse_user(place, &line)
            && !line.iter().any(|byte| b"\"'\t\x0c".contains(byte))
        {
            assert_eq!(user.arguments, directive.arguments, "an ACL file differs only in quoting");
        }
        let printed = quoted(&[&directive.name]) + &quoted(&directive.arguments);
        let again = conf::parse("", printed.as_bytes()).ok().map(|it| (it.name, it.arguments));
        assert_eq!(again, Some((directive.name, directive.arguments)));
        is_useful = true;
    }
    is_useful
}

pub(crate) fn conf_seeds() -> Vec<Vec<u8>> {
    [
        "\u{feff}# A comment\r\n\r\nMaxMemory 1gb\r\n  bind 127.0.0.1 -::1\r\nsave \"\"",
        "requirepass \"a b\\x00\\n\"\ndir\t'it\\'s'\ninclude conf.d/*.conf\n",
        "user alice on >secret ~app:* (+get %R~b)\n",
    ]
    .map(Vec::from)
    .into()
}

/// The input is an ACL file, and also a command with one word per line. True if either has valid rules.
pub(crate) fn acl(bytes: &[u8]) -> bool {
    let words: Vec<&[u8]> = bytes.split(|&byte| byte == b'\n').collect();
    patterns(words[0], words[words.len() - 1]);
    acl_file(bytes, words.len()) | acl_command(&words)
}

fn acl_file(bytes: &[u8], count: usize) -> bool {
    let Ok(lines) = rules::parse_file(bytes) else { return false };
    assert_eq!(lines.len(), count, "errors need the line numbers");
    let mut is_useful = false;
    for line in lines.into_iter().filter(|line| !line.is_empty()) {
        is_useful |= hashed_rules(&line.split(|&byte| byte == b' ').skip(1).collect::<Vec<_>>());
        assert_eq!(rules::parse_file(&[b"user ", &line[..]].concat()), Ok(vec![line]));
    }
    is_useful
}

fn acl_command(words: &[&[u8]]) -> bool {
    if syntax::validate(words).is_ok() {
        let is_forbidden = |rule: &&[u8]| matches!(rule, [b'>' | b'<', ..]) || rule.contains(&0);
        assert!(!words.iter().any(is_forbidden), "a node accepts a password or a zero byte");
    }
    let Some(hashed) = rules::without_passwords(words) else { return false };
    assert_eq!(hashed.len(), words.len());
    let slices: Vec<&[u8]> = hashed.iter().map(Vec::as_slice).collect();
    assert!(rules::without_passwords(&slices).is_none_or(|it| it == hashed), "hashed twice");
    if words[0].eq_ignore_ascii_case(b"acl") {
        return hashed_rules(&slices[3..]);
    }
    assert!(
        !slices.as_chunks::<2>().0.iter().any(|pair| pair[0].eq_ignore_ascii_case(b"requirepass"))
    );
    true
}

/// Checks the rules that a proxy would put in the log. True if a node passes them to its server.
fn hashed_rules(rules: &[&[u8]]) -> bool {
    for word in rules.iter().flat_map(|rule| rule.split(|&byte| byte == b' ')) {
        let word = word.strip_prefix(b"(").unwrap_or(word);
        assert!(!matches!(word, [b'>' | b'<', ..]), "a password in clear text");
    }
    syntax::validate(rules).is_ok()
}

fn patterns(pattern: &[u8], text: &[u8]) {
    let escaped: Vec<u8> = pattern.iter().flat_map(|&byte| [b'\\', byte]).collect();
    assert!(glob::matches(&escaped, pattern));
    assert_eq!(glob::matches(&escaped, text), pattern == text);
    if glob::matches(pattern, text) {
        assert!(glob::matches(&[b"*", pattern].concat(), &[b"prefix", text].concat()));
    }
}

pub(crate) fn acl_seeds() -> Vec<Vec<u8>> {
    [
        "\u{feff}# Users\r\nuser alice on >secret <old ~app:* &news +@all\r\n\nuser bob (+get %RW~b)",
        "ACL\nSETUSER\nalice\non\n>two words\n(+get %R~a)\n(+set\n~b)",
        "acl\nsetuser\nbob\n(+get >secret)\nresetdbs\n%W\n(~'a')",
        "config\nset\nmaxmemory\n1\nrequirepass\nsecret\nrequirepass\n",
        "[m-o]e?s\\.[^b\\]]*t\nnews.art",
    ]
    .map(Vec::from)
    .into()
}
