//! The binary formats of the Redis service: messages between proxies and nodes, and the state in a snapshot.

use redis_machine::actions::Actions;
use redis_machine::codec::{Coded, put_bytes};
use redis_machine::commands::Commands;
use redis_machine::memory::Report;
use redis_machine::statistics::{Counters, Record, split_trailer};
use redis_machine::wire::{Ask, Finished, Head, Job, Mail, Piece};
use redis_machine::{extension, setup};

use crate::resp::commands;

/// The first byte selects the format. True if the rest is valid in it.
pub(crate) fn messages(bytes: &[u8]) -> bool {
    let Some((format, bytes)) = bytes.split_first() else { return false };
    match format % 8 {
        0 => round_trip(bytes, recode::<(Ask, Head)>),
        1 => round_trip(bytes, |from, to| Job::take(from).map(|job| job.put(to))),
        2 => round_trip(bytes, recode::<Mail>),
        3 => round_trip(bytes, recode::<Piece>),
        4 => round_trip(bytes, recode::<Commands>),
        5 => round_trip(bytes, recode::<Report>),
        6 => reply(bytes),
        _ => Actions::split(bytes).is_some_and(|(reply, actions)| {
            assert_eq!(reply.len() + 9 * actions.events().count() + 12, bytes.len());
            true
        }),
    }
}

fn recode<T: Coded>(from: &mut &[u8], to: &mut Vec<u8>) -> Option<()> {
    T::take(from).map(|value| value.put(to))
}

/// A number has several encodings, so only the second round trip must preserve the bytes.
fn round_trip(mut bytes: &[u8], recode: fn(&mut &[u8], &mut Vec<u8>) -> Option<()>) -> bool {
    let (mut first, mut second) = (Vec::new(), Vec::new());
    let Some(()) = recode(&mut bytes, &mut first) else { return false };
    assert_eq!(recode(&mut &first[..], &mut second), Some(()));
    assert_eq!(first, second);
    assert_eq!(recode(&mut &first[..first.len() - 1], &mut second), None, "a truncated message");
    true
}

fn reply(bytes: &[u8]) -> bool {
    let ((mut body, trailer), mut counters) = (split_trailer(bytes), Counters::default());
    for record in Record::all(trailer) {
        counters.add(&record);
        let mut again = Vec::new();
        record.put(&mut again);
        let again: Vec<_> = Record::all(&again).collect();
        assert_eq!(format!("{again:?}"), format!("[{record:?}]"));
    }
    let mut encoded = Vec::new();
    counters.put(&mut encoded);
    assert!(round_trip(&encoded, recode::<Counters>));
    extension::take_reply(&mut body).and_then(|_| Finished::take(&mut body)).is_some()
}

/// Encodes each decimal word as a number, and any other as a string. A leading quote also makes a string.
fn encode(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for word in text.split_whitespace() {
        match word.parse::<u64>() {
            Ok(number) => number.put(&mut bytes),
            Err(_) => put_bytes(&mut bytes, word.trim_start_matches('\'').as_bytes()),
        }
    }
    bytes
}

pub(crate) fn message_seeds() -> Vec<Vec<u8>> {
    [
        "0  2 18446744073709551615 300 299 0 1700000000000000 5 65536",
        "1  7 0 1 15 steps",
        "2  0 2 7 8 message",
        "3  123456789 1000 500 part",
        "4  7.0.15 2  get 2 0 0 0 0 0 1 0  debug 2 1 1 1 0 0 0 1 refused",
        "5  1 key 3 refused",
        "6  96 1 0 9  4 0 0 0 +OK  0 1 7  1 get 2 9 0 1  2 ERR 1  3 1 2 3  4 1 a n 1 1 1 w  0 33",
        "7  reply  0 0 0 0 0 0 0 7 1  0 0 0 1  0 0 0 0 0 0 0 9",
    ]
    .map(encode)
    .into()
}

/// The input is the machine's state in a snapshot. True if it is valid.
pub(crate) fn state(bytes: &[u8]) -> bool {
    let name = extension::recorded_server(bytes);
    assert!(name.is_none_or(|name| name.len() < extension::SERVER_RECORD_MAX));
    let Some(all) = setup::of_state(bytes) else {
        assert!(!setup::has_incomplete_import(bytes));
        return false;
    };
    assert!(setup::settings_of_state(bytes).is_some_and(|settings| all.starts_with(&settings)));
    for command in commands(&all) {
        let name = command[..2].join(&b' ');
        assert!(matches!(&name[..], b"config set" | b"acl setuser" | b"script load"));
    }
    true
}

/// A state of rules 2, and one of rules 3 for each eviction policy.
pub(crate) fn state_seeds() -> Vec<Vec<u8>> {
    let base = |rules: u8| {
        let proxies = "1 7 1 1 1 5 1 2 1  1 0 0 1 3 mail 4 1  1 1";
        let waiters = "1 7 3 blpop 1 9 0 1 k 1 lpop  1 k 1 1 7 3  1 0 0 0";
        let watches = "1 k 1 7 3  1 7 3 1 k 0  0";
        let settings = format!("2 hovercraft-rules '{rules} set-max-intset-entries '9");
        let channels = "1 c 1 7 3  1 7 3 1 c  0 0 0 0";
        format!(
            "{proxies} {waiters} {watches} 1 7 3 part 1 script {settings} {channels} 1 7 2 9 +OK"
        )
    };
    let extended = |policy: u8| {
        let users = "1 alice 1 1 on 1 hash 2 1 +get 1 ~*  1 0 0  0 128 0";
        let tracking = "1 7 3 0 0  1 k 1 1 7 3  0";
        let import = "loading source id 1 1 0 1 7 1 '";
        let statistics = "8 0 0 0 0 0 0 0 0 0 0  0 0 0 0";
        let keys =
            "2 a 100 1700000000000000 1 1 0 1 5  b 900000000000000000 1700000000000001 3 3 1 0 5";
        let ledger =
            format!("1000000 0 1700000000000001 {policy} 0 10 1  128 64 128 64 512 0 {keys}");
        format!("{} {users} 0 0 {tracking} 0 0 {import} 0 0 {statistics} 0 0 {ledger}", base(3))
    };
    let oldest = [encode(&base(2)), b"Redis\x05HCSERVER".to_vec()].concat();
    (0..5).map(|policy| encode(&extended(policy))).chain([oldest]).collect()
}
