//! Labs with real processes. One program, since linking each file by itself takes longer than many a test.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod bench;
mod bmv2;
mod custom_load;
mod disks;
mod documented;
mod faults;
mod kernel;
mod manual;
mod memcached;
mod operations;
mod output;
mod papers;
mod presets;
mod quickstart;
mod redis;
mod redis_migration;
mod released;
mod signals;
mod soak;
mod support;
mod torment;
mod transactions;
mod up_and_down;
mod vhost;
mod wires;
