//! Pattern matching for `PSUBSCRIBE`. The run time is bounded by the product of both lengths.

#[must_use]
pub fn matches(mut pattern: &[u8], mut text: &[u8]) -> bool {
    // As in Redis, not even a star matches the empty name.
    if text.is_empty() {
        return pattern.is_empty();
    }
    // What follows the last star, and the text from which it was last tried.
    let mut star = None;
    while let Some((&byte, rest)) = text.split_first() {
        if let [b'*', behind @ ..] = pattern {
            (pattern, star) = (behind, Some((behind, text)));
        } else if let Some(behind) = one(pattern, byte) {
            (pattern, text) = (behind, rest);
        } else if let Some((behind, [_, later @ ..])) = star {
            (pattern, text, star) = (behind, later, Some((behind, later)));
        } else {
            return false;
        }
    }
    pattern.iter().all(|&byte| byte == b'*')
}

/// The rest of the pattern, if its first element matches this byte.
fn one(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [] => None,
        [b'?', rest @ ..] => Some(rest),
        [b'[', b'^', rest @ ..] => class(rest, byte, false),
        [b'[', rest @ ..] => class(rest, byte, true),
        [b'\\', wanted, rest @ ..] | [wanted, rest @ ..] => (*wanted == byte).then_some(rest),
    }
}

fn class(mut pattern: &[u8], byte: u8, wanted: bool) -> Option<&[u8]> {
    let mut found = false;
    loop {
        let (from, to, rest) = match pattern {
            [b']', rest @ ..] | rest @ [] => return (found == wanted).then_some(rest),
            [b'\\', one, rest @ ..] => (one, one, rest),
            [from, b'-', to, rest @ ..] => (from.min(to), from.max(to), rest),
            [one, rest @ ..] => (one, one, rest),
        };
        found |= (*from..=*to).contains(&byte);
        pattern = rest;
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn patterns_mean_what_they_do_in_redis() {
        let matches =
            |pattern: &str, text: &str| super::matches(pattern.as_bytes(), text.as_bytes());
        for pattern in ["*", "n?ws.*", "*.*t", "[m-o]ews.[^b]rt**", "news\\.art", "*[tx"] {
            assert!(matches(pattern, "news.art"), "{pattern}");
        }
        for pattern in ["", "news", "*.", "[^n]*", "news\\*", "news.art?"] {
            assert!(!matches(pattern, "news.art"), "{pattern}");
        }
        assert!(!matches(&("a*".repeat(50) + "b"), &"a".repeat(500)));
    }
}
