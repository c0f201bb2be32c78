//! What the machine knows about loaded scripts: which of them cannot write, and which may be dropped (rules 3).

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use super::Machine;
use crate::codec::coded;
use crate::hooks::Caller;
use crate::memory::{LEDGER, script_size};
use crate::resp::Value;
use crate::server::Server;
use crate::{Bytes, budget, rules, tracking};

/// Redis 7.4 and Valkey 8 keep this many scripts that were loaded only by `EVAL`.
const KEPT: usize = 500;

/// With rules 4, none of those is kept once scripts take an eighth of `maxmemory`, and more than this many bytes.
const TOLERATED_BYTES: u64 = 256 << 10;

const NO_WRITES: &[u8] = b"no-writes";

thread_local! {
    /// The SHA-1 digests of the scripts, and the names of the functions, that declare `no-writes`. All are in lower
    /// case. Each set is derived from the loaded code when it is first needed.
    static READING_SCRIPTS: RefCell<Option<BTreeSet<Bytes>>> = const { RefCell::new(None) };
    static READING_FUNCTIONS: RefCell<Option<BTreeSet<Bytes>>> = const { RefCell::new(None) };
}

/// The scripts that were loaded only by `EVAL`, on a server that would drop them or under a memory limit.
#[derive(Debug, Default)]
pub(super) struct Evictable {
    /// The number of each script's last use, by its SHA-1 digest.
    last_use: BTreeMap<Bytes, u64>,
    uses: u64,
}
coded!(Evictable: last_use, uses);

impl Evictable {
    fn touch(&mut self, digest: &[u8]) {
        if let Some(last_use) = self.last_use.get_mut(digest) {
            self.uses += 1;
            *last_use = self.uses;
        }
    }

    /// Removes all but the `kept` most recently used scripts, if there are many. Dropping scripts compiles all others
    /// again, so it waits until it can drop at least half of all `loaded` scripts.
    fn take_surplus(&mut self, kept: usize, loaded: usize) -> BTreeSet<Bytes> {
        let surplus = self.last_use.len().saturating_sub(kept);
        if surplus == 0 || 2 * surplus < loaded {
            return BTreeSet::new();
        }
        let mut uses: Vec<u64> = self.last_use.values().copied().collect();
        let newest_dropped = *uses.select_nth_unstable(surplus - 1).1;
        let dropped = self.last_use.extract_if(.., |_, last_use| *last_use <= newest_dropped);
        dropped.map(|(digest, _)| digest).collect()
    }
}

/// Called after each command that may have loaded or removed functions, or removed scripts.
pub(crate) fn forget_flags() {
    READING_SCRIPTS.take();
    READING_FUNCTIONS.take();
}

/// Whether a script's first line declares `no-writes`. The server rejects a malformed line.
fn declares_no_writes(script: &[u8]) -> bool {
    let Some(rest) = script.strip_prefix(b"#!") else { return false };
    let line = rest.split(|&byte| byte == b'\n').next().unwrap_or_default();
    line.split(|byte| b"=,\"'".contains(byte) || byte.is_ascii_whitespace())
        .any(|flag| flag == NO_WRITES)
}

/// Loads a script unless the server has it, and returns its digest.
fn load(server: &Server, script: &[u8]) -> Option<Bytes> {
    match server.ask(&[b"script", b"load", script]) {
        Value::String(digest) => Some(digest),
        _ => None,
    }
}

fn reading_functions(server: &Server) -> BTreeSet<Bytes> {
    let libraries = server.ask(&[b"function", b"list"]);
    let all = libraries.elements().iter().flat_map(|one| one.field("functions").elements());
    all.filter(|one| one.field("flags").elements().iter().any(|flag| flag.bytes() == NO_WRITES))
        .map(|one| one.field("name").bytes().to_ascii_lowercase())
        .collect()
}

/// Whether the server, if it ran alone, would drop scripts of `EVAL`.
fn drops_scripts(server: &Server) -> bool {
    static DROPS: OnceLock<bool> = OnceLock::new();
    *DROPS.get_or_init(|| {
        let info = server.ask(&[b"info", b"stats"]);
        String::from_utf8_lossy(info.bytes()).contains("\nevicted_scripts:")
    })
}

/// The size above which all scripts of `EVAL` are dropped, if there is one.
fn scripts_limit() -> Option<u64> {
    let limit = LEDGER.with_borrow(|ledger| ledger.limit);
    (rules::at_least(4) && limit > 0).then(|| TOLERATED_BYTES.max(limit / 8))
}

impl Machine {
    /// Tells the ledger the size of all scripts.
    pub(super) fn count_scripts(&self) {
        let size = self.state.scripts.iter().map(|script| script_size(script)).sum();
        LEDGER.with_borrow_mut(|ledger| ledger.scripts = size);
    }

    /// Records a script that the server has loaded.
    fn add_script(&mut self, script: &[u8], digest: &[u8]) {
        if self.state.scripts.insert(script.to_vec()) {
            LEDGER.with_borrow_mut(|ledger| ledger.scripts += script_size(script));
        }
        if declares_no_writes(script) {
            READING_SCRIPTS
                .with_borrow_mut(|known| known.as_mut().map(|all| all.insert(digest.into())));
        }
    }

    /// After a successful `SCRIPT LOAD`. Such a script is never dropped.
    pub(super) fn pin_script(&mut self, script: &[u8], mut reply: &[u8]) {
        let digest = Value::take(&mut reply).unwrap_or(Value::Null);
        self.add_script(script, digest.bytes());
        self.extended.evictable_scripts.last_use.remove(digest.bytes());
    }

    /// After a successful `SCRIPT FLUSH`.
    pub(super) fn forget_scripts(&mut self) {
        self.state.scripts.clear();
        self.count_scripts();
        self.extended.evictable_scripts = Evictable::default();
    }

    /// Before a script runs in a write. Loads the script of an `EVAL` explicitly, because newer servers would drop it by its use
    /// on that node.
    pub(super) fn keep_script(&mut self, server: &Server, name: &str, script: &[u8]) {
        let may_drop = rules::at_least(3) && (drops_scripts(server) || scripts_limit().is_some());
        match name {
            // `EVALSHA_RO` runs on one node, so it does not count as a use.
            "evalsha" if may_drop => {
                self.extended.evictable_scripts.touch(&script.to_ascii_lowercase());
            }
            "eval" | "eval_ro" => {
                let is_new = !self.state.scripts.contains(script);
                if is_new && may_drop {
                    self.drop_old_scripts(server);
                }
                let Some(digest) = (is_new || may_drop).then(|| load(server, script)).flatten()
                else {
                    return;
                };
                if is_new {
                    self.add_script(script, &digest);
                }
                if is_new && may_drop {
                    self.extended.evictable_scripts.last_use.insert(digest.clone(), 0);
                }
                self.extended.evictable_scripts.touch(&digest);
            }
            _ => {}
        }
    }

    /// The server can only drop all scripts, so the others are loaded again.
    fn drop_old_scripts(&mut self, server: &Server) {
        let scripts = &mut self.state.scripts;
        let size = LEDGER.with_borrow(|ledger| ledger.scripts);
        let kept = if scripts_limit().is_some_and(|limit| size > limit) { 0 } else { KEPT };
        let dropped = self.extended.evictable_scripts.take_surplus(kept, scripts.len());
        if dropped.is_empty() {
            return;
        }
        scripts.retain(|script| load(server, script).is_some_and(|it| !dropped.contains(&it)));
        server.ask(&[b"script", b"flush", b"sync"]);
        scripts.iter().for_each(|script| drop(load(server, script)));
        self.count_scripts();
        budget::begin_anew(server);
    }

    /// Whether the script that is about to run may write. `script` is its source, its digest or a function's name.
    pub(super) fn script_caller(&self, server: &Server, name: &str, script: &[u8]) -> Caller {
        if self.turn.tracked > 0 {
            // The keys that it reads become replicated state.
            tracking::collect_script_reads(server);
            return Caller::WritingScript;
        }
        let is_among =
            |all: &BTreeSet<Bytes>| !all.is_empty() && all.contains(&script.to_ascii_lowercase());
        let reading_scripts = || {
            let declared = self.state.scripts.iter().filter(|script| declares_no_writes(script));
            declared.filter_map(|script| load(server, script)).collect()
        };
        let only_reads = match name {
            _ if name.ends_with("_ro") => true,
            _ if !rules::at_least(3) => false,
            "eval" => declares_no_writes(script),
            "evalsha" => READING_SCRIPTS
                .with_borrow_mut(|known| is_among(known.get_or_insert_with(reading_scripts))),
            _ => READING_FUNCTIONS.with_borrow_mut(|known| {
                is_among(known.get_or_insert_with(|| reading_functions(server)))
            }),
        };
        if only_reads { Caller::ReadingScript } else { Caller::WritingScript }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_line_declares_flags() {
        for script in ["#!lua flags=no-writes\n", "#!lua  \"flags=allow-oom,no-writes\"\r\nreturn"]
        {
            assert!(declares_no_writes(script.as_bytes()), "{script}");
        }
        for script in ["#!lua\n-- flags=no-writes", "-- flags=no-writes\n", "#!lua flags=\n"] {
            assert!(!declares_no_writes(script.as_bytes()), "{script}");
        }
    }

    #[test]
    fn the_least_recently_used_scripts_are_dropped_once_they_are_half_of_all() {
        let (mut scripts, digest) =
            (Evictable::default(), |number: u16| number.to_be_bytes().to_vec());
        for number in (0..1_000).chain([0]) {
            scripts.last_use.insert(digest(number), 0);
            scripts.touch(&digest(number));
        }
        assert_eq!(scripts.take_surplus(KEPT, 1_001), BTreeSet::new());
        assert_eq!(scripts.take_surplus(KEPT, 1_000), (1..=500).map(digest).collect());
        assert_eq!(scripts.last_use.len(), KEPT);
    }
}
