//! A comparison in words, with the remedy for a difference.

use super::{Comparison, Doubt, Missing, SharedState, Verdict};

pub fn names(nodes: &[u8]) -> String {
    let numbers: Vec<String> = nodes.iter().map(u8::to_string).collect();
    format!("{} {}", if nodes.len() == 1 { "node" } else { "nodes" }, numbers.join(", "))
}

impl Comparison {
    /// Names the groups of nodes with equal state: `nodes 1, 3 differ from node 2`.
    pub fn sides(&self) -> String {
        let [first, others @ ..] = self.states.as_slice() else { return String::new() };
        let (mut text, mut subject) = (names(&first.nodes), first);
        for (place, other) in others.iter().enumerate() {
            let which = if place == 0 { "" } else { ", which" };
            let verb = if subject.nodes.len() == 1 { "differs" } else { "differ" };
            text.push_str(&format!("{which} {verb} from {}", names(&other.nodes)));
            subject = other;
        }
        text
    }

    /// The remedy for states that differ.
    pub fn remedy(&self, on_disk: bool) -> String {
        if self.verdict == Verdict::Reordered {
            return REORDERED.to_owned();
        }
        if let Some(doubt) = self.undecided {
            return self.undecided_remedy(doubt, on_disk);
        }
        let compared: usize = self.states.iter().map(|state| state.nodes.len()).sum();
        match self.states.as_slice() {
            [most, ..]
                if !self.repaired_at.is_empty()
                    && 2 * most.nodes.len() > compared + self.missing.len() =>
            {
                SELF_REPAIR.to_owned()
            }
            _ if !self.repaired_at.is_empty() => {
                format!("{NO_MAJORITY} {SAVE_FIRST} (docs/operations/recovery.md)")
            }
            // A single node differs, so its memory or its binary is suspect.
            [most, alone] if most.nodes.len() > 1 && alone.nodes.len() == 1 => {
                let node = alone.nodes[0];
                let restart = match on_disk {
                    true => {
                        "Stop only that node, move its data directory aside and keep it, and start the node on \
                        an empty one"
                    }
                    false => "Restart that node alone",
                };
                format!(
                    "Check that node {node} runs the same program as the others. During an upgrade, check that the new \
                     program behaves like the old one until the version changes (`#[since]`). {restart}. It then \
                     receives the others' state. Run `hovercraft-ctl compare` afterwards. If the states differ again, the service \
                     is not deterministic: look for clocks, randomness or a varying iteration order. {FLOATS}"
                )
            }
            [_, _] if compared == 2 && !self.missing.is_empty() => THIRD_OPINION.to_owned(),
            _ => format!(
                "The service is not deterministic, so a reply depends on the node that sends it. Look for clocks, \
                 randomness or a varying iteration order. {FLOATS}. {SAVE_FIRST} (docs/operations/recovery.md)"
            ),
        }
    }

    fn undecided_remedy(&self, doubt: Doubt, on_disk: bool) -> String {
        let cause = match doubt {
            Doubt::Copied => format!(
                "The state of {} is a copy of another member's, and a copy does not count as a vote",
                names(&self.copies)
            ),
            Doubt::Restored => "Each node of the majority has loaded a snapshot, and a node that differs has executed \
                more of the log itself. The service's snapshot may omit part of its state"
                .to_owned(),
        };
        let replace = if on_disk { "replace the data directory of" } else { "restart" };
        format!(
            "{cause}. No node is outvoted or repaired. First save each side's state \
             (`hovercraft-ctl snapshot save FILE --node N`). If the majority is right, {replace} each other node, and \
             run `hovercraft-ctl compare`. Otherwise restore the backup that you trust (docs/operations/recovery.md)"
        )
    }

    pub fn text(&self, on_disk: bool) -> String {
        let mut text = format!("index {}\n", self.index);
        for SharedState { state_hash, bytes, nodes, .. } in &self.states {
            text.push_str(&format!("state {state_hash}, {bytes} bytes: {}\n", names(nodes)));
        }
        for Missing { node, why, .. } in &self.missing {
            text.push_str(&format!("node {node}: not compared: {why}\n"));
        }
        text.push_str(&match self.verdict {
            Verdict::Equal => "equal\n".to_owned(),
            Verdict::Unknown => {
                "nothing to compare: fewer than two members provided a state\n".to_owned()
            }
            Verdict::Reordered if self.is_unordered => {
                format!("the same bytes in another order\n    {UNORDERED}\n")
            }
            Verdict::Different | Verdict::Reordered => {
                format!("DIFFERENT: {}\n    {}\n", self.sides(), self.remedy(on_disk))
            }
        });
        text
    }
}

const FLOATS: &str = "`powf`, `exp`, `ln`, `sin` and the like also differ between processors, so use those of the \
    crate `libm`";

const THIRD_OPINION: &str = "Only two members were compared. Start the others, and run `hovercraft-ctl compare`. If \
    they are lost, save the state that you trust (`hovercraft-ctl snapshot save FILE --node N`), and restore it \
    (docs/operations/recovery.md)";

const SELF_REPAIR: &str = "Wait. A node in the minority saves its state for inspection, and restores itself from the \
    majority. If this recurs, the service is not deterministic, or that node's machine is faulty \
    (docs/operations/servers.md)";

const NO_MAJORITY: &str = "No majority agrees, so no node is restored. Start any member that is down. Otherwise the \
    service is not deterministic.";

/// A restart replays the log, which gives yet another state if the service is not deterministic.
const SAVE_FIRST: &str = "Before you restart a node, save the state that you trust \
    (`hovercraft-ctl snapshot save FILE --node N`). Then fix the service, and restore that backup";

const REORDERED: &str = "The snapshots have the same bytes in another order, so all nodes keep serving. Either values \
    have changed places, or the snapshot has no fixed order. Before you restart a node, save the state that you trust \
    (`hovercraft-ctl snapshot save FILE --node N`). If `execute` depends on an iteration order, fix it, and restore \
    that backup. If only `snapshot` does, sort its output, or declare `Node::unordered_snapshot` \
    (docs/operations/recovery.md)";

const UNORDERED: &str = "The service declares an unordered snapshot, so values that have only changed places are not \
    detected";
