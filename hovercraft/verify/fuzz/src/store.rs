//! Version 1 of the key-value store: commands, replies, events, snapshots, and the input of `kvctl txn`.

use hovercraft_machine::Runtime;
use kv::{
    Capacity, Command, CommandResponse, Compare, LeaseEvent, Op, Relation, Store, Txn, WatchEvent,
};
use r2p2::service::events::Event;
use r2p2::service::{Context, Outcome, Reply, Service as _};

use crate::chunked::Chunked;
use crate::draw::{flip_bit, join, split};
use crate::machine::bytes_of;

#[allow(dead_code, reason = "only the parser is fuzzed")]
#[path = "../../../../apps/kvctl/src/cli/script.rs"]
mod script;

/// The limits are low, so that inputs reach them.
const CAPACITY: Capacity = Capacity { keys: 8, bytes: 256 };
const REPLY_MAX: usize = 256;
const REQUESTS_MAX: usize = 40;

/// The input is a sequence of requests, one millisecond apart. True if a command succeeded.
pub(crate) fn commands(bytes: &[u8]) -> bool {
    let (mut store, mut is_useful) = (Store::new(CAPACITY).at_version_1(), false);
    for (index, request) in (1..).zip(split(bytes).take(REQUESTS_MAX)) {
        if let Ok(command) = Command::parse(request) {
            assert_eq!(encode(command), request);
        }
        parse_as_client(request);
        is_useful |= execute(&mut store, index, request);
    }
    // Restoring rebuilds the indexes, so this also checks them.
    assert_eq!(restore(&bytes_of(&store)).as_ref().map(Runtime::machine), Some(store.machine()));
    is_useful
}

fn execute(store: &mut Runtime<Store>, index: u64, request: &[u8]) -> bool {
    let context = Context { index, log_time_us: 1_000 * index };
    store.handle_event(&context, Event::Tick { cluster: 1 });
    let (before, mut read, mut written) = (store.machine().clone(), Vec::new(), Vec::new());
    let query = store.query(&context, request, &mut Reply::new(&mut read, REPLY_MAX));
    let mut reply = Reply::new(&mut written, REPLY_MAX);
    let outcome = store.execute(&context, request, &mut reply);
    assert!(!reply.overflowed());
    if outcome == Outcome::Failed || query.is_ok() {
        assert_eq!(*store.machine(), before, "a read or a failed request changed the store (K2)");
    }
    assert!(query.is_err() || read == written, "a read's reply differs when it is sent as a write");
    assert!(store.machine().len() as u64 <= CAPACITY.keys, "K3");
    if !Command::is_command(request) {
        return false;
    }
    let failed =
        CommandResponse::parse(&written).map(|it| matches!(it, CommandResponse::Failed(_)));
    assert_eq!(failed, Ok(outcome == Outcome::Failed));
    parse_as_client(&flip_bit(&written).0);
    outcome == Outcome::Done
}

fn parse_as_client(bytes: &[u8]) {
    if let Ok(response) = CommandResponse::parse(bytes) {
        // The comparison decodes the items of all lists.
        assert_eq!(CommandResponse::parse(bytes), Ok(response));
        assert!(CommandResponse::parse(&bytes[..bytes.len() - 1]).is_err(), "a truncated reply");
    }
    let _ = (WatchEvent::parse(1, b"key", bytes), LeaseEvent::parse(bytes));
}

fn encode(command: Command<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    assert_eq!(command.encode(&mut bytes), Ok(()));
    bytes
}

fn restore(bytes: &[u8]) -> Option<Runtime<Store>> {
    let mut store = Runtime::new(Store::new(CAPACITY));
    store.restore(&mut Chunked(bytes)).ok().map(|()| store)
}

/// Commands of every kind. A lease's ID and a lock's token are the index of their entry.
fn examples() -> Vec<Vec<u8>> {
    let (key, name, relation) = (b"key", b"lock", Relation::Equal);
    let puts =
        [Op::Put { key, value: b"1", lease: 1 }, Op::Put { key: b"k", value: b"", lease: 2 }];
    let compares = [
        Compare::Value { key, relation, value: b"1" },
        Compare::Exists { key, exists: true },
        Compare::ModRevision { key, relation: Relation::Greater, revision: 1 },
        Compare::CreateRevision { key, relation: Relation::Less, revision: 9 },
        Compare::Lease { key, relation, lease: 1 },
        Compare::LockHeld { name, token: 4 },
    ];
    let gets =
        [Op::Get { key }, Op::GetPrefix { prefix: b"k", from: b"", limit: 5, keys_only: false }];
    [
        Command::LeaseGrant { ttl_ms: 1_000 },
        Command::LeaseGrant { ttl_ms: 8 },
        Command::Txn(Txn::new(&[], &puts, &[])),
        Command::Lock { name, lease: 1 },
        Command::Lock { name, lease: 2 },
        Command::Txn(Txn::new(&compares, &gets, &[Op::Delete { key }])),
        Command::LeaseKeepAlive { lease: 1 },
        Command::LeaseTtl { lease: 1, keys_from: Some(b"") },
        Command::Unlock { name, lease: 1 },
        Command::LeaseList { after: 0 },
        Command::Txn(Txn::new(&[], &[Op::DeletePrefix { prefix: b"ke" }], &[])),
        Command::LeaseRevoke { lease: 1 },
    ]
    .map(encode)
    .into()
}

pub(crate) fn command_seeds() -> Vec<Vec<u8>> {
    let (all, version_0) = (examples(), crate::requests::seeds().pop().unwrap_or_default());
    vec![join(&all), join(&all[5..]), [join(&all[..5]), version_0].concat()]
}

/// The input is a snapshot. True if it is valid.
pub(crate) fn state(bytes: &[u8]) -> bool {
    let Some(mut store) = restore(bytes) else { return false };
    assert_eq!(restore(&bytes_of(&store)).as_ref().map(Runtime::machine), Some(store.machine()));
    for (index, request) in (20..).zip(examples()) {
        execute(&mut store, index, &request);
    }
    true
}

pub(crate) fn state_seeds() -> Vec<Vec<u8>> {
    let mut store = Store::new(CAPACITY).at_version_1();
    let mut all = vec![bytes_of(&Runtime::new(Store::new(CAPACITY)))];
    for (index, request) in (1..).zip(examples()) {
        assert!(execute(&mut store, index, &request), "example {index} fails");
        all.push(bytes_of(&store));
    }
    all
}

/// The input is that of `kvctl txn`. True if it is valid.
pub(crate) fn txn_script(bytes: &[u8]) -> bool {
    let put = format!("\nput{}", crate::resp::quoted(&[b"key", bytes]));
    let expected = [Op::Put { key: b"key", value: bytes, lease: 0 }];
    assert_eq!(compile(put.as_bytes()), Some(encode(Command::Txn(Txn::new(&[], &expected, &[])))));
    compile(bytes).is_some()
}

fn compile(text: &[u8]) -> Option<Vec<u8>> {
    let script = script::Script::read(text, false).ok()?;
    let compares: Vec<_> = script.conditions.iter().map(script::Condition::compare).collect();
    let [then, otherwise]: [Vec<_>; 2] =
        script.branches.each_ref().map(|branch| branch.iter().map(script::Statement::op).collect());
    let (command, mut bytes) = (Command::Txn(Txn::new(&compares, &then, &otherwise)), Vec::new());
    command.encode(&mut bytes).ok()?;
    assert_eq!(Command::parse(&bytes), Ok(command));
    Some(bytes)
}

pub(crate) fn script_seeds() -> Vec<Vec<u8>> {
    [
        "\u{feff}mod(\"a) b\") > \"0\"\r\nvalue(k)!='x y'\nversion(n) = 0\nlock(l) = 7\nlease(k) < 3",
        "\nput k \"é\\x00\\\"\" --lease=5\n\nget k --prefix --keys-only --limit 2\ndel --prefix ''",
    ]
    .map(Vec::from)
    .into()
}
