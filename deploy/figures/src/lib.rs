//! The experiments behind the figures of the HovercRaft and Electrode papers, as data.
//!
//! A [`Figure`] has series, and a series has [`Experiment`]s. `hovercraft-lab figures` runs each experiment in the
//! simulator or on real processes, and gets [`Point`]s. The simulator reads and writes these types as JSON.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod catalogue;
pub mod costs;
mod experiment;
mod figure;
mod rates;

pub use catalogue::all;
pub use experiment::{
    Backend, Experiment, KernelPart, Load, Mode, Point, Replier, Setting, System, Workload,
};
pub use figure::{Figure, Published, Quantity, Series};
pub use rates::{LEADER_KILLED_P99_US, curve_rates};
