//! The output of `hovercraft-lab status`: the state of the nodes and of the links between them.
//!
//! The JSON form has one line per node, with its status or `{"id":N,"error":"…"}`. If the lab has a switch, a last line
//! `{"ways":[…]}` has a [`Way`] for each direction of each link.

use std::fmt::Write as _;

use crate::cluster::View;
use crate::faults::{Cut, Way};

/// Formats one line per node, followed by the switch's counters.
///
/// # Errors
///
/// If a node's status cannot be serialized.
pub fn of(view: &View, json: bool) -> anyhow::Result<String> {
    let mut text = String::new();
    if !json {
        text.push_str(
            "node  role       term  leader  commit           applied          last             unordered\n",
        );
    }
    let paused = view.paused();
    for node in view.nodes() {
        let status = if paused.contains(&node) {
            Err(anyhow::anyhow!("stopped (SIGSTOP)"))
        } else {
            view.status(node)
        };
        let _ = match status {
            Ok(status) if json => writeln!(text, "{}", serde_json::to_string(&status)?),
            Ok(status) => writeln!(
                text,
                "{node:<5} {:<10} {:<5} {:<7} {:<16} {:<16} {:<16} {}",
                status.role,
                status.term,
                status.leader.map_or_else(|| "-".to_owned(), |leader| leader.to_string()),
                status.commit,
                status.applied,
                status.last,
                status.unordered
            ),
            Err(error) if json => {
                let line = serde_json::json!({ "id": node, "error": format!("{error:#}") });
                writeln!(text, "{line}")
            }
            Err(error) => writeln!(text, "{node:<5} {error:#}"),
        };
    }
    if view.state.faults.is_none() {
        return Ok(text);
    }
    let _ = match view.ways() {
        Ok(ways) if json => writeln!(text, "{}", serde_json::json!({ "ways": ways })),
        Ok(ways) => write!(text, "{}", table(&ways)),
        Err(error) if json => {
            let line = serde_json::json!({ "ways": [], "error": format!("{error:#}") });
            writeln!(text, "{line}")
        }
        Err(error) => writeln!(text, "links: {error:#}"),
    };
    Ok(text)
}

/// Formats the switch's counters for the directions that have a rule, or on which it dropped or delayed packets.
fn table(ways: &[Way]) -> String {
    let touched = |way: &&Way| !way.is_whole() || way.dropped() + way.delayed_frames > 0;
    let mut text = String::new();
    for (place, way) in ways.iter().filter(touched).enumerate() {
        if place == 0 {
            text.push_str(
                "\nway         in force                        packets: passed      cut     lost  delayed  crowded\n",
            );
        }
        let _ = writeln!(
            text,
            "{:<11} {:<31} {:>15} {:>8} {:>8} {:>8} {:>8}",
            way.name(),
            in_force(way),
            way.passed_frames,
            way.cut_frames,
            way.lost_frames,
            way.delayed_frames,
            way.crowded_frames
        );
    }
    text
}

fn in_force(way: &Way) -> String {
    let mut rules = Vec::new();
    match way.cut {
        Cut::None => {}
        Cut::Groups => rules.push("multicast cut".to_owned()),
        Cut::All => rules.push("cut".to_owned()),
    }
    if way.loss_per_mille > 0 {
        rules.push(format!("loss {}/1000", way.loss_per_mille));
    }
    if way.delay_us + way.jitter_us > 0 {
        rules.push(format!("delay {}+{} us", way.delay_us, way.jitter_us));
    }
    if rules.is_empty() { "-".to_owned() } else { rules.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ways_that_something_befell_are_shown() {
        let whole = Way { from: 1, to: 2, passed_frames: 9, ..Way::default() };
        assert_eq!(table(&[whole]), "");
        let cut = Way { cut: Cut::All, cut_frames: 7, ..whole };
        let healed = Way { from: 0, lost_frames: 3, ..whole };
        let late = Way { delay_us: 10, jitter_us: 5, loss_per_mille: 2, ..whole };
        let text = table(&[whole, cut, healed, late]);
        let lines: Vec<&str> = text.trim().lines().collect();
        assert_eq!(lines.len(), 4, "{text}");
        let words = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(words(lines[1]), ["1>2", "cut", "9", "7", "0", "0", "0"]);
        assert_eq!(words(lines[2]), ["clients>2", "-", "9", "0", "3", "0", "0"]);
        assert!(lines[3].contains("loss 2/1000, delay 10+5 us"), "{text}");
    }
}
