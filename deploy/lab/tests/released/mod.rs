//! Compares the programs with the listings in `deploy/api/released/programs`.
//!
//! The tests run the programs as a script would, and turn what they see into facts: options, exit codes, JSON keys and
//! metrics. A released fact that no longer holds fails its test. `deploy/api.sh --release` records the new facts.

mod cases;
mod clients;
mod command_lines;
mod facts;
mod listing;
mod operation;
mod services;
