//! Cancellation: how a client learns for certain that a refused request was not executed (design HC20c).
//!
//! A refusal is about one packet, and another copy of the request may still be ordered. So the client sends a
//! replicated read with the body [`BODY`], whose floor lies just above the refused request. That entry makes every node
//! drop later copies. Its replier sees whether an earlier copy was executed, and answers
//! [`Refusal::NOT_EXECUTED`](crate::refusal::Refusal::NOT_EXECUTED) if none was.
//!
//! To older nodes a cancellation is an ordinary read.

/// The body of a cancellation.
pub const BODY: [u8; 16] = *b"\xff\0R2P2 cancel\0\xcc\xff";
