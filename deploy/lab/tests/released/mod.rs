//! Compares the programs with the listings in the directory `listings`.
//!
//! The tests run the programs as a script would, and turn what they see into facts: options, exit codes, JSON keys and
//! metrics. A listed fact that no longer holds fails its test. `HOVERCRAFT_RECORD_LISTINGS=1` records them again.

mod cases;
mod clients;
mod command_lines;
mod facts;
mod listing;
mod operation;
mod services;
