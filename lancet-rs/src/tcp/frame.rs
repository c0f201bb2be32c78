//! Finds the end of a reply in the bytes from a TCP server.

/// The longest line of a reply, and the longest reply.
const LINE_MAX: usize = 64 << 10;
const REPLY_MAX: usize = 1 << 30;

/// A complete reply at the start of the input.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Frame {
    pub(super) len: usize,
    /// The offset of its first error message.
    pub(super) error_at: Option<usize>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum NoFrame {
    Incomplete,
    /// The bytes are not a reply of this protocol.
    Invalid,
}

/// Takes `replies` consecutive RESP2 replies as one frame.
pub(super) fn resp(input: &[u8], replies: usize) -> Result<Frame, NoFrame> {
    let (mut left, mut frame) = (replies, Frame { len: 0, error_at: None });
    while left > 0 {
        left -= 1;
        let start = frame.len;
        match (*input.get(start).ok_or(NoFrame::Incomplete)?, line(input, &mut frame.len)) {
            (b'+' | b':', line) => _ = line?,
            (b'-', line) => frame.error_at = frame.error_at.or(line.map(|_| Some(start))?),
            (b'$' | b'*', Ok([_, b'-', b'1'])) => {}
            (b'$', line) => skip_data(input, &line?[1..], &mut frame.len)?,
            (b'*', line) => left = left.saturating_add(length(&line?[1..])?),
            _ => return Err(NoFrame::Invalid),
        }
    }
    Ok(frame)
}

/// Takes one reply of Memcached's text protocol.
pub(super) fn memcached(input: &[u8]) -> Result<Frame, NoFrame> {
    let mut len = 0;
    loop {
        let mut words = line(input, &mut len)?.split(|&byte| byte == b' ');
        let error_at = match words.next().unwrap_or_default() {
            b"VALUE" => {
                skip_data(input, words.nth(2).ok_or(NoFrame::Invalid)?, &mut len)?;
                continue;
            }
            b"END" | b"STORED" | b"VERSION" => None,
            b"NOT_STORED" | b"ERROR" | b"CLIENT_ERROR" | b"SERVER_ERROR" => Some(0),
            _ => return Err(NoFrame::Invalid),
        };
        return Ok(Frame { len, error_at });
    }
}

/// The first line of `bytes` as printable text of limited length.
pub(super) fn excerpt(bytes: &[u8]) -> String {
    let line = bytes.split(|&byte| byte == b'\r').next().unwrap_or_default();
    let printable = |&byte| if (b' '..=b'~').contains(&byte) { char::from(byte) } else { '?' };
    line.iter().take(200).map(printable).collect()
}

/// The line at `at`, without its CRLF. Advances `at` to the next line.
fn line<'a>(input: &'a [u8], at: &mut usize) -> Result<&'a [u8], NoFrame> {
    let rest = &input[*at..];
    let Some(end) = rest.iter().take(LINE_MAX).position(|&byte| byte == b'\n') else {
        return Err(if rest.len() < LINE_MAX { NoFrame::Incomplete } else { NoFrame::Invalid });
    };
    *at += end + 1;
    rest[..end].strip_suffix(b"\r").filter(|_| *at <= REPLY_MAX).ok_or(NoFrame::Invalid)
}

fn length(digits: &[u8]) -> Result<usize, NoFrame> {
    let number = str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
    number.filter(|&number| number <= REPLY_MAX).ok_or(NoFrame::Invalid)
}

/// Advances `at` past a block of data, whose length is `digits`, and its CRLF.
fn skip_data(input: &[u8], digits: &[u8], at: &mut usize) -> Result<(), NoFrame> {
    *at += length(digits)? + 2;
    let is_terminated = input.get(*at - 2..*at).ok_or(NoFrame::Incomplete)? == b"\r\n";
    if is_terminated { Ok(()) } else { Err(NoFrame::Invalid) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every prefix is incomplete, and what follows the reply is left alone.
    #[track_caller]
    fn check(
        parse: impl Fn(&[u8]) -> Result<Frame, NoFrame>,
        reply: &str,
        error_at: Option<usize>,
    ) {
        for end in 0..reply.len() {
            assert_eq!(parse(&reply.as_bytes()[..end]), Err(NoFrame::Incomplete), "{end}");
        }
        let input = format!("{reply}{reply}");
        assert_eq!(parse(input.as_bytes()), Ok(Frame { len: reply.len(), error_at }));
    }

    #[test]
    fn resp_replies_end_where_they_should() {
        for reply in ["+OK\r\n", ":12\r\n", "$-1\r\n", "$4\r\n\r\n-x\r\n", "$0\r\n\r\n", "*0\r\n"] {
            check(|input| resp(input, 1), reply, None);
        }
        check(|input| resp(input, 1), "*3\r\n$1\r\na\r\n*1\r\n:1\r\n$-1\r\n", None);
        check(|input| resp(input, 1), "-OOM full\r\n", Some(0));
        check(|input| resp(input, 2), "+OK\r\n-ERR no WAIT\r\n", Some(5));
    }

    #[test]
    fn memcached_replies_end_where_they_should() {
        for reply in ["END\r\n", "STORED\r\n", "VALUE k 0 5\r\nEND\r\n\r\nEND\r\n"] {
            check(memcached, reply, None);
        }
        check(memcached, "SERVER_ERROR object too large for cache\r\n", Some(0));
    }

    #[test]
    fn other_bytes_are_invalid() {
        let long = format!("+{}", "x".repeat(LINE_MAX));
        for input in
            ["H", "$x\r\n", "$1\r\nabc", "$99999999999999999999\r\n", "*-2\r\n", "+\n", &long]
        {
            assert_eq!(resp(input.as_bytes(), 1), Err(NoFrame::Invalid), "{input}");
        }
        for input in ["-ERR\r\n", "\r\n", "VALUE k\r\n", "VALUE k 0 1\r\nabc", &long] {
            assert_eq!(memcached(input.as_bytes()), Err(NoFrame::Invalid), "{input}");
        }
    }
}
