//! Real servers behind the service, and real sockets before the door. Whole clusters are in `deploy/lab/tests/redis.rs`.
#![cfg(test)]

mod commands;
mod connecting;
mod determinism;
mod door;
mod index_reads;
mod inventory;
mod lost_users;
mod memory;
mod migration;
mod newer;
mod protection;
mod reads;
mod replicas;
mod scripts;
mod servers;
mod support;
mod timers;
mod tracking;
mod upgrade;
mod users;
mod view;
