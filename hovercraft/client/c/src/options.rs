//! The options of a client, from `hovercraft_options` or by name.

use core::time::Duration;
use std::path::Path;

use hovercraft_client::{Client, ClientBuilder};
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
    pub(crate) ordered: bool,
    pub(crate) keep_alive: bool,
    pub(crate) read_index: bool,
    pub(crate) prefers_read_index: bool,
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
            "ordered" => return flag(name, value).map(|is_set| self.ordered = is_set),
            "read_index" => return flag(name, value).map(|is_set| self.read_index = is_set),
            "prefer_read_index" => {
                return flag(name, value).map(|is_set| self.prefers_read_index = is_set);
            }
            "keep_alive" => {
                return flag(name, value).map(|is_set| self.keep_alive = is_set);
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
    pub(crate) fn load(&self, config: Option<&Path>) -> Result<ClientBuilder, String> {
        let cluster = match config {
            Some(config) => Cluster::load(config),
            None => Cluster::load(&usual_cluster_file()),
        };
        let mut cluster = cluster.map_err(|error| error.to_string())?;
        cluster.own_key.clone_from(&self.key);
        let RawOptions { group, connect_timeout_ms, request_timeout_ms, open_max } = self.numbers;
        let mut builder = Client::builder(&cluster).group(group as usize);
        if connect_timeout_ms != 0 {
            builder = builder.connect_timeout(Duration::from_millis(connect_timeout_ms.into()));
        }
        if request_timeout_ms != 0 {
            builder = builder.request_timeout(Duration::from_millis(request_timeout_ms.into()));
        }
        if open_max != 0 {
            builder = builder.open_max(open_max as usize);
        }
        if self.ordered {
            builder = builder.ordered();
        }
        if self.keep_alive {
            builder = builder.keep_alive();
        }
        if self.read_index {
            builder = builder.read_index();
        }
        if self.prefers_read_index {
            builder = builder.prefer_read_index();
        }
        match &self.group_name {
            Some(name) => builder.group_named(name).map_err(|error| error.to_string()),
            None => Ok(builder),
        }
    }
}

fn flag(name: &str, value: &str) -> Result<bool, String> {
    match value {
        "0" => Ok(false),
        "1" => Ok(true),
        _ => Err(format!("option {name}: {value:?} is neither 0 nor 1")),
    }
}
