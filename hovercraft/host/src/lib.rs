//! Reads a machine's NICs, cores and huge pages for `doctor`, and changes them for `hovercraft-host`.
//!
//! The crate depends on no other part of a node, so that `deploy/host.sh` can build it quickly.
//!
//! Invariants:
//! - H1. A refusal changes nothing: `check.rs` runs all checks that can refuse before the first change.
//! - H2. A NIC with the default route or an SSH connection is never unbound. No NIC is unbound after a failed step.
//! - H3. Below another root than `/`, only the files and programs of that directory are used.
//! - H4. A NIC that the operator has not named is unbound only if it is down, and no other could be meant.
#![forbid(unsafe_code)]

mod apply;
mod change;
mod check;
mod choose;
mod cores;
mod identity;
mod journal;
mod options;
mod pci;
mod persist;
mod root;
mod routes;
mod undo;
mod units;

use stdio::println;

use self::change::Host;
pub use self::choose::only_spare;
use self::journal::{DIRECTORY, Journal, STATE};
use self::options::Mode;
pub use self::options::Options;
pub use self::pci::{Pci, USER_SPACE_DRIVERS};
pub use self::root::Root;
pub use self::routes::Route;

/// Shows, makes or reverts the changes. Returns the number of problems, which it has printed.
///
/// # Errors
///
/// The reason for a refusal.
pub fn run(options: &Options) -> Result<usize, String> {
    let (root, mode) = (&Root::new(options.root.clone()), options.mode());
    if mode == Mode::Undo {
        return undo(root);
    }
    if options.persist {
        persist::check(root, options)?;
    }
    let options = &choose::complete(root, options)?;
    let nics = check::all(root, options)?;
    let saved = options.persist.then(|| persist::with_identities(root, options, &nics));
    let journal = (mode == Mode::Apply).then(|| Journal::open(root, "apply")).transpose()?;
    let mut host = Host { root, journal, problems: 0 };
    if let Err(error) = apply::all(&mut host, options, &nics) {
        host.problem(error);
    }
    if let Some(saved) = &saved
        && let Err(error) = persist::all(&mut host, saved)
    {
        host.problem(error);
    }
    if mode == Mode::Show {
        println!("nothing was changed: `apply` makes these changes, and `undo` reverts them");
        if let Some(state) = root.text(STATE) {
            println!("{} changes of an earlier `apply` are recorded", state.lines().count());
        }
    } else if host.problems > 0 {
        println!("problems: {}. `undo` reverts all changes", host.problems);
    }
    Ok(host.problems)
}

fn undo(root: &Root) -> Result<usize, String> {
    if !root.has(DIRECTORY) {
        println!("nothing to undo");
        return Ok(0);
    }
    let problems = undo::all(root, &mut Journal::open(root, "undo")?);
    if problems > 0 {
        println!("changes that could not be undone remain recorded in {STATE}");
    }
    Ok(problems)
}
