//! The options of a client, from `hovercraft_options` or by name.

use core::time::Duration;

use hovercraft_client::{Options, SessionOptions};

/// `hovercraft_options`. Its layout is part of the ABI.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C)]
pub(crate) struct RawOptions {
    group: u32,
    connect_timeout_ms: u32,
    request_timeout_ms: u32,
    open_max: u32,
}

/// All options.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    pub(crate) numbers: RawOptions,
    pub(crate) key: Option<String>,
    pub(crate) session: SessionOptions,
}

impl Settings {
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let number = match name {
            "group" => &mut self.numbers.group,
            "connect_timeout_ms" => &mut self.numbers.connect_timeout_ms,
            "request_timeout_ms" => &mut self.numbers.request_timeout_ms,
            "open_max" => &mut self.numbers.open_max,
            "key" => {
                self.key = Some(value.to_owned());
                return Ok(());
            }
            "ordered" => {
                self.session.ordered = match value {
                    "0" => false,
                    "1" => true,
                    _ => return Err(format!("option ordered: {value:?} is neither 0 nor 1")),
                };
                return Ok(());
            }
            _ => {
                return Err(format!(
                    "libhovercraft_c {} has no option {name:?}",
                    env!("CARGO_PKG_VERSION")
                ));
            }
        };
        let wrong = |_| format!("option {name}: {value:?} is not a number from 0 to {}", u32::MAX);
        *number = value.parse().map_err(wrong)?;
        Ok(())
    }
}

impl RawOptions {
    pub(crate) fn options(&self) -> Options {
        let defaults = Options::default();
        let time = |ms: u32, default| match ms {
            0 => default,
            ms => Duration::from_millis(ms.into()),
        };
        Options {
            group: self.group as usize,
            connect_timeout: time(self.connect_timeout_ms, defaults.connect_timeout),
            request_timeout: time(self.request_timeout_ms, defaults.request_timeout),
            open_max: if self.open_max == 0 { defaults.open_max } else { self.open_max as usize },
            ..defaults
        }
    }
}
