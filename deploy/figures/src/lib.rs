//! The experiments behind the figures of the HovercRaft and Electrode papers, as data.
//!
//! A [`Figure`] has series, and a series has [`Experiment`]s. `hovercraft-lab figures` runs each experiment in the
//! simulator or on real processes, and gets [`Point`]s. The simulator reads and writes these types as JSON.
#![forbid(unsafe_code)]

mod experiment;
mod figure;

pub use experiment::{
    Backend, Experiment, KernelPart, Load, Mode, Point, Replier, Setting, System, Workload,
};
pub use figure::{Figure, Published, Quantity, Series, all};
