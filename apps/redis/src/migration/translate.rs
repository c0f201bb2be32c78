//! Translates commands that a source sends only to its replicas, and that the cluster would refuse from a client.

use crate::words::is;

/// An ordinary command with the same effect, if `words` is not one. `expires_fields` describes the cluster.
pub(super) fn client_form<'a>(words: &[&'a [u8]], expires_fields: bool) -> Option<Vec<&'a [u8]>> {
    let has = |at: usize, name| words.get(at).is_some_and(|word| is(word, name));
    let keeps_time = has(0, "hsetex") && has(2, "keepttl") && has(3, "fields") && words.len() == 7;
    if keeps_time && !expires_fields {
        // Redis 8 replicates `HINCRBYFLOAT` like this. No field in the cluster has a time to live to keep.
        return Some(vec![b"hset", words[1], words[5], words[6]]);
    }
    if !has(0, "xadd") && !has(0, "xtrim") {
        return None;
    }
    // An approximate trim is replicated as an exact one, and a replica ignores its `LIMIT`.
    let mut at = 2;
    loop {
        if has(at, "limit") {
            return Some([&words[..at], words.get(at + 2..)?].concat());
        } else if has(at, "maxlen") || has(at, "minid") {
            at += if has(at + 1, "=") { 3 } else { 2 };
        } else if ["nomkstream", "keepref", "delref", "acked"].iter().any(|name| has(at, name)) {
            at += 1;
        } else {
            return None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_options_are_translated_and_never_values() {
        for (sent, applied) in [
            ("HSETEX h KEEPTTL FIELDS 1 f 1.5", Some("hset h f 1.5")),
            ("HSETEX h PXAT 5 FIELDS 1 f v", None),
            (
                "xadd s nomkstream maxlen = 9 LIMIT 5 1-1 limit 2",
                Some("xadd s nomkstream maxlen = 9 1-1 limit 2"),
            ),
            ("xtrim s limit 5 minid = 7-0", Some("xtrim s minid = 7-0")),
            ("xadd limit maxlen 9 1-1 limit 2", None),
            ("xtrim s limit", None),
        ] {
            let words: Vec<&[u8]> = sent.split(' ').map(str::as_bytes).collect();
            assert_eq!(
                client_form(&words, false).map(|words| words.join(&b' ')),
                applied.map(Vec::from)
            );
        }
    }
}
