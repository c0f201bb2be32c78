//! Messages, frames and cursors against bytes that are written by hand.

use hovercraft_types::keys::MacKey;

use crate::frame::{Channel, Frame, Role, TooLong};
use crate::wire::{End, Operation, Position, Record, Request};
use crate::{Cursor, InvalidCursor, Listen, Start};

const CURSOR: Cursor = Cursor { cluster: 0xAB, stream: 2, generation: 3, number: 4, index: 5 };

/// Hexadecimal bytes. A word after `#` is a number of eight bytes.
fn hex(text: &str) -> Vec<u8> {
    let word = |word: &str| word.strip_prefix('#').map_or(word.into(), |it| format!("{it:0>16}"));
    let digits: String = text.split_whitespace().map(word).collect();
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    (0..digits.len()).step_by(2).map(byte).collect()
}

#[test]
fn requests_have_their_bytes() {
    let listen = |start| Operation::Listen(Listen::stream(2).start(start));
    let head = "11111111111111111111111111111111 #ab #fa";
    for (operation, text) in [
        (listen(Start::Next), "01 01 #2 00000000 00"),
        (listen(Start::Oldest), "01 01 #2 00000000 01"),
        (listen(Start::AfterIndex(9)), "01 01 #2 00000000 02 #9"),
        (listen(Start::After(CURSOR)), "01 01 #2 00000000 03 #ab #2 #3 #4 #5"),
        (Operation::Listen(Listen::stream(2).key("k")), "01 00 #2 00000001 6b 00"),
        (Operation::Read { index: 9, body: b"hi".into() }, "02 #9 00000002 6869"),
        (Operation::Voters, "03"),
    ] {
        let request = Request { nonce: [0x11; 16], cluster: 0xAB, heartbeat_ms: 250, operation };
        let (expected, mut bytes) = (hex(&format!("{head} {text}")), Vec::new());
        request.write(&mut bytes);
        assert_eq!(bytes, expected, "{text}");
        assert_eq!(Request::parse(&bytes), Some(request));
        assert!((0..bytes.len()).all(|len| Request::parse(&bytes[..len]).is_none()), "{text}");
    }
    for text in ["04", "03 00", "01 02 #2 00000000 00", "01 01 #2 00000000 04", "02 #9 00000000 00"]
    {
        assert_eq!(Request::parse(&hex(&format!("{head} {text}"))), None, "{text}");
    }
}

#[test]
fn records_have_their_bytes() {
    let position = Position { generation: 3, number: 4 };
    let members = vec!["10.0.0.1:258".parse().unwrap(), "[::1]:1".parse().unwrap()];
    for (record, text) in [
        (Record::Accepted { cluster: 0xAB, members }, "01 02 #ab #0 #ffff0a000001 0102 #0 #1 0001"),
        (Record::Progress(position, 9), "02 #3 #4 #9"),
        (Record::Gap(position, Some(2)), "03 #3 #4 #2"),
        (Record::Gap(position, None), "03 #3 #4 #0"),
        (
            Record::Event { is_last: true, position, index: 9, key: b"k", body: b"hi" },
            "04 01 #3 #4 #9 00000001 6b 00000002 6869",
        ),
        (Record::Reply { index: 9, is_failed: true, body: b"hi" }, "05 01 #9 00000002 6869"),
        (Record::End(End::Unavailable, "hi"), "06 00 00000002 6869"),
        (Record::End(End::Closed, ""), "06 01 00000000"),
        (Record::End(End::OtherCluster, ""), "06 02 00000000"),
        (Record::End(End::Forbidden, ""), "06 03 00000000"),
        (Record::End(End::Unsupported, ""), "06 04 00000000"),
    ] {
        let mut bytes = Vec::new();
        record.write(&mut bytes);
        assert_eq!(bytes, hex(text), "{text}");
        assert!((0..bytes.len()).all(|len| Record::take(&mut &bytes[..len]).is_none()), "{text}");
        bytes.push(0xEE);
        let mut rest = &bytes[..];
        assert_eq!((Record::take(&mut rest), rest), (Some(record), &[0xEE][..]));
    }
    for text in ["00", "07", "05 02 #9 00000000", "06 05 00000000", "06 00 00000001 ff"] {
        assert_eq!(Record::take(&mut &hex(text)[..]), None, "{text}");
    }
}

fn channel(key: Option<u8>, nonce: u8) -> Channel {
    Channel::new(key.map(|byte| MacKey::derive(&[byte; 32])), [nonce; 16])
}

fn written(channel: &mut Channel, sender: Role, payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    channel.write(sender, payload, &mut bytes);
    bytes
}

fn accepts(channel: &mut Channel, sender: Role, bytes: &[u8]) -> bool {
    matches!(Frame::parse(bytes, 100), Ok(Some(frame)) if channel.accept(sender, &frame))
}

#[test]
fn frames_have_their_bytes() {
    let mac_input = [&b"hovercraft stream frame\0\x01"[..], &[9; 16], b"hi"].concat();
    let signed = [&hex("80000002 6869")[..], &MacKey::derive(&[1; 32]).mac(&mac_input)].concat();
    for (key, bytes) in [(None, hex("00000002 6869")), (Some(1), signed)] {
        assert_eq!(written(&mut channel(key, 9), Role::Node, b"hi"), bytes);
        let longer = [&bytes[..], b"next"].concat();
        let frame = Frame::parse(&longer, 2).unwrap().unwrap();
        assert_eq!((frame.payload, frame.len), (&b"hi"[..], bytes.len()));
        assert_eq!(frame.is_signed(), key.is_some());
        assert!((0..bytes.len()).all(|len| Frame::parse(&bytes[..len], 2) == Ok(None)));
        assert_eq!(Frame::parse(&bytes[..4], 1), Err(TooLong));
    }
}

#[test]
fn hc24d_only_the_next_frame_of_a_connection_is_accepted() {
    let (mut client, mut node) = (channel(Some(1), 9), channel(Some(1), 9));
    let request = written(&mut client, Role::Client, b"request");
    for bit in 0..8 * request.len() {
        let mut tampered = request.clone();
        tampered[bit / 8] ^= 1 << (bit % 8);
        assert!(!accepts(&mut node, Role::Client, &tampered), "bit {bit}");
    }
    assert!(!accepts(&mut channel(Some(2), 9), Role::Client, &request), "another key");
    assert!(!accepts(&mut channel(None, 9), Role::Client, &request), "no key");
    assert!(!accepts(&mut channel(Some(1), 8), Role::Client, &request), "another connection");
    assert!(!accepts(&mut channel(Some(1), 9), Role::Node, &request), "reflected");
    let unsigned = written(&mut channel(None, 9), Role::Client, b"request");
    assert!(!accepts(&mut node, Role::Client, &unsigned), "unsigned");
    assert!(accepts(&mut node, Role::Client, &request));
    assert!(!accepts(&mut node, Role::Client, &request), "replayed");

    let [first, second] = [b"same"; 2].map(|payload| written(&mut node, Role::Node, payload));
    let mut other = channel(Some(1), 9);
    written(&mut other, Role::Client, b"another request");
    assert!(!accepts(&mut other, Role::Node, &first), "the response to another request");
    assert!(!accepts(&mut client, Role::Node, &second), "out of order");
    assert!(accepts(&mut client, Role::Node, &first));
    assert!(!accepts(&mut client, Role::Node, &first), "replayed");
    assert!(accepts(&mut client, Role::Node, &second));
}

#[test]
fn a_cursor_has_its_bytes_and_text() {
    let text = "00000000000000ab0000000000000002000000000000000300000000000000040000000000000005";
    assert_eq!((CURSOR.to_string(), CURSOR.to_bytes().to_vec()), (text.to_owned(), hex(text)));
    assert_eq!(Cursor::from_bytes(CURSOR.to_bytes()), CURSOR);
    for good in [text.to_owned(), text.to_uppercase(), format!("\u{feff} {text}\r\n")] {
        assert_eq!(good.parse(), Ok(CURSOR), "{good}");
    }
    let rest = &text[2..];
    for bad in
        [String::new(), rest.into(), format!("{text}0"), format!("+0{rest}"), format!("é{rest}")]
    {
        assert_eq!(bad.parse::<Cursor>(), Err(InvalidCursor), "{bad}");
    }
}
