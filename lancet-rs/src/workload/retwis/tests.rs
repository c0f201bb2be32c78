use std::collections::BTreeMap;

use kv::{Kv, Store};
use r2p2::service::{Context, Reply, Service};

use super::*;
use crate::random::{Purpose, stream};

fn client(only_adds_users: bool, keys: u32) -> Client {
    let popularity = Zipf::new(keys.into(), ZIPF).unwrap();
    let shape = Retwis { only_adds_users, keys, value: VALUE, popularity };
    Client::new(shape, 0, stream(1, 0, Purpose::Requests))
}

fn execute(service: &mut dyn Service, index: u64, request: &[u8]) -> Vec<u8> {
    let (context, mut reply) = (Context { index, log_time_us: 0 }, Vec::new());
    service.execute(&context, request, &mut Reply::new(&mut reply, 1 << 20));
    reply
}

/// Runs transactions one after the other. Counts them by their numbers of reads and writes.
fn kinds(mut client: Client) -> BTreeMap<(usize, usize), u32> {
    let (mut store, mut body) = (Store::default().at_version_1(), Vec::new());
    let (mut kinds, (request_max, reply_max)) = (BTreeMap::new(), client.shape.sizes_max());
    for number in 1..=4_000 {
        client.draw(&mut body);
        client.begin(0);
        let (mut counts, mut step) = ([0; 2], Step::Read);
        for (index, count) in (2 * number..).zip(&mut counts) {
            let Ok(Command::Txn(txn)) = Command::parse(&body) else { panic!("{body:?}") };
            *count = txn.then.len();
            let reply = execute(&mut store, index, &body);
            assert!(body.len() as u64 <= request_max && reply.len() as u64 <= reply_max);
            step = client.step(0, 0, &reply, &mut body);
            if step != Step::Read {
                break;
            }
        }
        assert_eq!(step, Step::Committed);
        *kinds.entry(counts.into()).or_default() += 1;
    }
    kinds
}

#[test]
fn the_mix_is_that_of_the_paper() {
    assert_eq!(kinds(client(true, KEYS)), [((1, 3), 4_000)].into());
    let timelines = (1..=10).map(|reads| ((reads, 0), 200));
    let wanted: BTreeMap<_, u32> =
        timelines.chain([((1, 3), 200), ((2, 2), 600), ((3, 5), 1_200)]).collect();
    let found = kinds(client(false, 50));
    assert!(found.keys().eq(wanted.keys()), "{found:?}");
    for (kind, count) in wanted {
        assert!(found[&kind].abs_diff(count) < 4 * count.isqrt(), "{found:?}");
    }
}

#[test]
fn keys_are_distinct_and_have_letters_after_the_prefix() {
    let names: std::collections::BTreeSet<_> = (1..=KEYS).map(name).collect();
    assert_eq!(names.len(), KEYS as usize);
    for name in names {
        assert!(name.strip_prefix(b"lancet:").unwrap().iter().all(u8::is_ascii_lowercase));
    }
}

#[test]
fn of_two_transactions_that_read_a_key_only_the_first_commits() {
    let (mut client, mut store) = (client(true, 1), Store::default().at_version_1());
    let mut bodies = [Vec::new(), Vec::new()];
    for (tag, body) in (0..).zip(&mut bodies) {
        client.draw(body);
        client.begin(tag);
    }
    let mut steps = Vec::new();
    for index in 2..6 {
        let (tag, body) = (index % 2, &mut bodies[usize::from(index % 2 == 1)]);
        steps.push(client.step(tag, index, &execute(&mut store, index, body), body));
    }
    assert_eq!(steps, [Step::Read, Step::Read, Step::Committed, Step::Aborted]);
    assert_eq!(client.read_at(1), Some(3));
}

#[test]
fn a_store_without_transactions_and_a_foreign_reply_are_recognized() {
    let (mut client, mut body) = (client(false, KEYS), Vec::new());
    client.draw(&mut body);
    client.begin(0);
    let reply = execute(&mut Kv::default(), 1, &body);
    assert_eq!(client.step(0, 0, &reply, &mut body), Step::Failed(CommandFailure::Unsupported));
    encode(Txn::new(&[], &[], &[]), &mut body);
    for reply in [Vec::new(), execute(&mut Store::default().at_version_1(), 1, &body)] {
        assert_eq!(client.step(0, 0, &reply, &mut body), Step::Bad);
    }
}
