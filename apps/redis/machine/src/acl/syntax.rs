//! Checks ACL rules before the server parses them.

/// Rejects rules that the server accepts but cannot describe faithfully, or that crash some versions of it.
pub(super) fn validate(rules: &[&[u8]]) -> Result<(), String> {
    let is_space = |byte: &u8| byte.is_ascii_whitespace() || *byte == 0x0b;
    let mut in_selector = false;
    for &rule in rules {
        in_selector |= rule.starts_with(b"(");
        let mut words = rule.strip_prefix(b"(").unwrap_or(rule).split(is_space);
        let why = if rule.starts_with(b">") || rule.starts_with(b"<") {
            Some("The proxy must hash passwords")
        } else if rule.contains(&0) || (!in_selector && rule.iter().any(is_space)) {
            Some("Syntax error")
        } else if in_selector && rule.iter().any(|byte| b"\"'".contains(byte)) {
            Some("Quotes are not supported in a selector. Match them with ?")
        } else {
            words.find_map(objection)
        };
        if let Some(why) = why {
            let rule = String::from_utf8_lossy(rule);
            return Err(format!("ERR Error in ACL SETUSER modifier '{rule}': {why}"));
        }
        in_selector &= !rule.ends_with(b")");
    }
    Ok(())
}

fn objection(word: &[u8]) -> Option<&'static str> {
    let word = word.to_ascii_lowercase();
    if let Some(rest) = word.strip_prefix(b"%") {
        let access = rest.iter().take_while(|letter| b"rw".contains(letter)).count();
        (access == 0 || rest.get(access) != Some(&b'~')).then_some("Syntax error")
    } else {
        (word.starts_with(b"db=") || word.starts_with(b"resetdbs"))
            .then_some("Rules for databases are not supported")
    }
}
