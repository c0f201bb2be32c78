//! Which stage of an operation a source file works for.
//!
//! | stage | what it is |
//! |---|---|
//! | receive | taking packets, telling clients' from nodes', the turn itself |
//! | parse | headers, messages, MAC and hash of bodies |
//! | store | reassembly, buffers, the unordered set, bodies of the log |
//! | order | log time, replier, windows at ordering |
//! | append | the log, appends written |
//! | acknowledge | acknowledgements, progress of followers, elections |
//! | commit | commit index, what is decided at apply (HC7) |
//! | apply | hand-over, the service |
//! | reply | answers written, kept and paced |
//! | send | the outbox, copies on their way out |
//!
//! On DPDK, before the first and after the last of them:
//!
//! | stage | what it is |
//! |---|---|
//! | poll | the receive queue, the port's gate, the clock, packets out of common datagrams and into them |
//! | net | the network stack, on the way in |
//! | checksum | sums, of what comes and of what leaves |
//! | frame | headers, with the look for the next hop |
//! | buffers | packet buffers: taken, filled, let go |
//! | transmit | one thread's way out |
//! | driver | DPDK itself: libraries, and what they have inlined into our shim |

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use measure::callgrind::DPDK;

use crate::shape::Wire;

/// First match counts; paths in the workspace.
const FILES: &[(&str, &str)] = &[
    ("hovercraft/src/lib.rs", "receive"),
    // Code without a line, as the look whether something is to be dropped, counts for the root of the crate that made it.
    ("hovercraft/engine/src/lib.rs", "apply"),
    ("hovercraft/engine/src/data_path/application", "apply"),
    ("hovercraft/engine/src/service/", "apply"),
    ("hovercraft/engine/src/storage/", "append"),
    ("hovercraft/engine/", "receive"),
    ("hovercraft/src/disk", "append"),
    ("hovercraft/src/ring.rs", "apply"),
    ("hovercraft/src/totals.rs", "receive"),
    ("hovercraft/bench/src/tape.rs", "send"),
    ("hovercraft/bench/src/services.rs", "apply"),
    ("hovercraft/bench/", "receive"),
    ("hovercraft/stdio/", "receive"),
    ("hovercraft/machine/", "apply"),
    ("hovercraft/streams/", "apply"),
    ("hovercraft/src/outbox.rs", "send"),
    ("hovercraft/src/replica/intake/", "receive"),
    ("hovercraft/src/access.rs", "parse"),
    ("hovercraft/src/replica/keys.rs", "receive"),
    ("hovercraft/src/replica/multicast_watch.rs", "receive"),
    ("hovercraft/src/replica/mod.rs", "receive"),
    ("hovercraft/src/replica/turn.rs", "receive"),
    ("hovercraft/src/replica/reads/", "order"),
    ("hovercraft/src/replica/log.rs", "append"),
    ("hovercraft/src/replica/dispatch/stall.rs", "acknowledge"),
    ("hovercraft/src/replica/replication/messages.rs", "acknowledge"),
    ("hovercraft/src/replica/ordering/", "order"),
    ("hovercraft/src/replica/dispatch/unreplicated.rs", "order"),
    ("hovercraft/src/replica/dispatch/", "commit"),
    ("hovercraft/src/replica/replication/core_outputs.rs", "append"),
    ("hovercraft/src/replica/replication/append_source.rs", "append"),
    ("hovercraft/src/replica/replication/binding.rs", "append"),
    ("hovercraft/src/replica/", "acknowledge"),
    ("hovercraft/src/replier", "order"),
    ("hovercraft/src/log_time.rs", "order"),
    ("hovercraft/types/src/limits.rs", "order"),
    ("hovercraft/types/", "parse"),
    ("hovercraft/src/copies.rs", "order"),
    ("hovercraft/src/strangers.rs", "receive"),
    ("hovercraft/src/entry.rs", "append"),
    ("hovercraft/src/log_meta.rs", "append"),
    ("hovercraft/src/wire/encode", "append"),
    ("hovercraft/src/wire/entries.rs", "append"),
    ("hovercraft/src/wire/", "parse"),
    ("hovercraft/src/store", "store"),
    ("hovercraft/src/assembly.rs", "store"),
    ("hovercraft/src/forwards.rs", "store"),
    ("hovercraft/src/recovery", "store"),
    ("hovercraft/src/congestion.rs", "store"),
    ("hovercraft/src/spare.rs", "store"),
    ("hovercraft/src/fifo.rs", "store"),
    ("hovercraft/src/parked.rs", "store"),
    ("hovercraft/src/table", "commit"),
    ("hovercraft/src/pages.rs", "commit"),
    ("hovercraft/src/audit.rs", "commit"),
    ("hovercraft/src/trace", "apply"),
    ("hovercraft/src/spans.rs", "apply"),
    ("hovercraft/src/application", "apply"),
    ("hovercraft/src/command.rs", "apply"),
    ("hovercraft/src/birth", "acknowledge"),
    ("hovercraft/src/members", "acknowledge"),
    ("hovercraft/src/snapshot", "append"),
    ("raft-core/src/commit.rs", "commit"),
    ("raft-core/src/configurations.rs", "commit"),
    ("raft-core/src/replicate.rs", "append"),
    ("raft-core/src/log", "append"),
    ("raft-core/src/packing.rs", "append"),
    ("raft-core/src/proposals.rs", "append"),
    ("raft-core/src/entry.rs", "append"),
    ("raft-core/src/ids.rs", "append"),
    ("raft-core/src/output.rs", "append"),
    ("raft-core/src/durability.rs", "append"),
    ("raft-core/src/raft.rs", "append"),
    ("raft-core/", "acknowledge"),
    ("r2p2/src/answer.rs", "reply"),
    ("r2p2/src/pacing", "reply"),
    ("r2p2/src/opening.rs", "reply"),
    ("r2p2/src/fragment.rs", "reply"),
    ("r2p2/src/buffer", "store"),
    ("r2p2/src/reassembly", "store"),
    ("r2p2/src/table.rs", "store"),
    ("r2p2/src/index.rs", "store"),
    ("r2p2/src/random.rs", "store"),
    ("r2p2/src/service.rs", "apply"),
    ("r2p2/", "parse"),
    ("apps/", "apply"),
    ("dataplane/src/dpdk/queue/transmit.rs", "transmit"),
    ("dataplane/src/dpdk/packet/", "buffers"),
    ("dataplane/src/dpdk/", "poll"),
    ("dataplane/src/rdma/simulated.rs", "driver"),
    ("dataplane/src/rdma/ring.rs", "frame"),
    ("dataplane/src/capture", "transmit"),
    ("dataplane/src/net/checksum.rs", "checksum"),
    ("dataplane/src/net/addressing.rs", "frame"),
    ("dataplane/src/net/template.rs", "frame"),
    ("dataplane/src/net/held.rs", "frame"),
    ("dataplane/src/net/table.rs", "frame"),
    ("dataplane/src/net/", "net"),
    ("dataplane/dpdk-sys/", "driver"),
    ("dataplane/", "poll"),
    (DPDK, "driver"),
];

/// In the order of an operation.
const STAGES: [&str; 10] = [
    "receive",
    "parse",
    "store",
    "order",
    "append",
    "acknowledge",
    "commit",
    "apply",
    "reply",
    "send",
];

/// What [`STAGES`] are followed by on DPDK and RDMA.
const PORT_STAGES: [&str; 7] =
    ["poll", "net", "checksum", "frame", "buffers", "transmit", "driver"];

/// The stages of an operation on such a wire.
pub(crate) fn of(wire: Wire) -> impl Iterator<Item = &'static str> {
    let more: &[_] = match wire {
        Wire::Memory => &[],
        Wire::Inproc | Wire::Rdma => &PORT_STAGES,
    };
    STAGES.iter().chain(more).copied()
}

/// Adds the files' instructions up by stage; libc's start-up and the like count as "receive".
///
/// # Errors
///
/// A file that has no stage.
pub(crate) fn split(
    wire: Wire,
    sources: &BTreeMap<String, u64>,
) -> Result<BTreeMap<&'static str, u64>> {
    let mut stages: BTreeMap<&str, u64> = of(wire).map(|stage| (stage, 0)).collect();
    for (file, cost) in sources {
        let found = FILES.iter().find(|(prefix, _)| file.starts_with(prefix));
        let stage = match found {
            Some((_, stage)) => stage,
            None if file.is_empty() => "receive",
            None => bail!("{file} belongs to no stage: add it to hovercraft/bench/src/stages.rs"),
        };
        let Some(sum) = stages.get_mut(stage) else { bail!("{file}: not on this wire") };
        *sum += cost;
    }
    Ok(stages)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_of_the_hot_path_has_a_stage_and_every_stage_a_file() {
        let root = std::path::Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
        for &(prefix, stage) in FILES {
            assert!(of(Wire::Inproc).any(|known| known == stage), "{stage}");
            if prefix == DPDK {
                continue;
            }
            let (folder, name) = prefix.rsplit_once('/').unwrap();
            let entries = std::fs::read_dir(root.join(folder)).unwrap();
            let mut names = entries.map(|entry| entry.unwrap().file_name());
            let found = names.any(|found| found.to_string_lossy().starts_with(name));
            assert!(found || prefix.contains("trace"), "{prefix}: no such file");
        }
        for stage in of(Wire::Inproc) {
            assert!(FILES.iter().any(|(_, of)| *of == stage), "{stage}");
        }
    }

    #[test]
    fn costs_add_up_and_a_stranger_is_named() {
        let sources = |files: &[(&str, u64)]| {
            files.iter().map(|(file, cost)| ((*file).to_owned(), *cost)).collect()
        };
        let stages = split(
            Wire::Memory,
            &sources(&[("", 1), ("raft-core/src/log.rs", 2), ("raft-core/src/log/x.rs", 3)]),
        );
        let stages = stages.unwrap();
        assert_eq!((stages["receive"], stages["append"]), (1, 5));
        assert!(
            split(Wire::Memory, &sources(&[("lab/x.rs", 1)]))
                .unwrap_err()
                .to_string()
                .contains("lab/x.rs")
        );
    }
}
