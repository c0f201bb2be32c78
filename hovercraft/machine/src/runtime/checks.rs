//! Why a program cannot use a version or its settings.

use std::panic::catch_unwind;

use r2p2::service::events::Support;

use crate::Settings;

/// A panic of the parser rejects the settings. It happens on every node alike.
pub(super) fn parse<S: Settings>(version: u16, text: &str) -> Result<S, String> {
    catch_unwind(|| S::parse(version, text))
        .unwrap_or_else(|_| Err("the service panicked while parsing them".to_owned()))
}

/// Describes a version that the program lacks.
pub(super) fn needs(version: u16, support: &Support) -> String {
    let (first, last) = (support.versions.start(), support.versions.end());
    format!(
        "needs version {version} of the service, but this program supports versions {first} to {last}. Start a \
         program that supports version {version}"
    )
}
