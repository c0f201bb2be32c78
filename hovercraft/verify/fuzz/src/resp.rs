//! RESP: the commands of Redis clients, and the replies of a server.

use redis_machine::resp::{self, Value};

use crate::input::Scanner;

/// The size limit of a command. It is low, so that inputs reach it.
const COMMAND_MAX: usize = 256;

type Command = Vec<Vec<u8>>;

/// Parses the input as a client's stream, and as a reply. True if it has a command or a reply.
pub(crate) fn resp(bytes: &[u8]) -> bool {
    let whole = scan(bytes, bytes.len());
    assert_eq!(scan(bytes, 1), whole, "the segmentation of the stream matters");
    for command in &whole.0 {
        let mut array = Vec::new();
        resp::put_strings(&mut array, command);
        let expected = vec![command.clone()];
        assert_eq!(commands(&array), expected);
        let inline = format!("{}\r\n", quoted(command));
        assert_eq!(scan(inline.as_bytes(), inline.len()), (expected, None));
    }
    let number = str::from_utf8(bytes).ok().and_then(|text| text.parse::<i64>().ok());
    assert_eq!(resp::integer(bytes), number.filter(|it| it.to_string().as_bytes() == bytes));
    reply(bytes) || !whole.0.is_empty()
}

/// The commands and the protocol error of a stream that arrives `step` bytes at a time.
fn scan(bytes: &[u8], step: usize) -> (Vec<Command>, Option<String>) {
    let (mut scanner, mut all, mut start, mut end) = (Scanner::default(), Vec::new(), 0, 0);
    loop {
        match scanner.next(&bytes[start..end], COMMAND_MAX) {
            Err(error) => return (all, Some(error)),
            Ok(None) if end == bytes.len() => return (all, None),
            Ok(None) => end = bytes.len().min(end + step),
            Ok(Some(frame)) => {
                assert!(frame.typed.is_some() || frame.len <= COMMAND_MAX);
                let array = frame.typed.as_deref().unwrap_or(&bytes[start..start + frame.len]);
                if !matches!(array, [b'*', b'0' | b'-', ..]) {
                    let parsed = commands(array);
                    assert_eq!(parsed.len(), 1, "a proxy and a node see the same command");
                    all.extend(parsed);
                }
                start += frame.len;
            }
        }
    }
}

/// Parses commands as a node does. Panics if one is malformed.
pub(crate) fn commands(mut bytes: &[u8]) -> Vec<Command> {
    let (mut all, mut words) = (Vec::new(), Vec::new());
    while !bytes.is_empty() {
        assert_eq!(resp::words(&mut bytes, &mut words), Some(()), "a malformed command");
        all.push(words.iter().map(|word| word.to_vec()).collect());
    }
    all
}

/// The words in double quotes, with every byte escaped.
pub(crate) fn quoted(words: &[impl AsRef<[u8]>]) -> String {
    let mut text = String::new();
    for word in words {
        text.push_str(" \"");
        text.extend(word.as_ref().iter().map(|byte| format!("\\x{byte:02x}")));
        text.push('"');
    }
    text
}

fn reply(bytes: &[u8]) -> bool {
    let (mut rest, mut again) = (bytes, Vec::new());
    let Some(value) = Value::take(&mut rest) else { return false };
    let len = bytes.len() - rest.len();
    for cut in [len / 2, len - 1] {
        assert_eq!(Value::take(&mut &bytes[..cut]), None, "a partial reply");
    }
    encode(&value, &mut again);
    assert_eq!(Value::take(&mut &again[..]), Some(value));
    true
}

fn encode(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Null => resp::put_null(out, b'$', true),
        Value::String(string) => resp::put_string(out, string),
        Value::Line(kind, text) => out.extend([&[*kind], &text[..], b"\r\n"].concat()),
        Value::Many(kind, values) => {
            resp::put_number(out, *kind, values.len() / if *kind == b'%' { 2 } else { 1 });
            values.iter().for_each(|value| encode(value, out));
        }
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    [
        "*3\r\n$3\r\nSET\r\n$0\r\n\r\n$12\r\nline\r\nbreaks\r\n*1\r\n$4\r\nPING\r\n",
        "*0\r\n*-1\r\n\r\nPING\n*2\r\n$3\r\nGET\r\n$300\r\n",
        "set \"a\\x41\\n\\\"\" 'it\\'s'\tplain\r\nget a\r\n",
        "%2\r\n+a\r\n~2\r\n:-1\r\n,1.5\r\n=5\r\ntxt:b\r\n>3\r\n_\r\n$-1\r\n-ERR no\r\n",
        "$9223372036854775807\r\n",
        "-9223372036854775808",
    ]
    .map(Vec::from)
    .into()
}
