//! Runs the commands of the pages in docs/operations as written, and checks what each page promises.
//!
//! hovercraft/node/tests/disasters runs recovery.md, and documented.rs runs the blocks that start a lab.

mod installing;
mod machine;
mod machines;
mod monitoring;
mod networks;
mod observers;
mod operating;
mod security;
mod switch;
mod upgrading;

use testing::Page;

use self::machines::{CLIENT, MEMBERS, Machines, SPARE};
use crate::support::{in_full, wait_until};

fn page(name: &str) -> Page {
    Page::read(&format!("docs/operations/{name}.md"))
}

/// Replaces an example's value, which the commands must contain.
#[track_caller]
fn substitute(commands: &str, example: &str, value: &str) -> String {
    assert!(commands.contains(example), "{example:?} is not in:\n{commands}");
    commands.replace(example, value)
}

/// Turns the commands for member 1 into those for another member.
fn for_member(commands: &str, id: u8) -> String {
    let prefixes = ["--id ", "--node ", "hovercraft-node@"];
    prefixes.iter().fold(commands.to_owned(), |commands, prefix| {
        commands.replace(&format!("{prefix}1"), &format!("{prefix}{id}"))
    })
}
