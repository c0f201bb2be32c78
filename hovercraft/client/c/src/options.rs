//! The options of a client, from `hovercraft_options` or by name.

use core::time::Duration;
use std::path::Path;

use hovercraft_client::{Options, SessionOptions};
use hovercraft_config::{Cluster, usual_cluster_file};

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
    pub(crate) group_name: Option<String>,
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
            "group_name" => {
                self.group_name = Some(value.to_owned());
                return Ok(());
            }
            "ordered" => return flag(name, value).map(|is_set| self.session.ordered = is_set),
            "keep_alive" => {
                return flag(name, value).map(|is_set| self.session.keep_alive = is_set);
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

    /// Reads the cluster file, from its default location if `config` is `None`.
    pub(crate) fn load(&self, config: Option<&Path>) -> Result<(Cluster, Options), String> {
        let cluster = match config {
            Some(config) => Cluster::load(config),
            None => Cluster::load(&usual_cluster_file()),
        };
        let mut cluster = cluster.map_err(|error| error.to_string())?;
        cluster.own_key.clone_from(&self.key);
        let mut options = self.numbers.options();
        if let Some(name) = &self.group_name {
            options.group = Options::for_group(&cluster, name).map_err(|it| it.to_string())?.group;
        }
        Ok((cluster, options))
    }
}

fn flag(name: &str, value: &str) -> Result<bool, String> {
    match value {
        "0" => Ok(false),
        "1" => Ok(true),
        _ => Err(format!("option {name}: {value:?} is neither 0 nor 1")),
    }
}

impl RawOptions {
    fn options(&self) -> Options {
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
