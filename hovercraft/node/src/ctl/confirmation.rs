//! The question before a command discards data.

use std::io::{self, IsTerminal as _};

use stdio::eprint;

use super::REFUSED;
use super::service::Failure;

/// Asks the operator at the terminal. `refusal` begins the message of a failure, like "nothing was restored".
pub(super) fn ask(refusal: &str) -> Result<(), Failure> {
    let refuse = |why| Err((REFUSED, format!("{refusal}: {why}")));
    if !io::stdin().is_terminal() {
        return refuse("it needs a confirmation. Run the command in a terminal, or add --yes");
    }
    eprint!("Type yes to continue: ");
    let mut answer = String::new();
    if io::stdin().read_line(&mut answer).is_err() || answer.trim() != "yes" {
        return refuse("the answer was not yes");
    }
    Ok(())
}
