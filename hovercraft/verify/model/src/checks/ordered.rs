//! HC22: an ordered session executes its writes in order.

use super::Step;
use crate::scope::OPENED_AT;
use crate::view::digest;

/// In the scope `ordered`, no node executes the write "a" after its successor "b".
pub(super) fn hc22_in_order(step: &Step<'_>) -> Result<(), String> {
    let after = step.after;
    // Only an opening and an upgrade entry have the same, empty body in two adjacent entries.
    let hash = |index| Some(after.entry(index)?.request?.1);
    let is_ordered = hash(OPENED_AT).is_some() && hash(OPENED_AT) == hash(OPENED_AT - 1);
    let index_of =
        |body: &[u8]| after.executed.iter().find(|it| it.1 == digest(body)).map(|it| it.0);
    match (index_of(b"a"), index_of(b"b")) {
        (Some(first), Some(second)) if is_ordered && second < first => Err(format!(
            "n{} executes request 2 at index {second} and request 1 at {first}",
            after.id
        )),
        _ => Ok(()),
    }
}
