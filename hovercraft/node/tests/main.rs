//! Tests of whole nodes and their programs. They form one binary, because linking each file takes longer than many
//! tests.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod admin_tls;
mod aggregator;
mod any_datagrams;
mod backups;
mod bootstrap;
mod client_keys;
mod clients;
mod cluster;
mod compare;
mod contacts;
mod core_dumps;
mod disasters;
mod disk;
mod doctor;
#[cfg(feature = "dpdk")]
mod dpdk;
mod explicit;
mod failover;
mod first_release;
mod guide;
mod init;
mod machines;
mod measuring;
mod members;
mod middlebox;
mod observers;
mod ordered;
mod page;
mod panics;
mod partial_faults;
mod processes;
mod published;
mod redis_switch;
mod reports;
mod returns;
mod rolling;
mod rotate;
mod rotation;
#[cfg(target_arch = "x86_64")]
mod server_image;
mod server_try;
mod service_manager;
mod slow_link;
mod snapshots;
mod support;
mod testkit;
mod trace;
mod two_clusters;
mod verdicts;
