//! Requests as clients send them.

use r2p2::extension::Flags;
use r2p2::fragment::Form;
use r2p2::header::Policy;

use super::names::Names;
use super::settings::value;

/// The packets of a request.
#[derive(Debug)]
pub(crate) struct Asked {
    pub(crate) client: String,
    pub(crate) packets: Vec<Vec<u8>>,
}

/// `c1 [plain] write|read|close NUMBER BODY`, `c1 open NONCE [ordered]`, or `c1 query NUMBER BODY`, with options: `floor=`, `session=c2|none|unknown|foreign`,
/// `packets=1,3` (only these leave), `opens`,
/// `closes`, `repeats` (these flags are set). Or `c1 packet HEAD [BODY]`: one packet as wire.md 1 has it, from no encoder of ours, its eight bytes of
/// header as three hexadecimal words.
pub(crate) fn request(words: &[&str], names: &Names) -> Asked {
    let client = words[0].to_owned();
    if words[1] == "packet" {
        return Asked { client, packets: vec![by_hand(&words[2..])] };
    }
    let plain = words[1] == "plain";
    let rest = if plain { &words[2..] } else { &words[1..] };
    let (kind, number) = (rest[0], rest[1].parse::<u64>().unwrap());
    let policy = match kind {
        "read" => Policy::ReplicatedRead,
        "query" => Policy::Unrestricted,
        "write" | "open" | "close" => Policy::Replicated,
        other => panic!("unknown kind of request {other}"),
    };
    let body = if matches!(kind, "open" | "close") { Vec::new() } else { bytes(rest[2]) };
    let form = if plain {
        Form::PlainRequest { request_id: u16::try_from(number).unwrap(), policy }
    } else {
        let flags = Flags {
            opens: kind == "open" || words.contains(&"opens"),
            closes: kind == "close" || words.contains(&"closes"),
            repeats: words.contains(&"repeats"),
            ..Flags::default()
        };
        let above = number - value(words, "floor", 1).min(number);
        let session = if kind == "open" { 0 } else { session(words, &client, names) };
        let options = if words.contains(&"ordered") { r2p2::ordered::OPTION } else { 0 };
        let above_floor = if session == 0 { options } else { u16::try_from(above).unwrap() };
        Form::Request { session, number, above_floor, policy, flags }
    };
    let mut packets: Vec<_> = form
        .fragments(body.len())
        .unwrap()
        .map(|fragment| [&fragment.head, &body[fragment.range]].concat())
        .collect();
    let only = value(words, "packets", String::new());
    if !only.is_empty() {
        let only: Vec<usize> = only.split(',').map(|place| place.parse().unwrap()).collect();
        packets = only.into_iter().map(|place| packets[place - 1].clone()).collect();
    }
    Asked { client, packets }
}

fn by_hand(words: &[&str]) -> Vec<u8> {
    let head = u64::from_str_radix(&words[..3].concat(), 16).unwrap().to_be_bytes();
    let payload = if words[3] == "to" { Vec::new() } else { bytes(words[3]) };
    [&head[..], &payload].concat()
}

fn session(words: &[&str], client: &str, names: &Names) -> u64 {
    match value(words, "session", client.to_owned()).as_str() {
        "none" => 0,
        "foreign" => 0xDEAD,
        // An index that the log may reach, and that opened none.
        "unknown" => names.session_of(client).expect("its own is open") ^ 0x1000,
        client => names.session_of(client).unwrap_or_else(|| panic!("{client} has no session")),
    }
}

/// `x*2000` is a run, runs are joined by commas, `CANCEL` is a cancellation, anything else is itself.
pub(crate) fn bytes(text: &str) -> Vec<u8> {
    if text == "CANCEL" {
        return r2p2::cancel::BODY.to_vec();
    }
    let run = |part: &str| match part.split_once('*') {
        Some((letter, times)) => letter.repeat(times.parse().unwrap()).into_bytes(),
        None => part.as_bytes().to_vec(),
    };
    if text.contains('*') { text.split(',').flat_map(run).collect() } else { text.into() }
}
