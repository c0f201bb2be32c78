//! Code that the services `redis` and `server` share, with their proxies. It is internal to this workspace.
#![forbid(unsafe_code)]

pub mod directory;
pub mod pacing;
pub mod proxy;
