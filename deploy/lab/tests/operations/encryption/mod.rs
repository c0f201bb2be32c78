//! Encryption with real processes (design HC30).

mod capture;
mod migration;

use super::*;
