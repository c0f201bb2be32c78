//! The history of a run against what the nodes say they did: the exact check of `history-checker`, and the black-box one.

use core::net::SocketAddr;
use std::collections::BTreeMap;

use evidence::audit::AuditRecord;
use evidence::history::Operation;
use evidence::state::{NodeState, Scan};
use history_checker::{Audits, Options, Verdict, check as check_history};
use hovercraft::audit::AuditEntry;
use hovercraft::replica::{Mode, Role};
use kv::{Kv, Request};
use r2p2::service::{Context, Reply, Service, state_hash};

use crate::checks::book::place_of;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::random::micros;

/// Steps of the black-box search where it decides, and where it is a taste beside the exact check.
const BLACK_BOX_STEPS: (u64, u64) = (20_000_000, 20_000);

/// What the history shows.
#[must_use]
pub fn verdict(cluster: &Cluster) -> Verdict {
    let mut history: Vec<_> =
        cluster.clients.iter().flat_map(|client| client.history.iter().cloned()).collect();
    let uses = separate_uses(&mut history);
    let record = |entry| record(cluster, &uses, entry);
    let mut audits = Audits::new();
    for node in &cluster.nodes {
        for (life, audit) in node.past_audits.iter().enumerate() {
            audits.add(format!("{} life {life}", node.id), audit.iter().map(record));
        }
        audits.add(format!("{}", node.id), node.replica.audit().iter().map(record));
    }
    let states: Vec<NodeState> = cluster.nodes.iter().filter_map(state).collect();
    let log = cluster.knobs.mode != Mode::Unreplicated;
    let searched = cluster.knobs.black_box || !log;
    let options = Options {
        black_box_steps: if searched { BLACK_BOX_STEPS.0 } else { BLACK_BOX_STEPS.1 },
        log,
        reply_max: cluster.knobs.limits.reply_max as usize,
        ..Options::kv()
    };
    check_history(&history, &audits, &mut Kv::default(), &states, &options)
}

fn state(node: &Node) -> Option<NodeState> {
    let status = node.replica.status();
    if !node.alive || matches!(status.role, Role::Silent | Role::Joining) {
        return None;
    }
    let mut request = Vec::new();
    Request::FULL_SCAN.encode(&mut request).expect("no key is too long");
    let mut reply = Vec::new();
    let context = Context { index: status.applied.to_wire(), log_time_us: 0 };
    let service = node.application.service();
    let scan = service.query(&context, &request, &mut Reply::new(&mut reply, 1_024 * 1_432));
    scan.expect("a scan changes nothing");
    Some(NodeState {
        node: status.id.number().into(),
        applied: status.applied.to_wire(),
        state_hash: state_hash(service),
        scan: Some(Scan { request, reply }),
    })
}

/// For each address and request number without a session, the times at which operations with them were invoked.
type Uses = BTreeMap<(SocketAddr, u64), Vec<u64>>;

/// Gives each later use of a request number its own address. A plain client's 16-bit numbers wrap, and its replies name
/// no index. The checker could not tell which of two writes with one number an entry belongs to.
fn separate_uses(history: &mut [Operation]) -> Uses {
    let mut uses = Uses::new();
    for operation in history.iter_mut().filter(|it| it.session == 0) {
        let Some(address) = &mut operation.address else { continue };
        let times = uses.entry((*address, operation.number)).or_default();
        *address = address_of_use(*address, times.len());
        times.push(operation.invoked_us);
    }
    uses
}

/// The ports in between stand for the client's processes.
fn address_of_use(address: SocketAddr, earlier_uses: usize) -> SocketAddr {
    let offset = u16::try_from(1_000 * earlier_uses).expect("a run is short");
    SocketAddr::new(address.ip(), address.port() + offset)
}

/// The address of an entry's client, as the history has it. It differs between the client's processes, because they use
/// the same numbers.
fn address_of(cluster: &Cluster, uses: &Uses, record: &AuditRecord) -> Option<SocketAddr> {
    let book = cluster.checks.book();
    let client = cluster.clients.iter().find(|known| known.own() == record.client)?;
    let term = book.committed.get(place_of(record.index))?;
    let ordered_at = book.fact(record.index, *term)?.first_at;
    let address = client.address_at(ordered_at);
    let times = uses.get(&(address, record.number)).filter(|_| record.session == 0);
    let invoked = times.into_iter().flatten().filter(|&&at| at <= micros(ordered_at)).count();
    Some(address_of_use(address, invoked.saturating_sub(1)))
}

fn record(cluster: &Cluster, uses: &Uses, entry: &AuditEntry) -> AuditRecord {
    let record = AuditRecord::from(entry);
    AuditRecord { client: address_of(cluster, uses, &record).unwrap_or(record.client), ..record }
}
