//! One program, since building each file by itself takes longer than many a test.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod client_scripts;
mod feedback;
mod long_messages;
mod lossy_channel;
mod plain_ids;
mod published;
mod reachability;
mod reference_packets;
mod repeated_reads;
mod round_trips;
mod server_scripts;
mod shared_link;
mod split;
mod support;
mod upload;
