//! Conformance vectors of the switch: what goes in, and what comes out, in packets alone, so that any implementation can be held to them.
//!
//! ```text
//!   scenes/*.rs --- say in words what must happen, on the software switch ---> p4/vectors/*.txt --- run.rs ---> any implementation
//! ```
//!
//! A vector is a text of lines ([`vector`]); `#` begins a comment:
//!
//! ```text
//! switch 10.0.0.99:8000 limit=2 group=239.1.1.1:8000 …
//! in  10.0.0.2:8000 > 10.0.0.99:8000 cc0861c0…        # a packet for the switch
//! out 10.0.0.99:8000 > 10.0.0.1:8000 cc0871c0…        # what must leave, before the next line, in any order, and nothing else
//! wait 10ms
//! reset 10.0.0.99:8000                                # it forgets everything
//! ```
#![deny(unsafe_code)]

pub mod bmv2;
pub mod cable;
mod ffi;
pub mod interpreter;
pub mod random;
pub mod run;
mod scene;
pub mod scenes;
mod topology;
pub mod vector;
mod words;
pub mod xdp;

pub use words::words;
