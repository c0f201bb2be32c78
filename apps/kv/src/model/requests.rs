//! Random requests on a few keys and locks, which often name the leases and tokens that exist.

use super::Model;
use crate::{Command, Compare, Op, Relation, Request, Txn};

const KEYS: [&[u8]; 7] = [b"", b"a", b"a/1", b"a/2", b"b", b"b\xff", b"c"];
const VALUES: [&[u8]; 4] = [b"", b"7", b"value", b"a value that is not stored inline"];

/// Draws requests.
pub struct Requests<R> {
    below: R,
    ttl_unit_ms: u32,
}

impl<R: FnMut(u32) -> u32> Requests<R> {
    /// `below` draws a number below its argument. Leases last up to seven times `ttl_unit_ms`.
    pub fn new(below: R, ttl_unit_ms: u32) -> Self {
        Self { below, ttl_unit_ms }
    }

    pub(crate) fn below(&mut self, end: u32) -> u32 {
        (self.below)(end)
    }

    pub(crate) fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len().try_into().expect("few items")) as usize]
    }

    /// A request that all versions have.
    pub fn request(&mut self) -> Request<'static> {
        let (key, value) = (self.pick(&KEYS), self.pick(&VALUES));
        let candidate = self.pick(&VALUES);
        let expected = (self.below(2) == 0).then_some(candidate);
        self.pick(&[
            Request::Get { key },
            Request::Put { key, value },
            Request::Delete { key },
            Request::CompareAndSwap { key, expected, value },
            Request::Append { key, suffix: value },
            Request::Increment { key, by: -3 },
            Request::Scan { from: key, limit: 3 },
        ])
    }

    fn lease(&mut self, model: &Model) -> u64 {
        self.pick(&model.leases.keys().copied().chain([model.index / 2]).collect::<Vec<_>>())
    }

    pub(crate) fn op(&mut self, model: &Model) -> Op<'static> {
        let (key, value) = (self.pick(&KEYS), self.pick(&VALUES));
        match self.below(9) {
            0 | 1 => Op::Get { key },
            2 => Op::GetPrefix {
                prefix: key,
                from: self.pick(&KEYS),
                limit: self.below(4),
                keys_only: self.below(2) == 0,
            },
            3 => Op::Delete { key },
            4 => Op::DeletePrefix { prefix: key },
            5 | 6 => Op::Put { key, value, lease: 0 },
            _ => Op::Put { key, value, lease: self.lease(model) },
        }
    }

    fn compare(&mut self, model: &Model) -> Compare<'static> {
        let (key, value, lease) = (self.pick(&KEYS), self.pick(&VALUES), self.lease(model));
        let relation =
            self.pick(&[Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater]);
        let revision = model.keys.get(key).map_or(0, |held| held.modified);
        let token = self.pick(&model.waiters.iter().map(|it| it.2).chain([0]).collect::<Vec<_>>());
        let name = self.pick(&KEYS[1..3]);
        self.pick(&[
            Compare::Value { key, relation, value },
            Compare::Exists { key, exists: value.is_empty() },
            Compare::ModRevision { key, relation, revision },
            Compare::CreateRevision { key, relation, revision },
            Compare::Lease { key, relation, lease },
            Compare::LockHeld { name, token },
        ])
    }

    /// An encoded command that needs version 2.
    pub fn newer_command(&mut self, model: &Model) -> Vec<u8> {
        let revision = (model.index + 8).saturating_sub(self.below(40).into());
        let holder = Command::LockHolder { name: self.pick(&KEYS[1..3]) };
        encoded(self.pick(&[holder, holder, Command::Compact { revision }]))
    }

    /// An encoded command of version 1.
    pub fn command(&mut self, model: &Model) -> Vec<u8> {
        let compares: Vec<_> = (0..self.below(3)).map(|_| self.compare(model)).collect();
        let [then, otherwise] =
            [5, 3].map(|end| (0..self.below(end)).map(|_| self.op(model)).collect::<Vec<_>>());
        let (name, lease) = (self.pick(&KEYS[1..3]), self.lease(model));
        let command = match self.below(20) {
            0..=2 => Command::LeaseGrant { ttl_ms: (self.below(8) * self.ttl_unit_ms).into() },
            3 => Command::LeaseKeepAlive { lease },
            4 => Command::LeaseRevoke { lease },
            5 => Command::LeaseTtl {
                lease,
                keys_from: Some(self.pick(&KEYS)).filter(|key| *key != b"c"),
            },
            6 => Command::LeaseList { after: lease },
            7..=10 => Command::Lock { name, lease },
            11 => Command::Unlock { name, lease },
            _ => Command::Txn(Txn::new(&compares, &then, &otherwise)),
        };
        let bytes = encoded(command);
        assert_eq!(Command::parse(&bytes), Ok(command));
        bytes
    }
}

fn encoded(command: Command<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    command.encode(&mut bytes).expect("short keys and lists");

    bytes
}
