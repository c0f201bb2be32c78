//! Executes the source of the programs in `p4/`, so that tests need no P4 compiler and no switch.
//!
//! ```text
//!   source --cc -E--> tokens.rs --> compiler.rs (statements, expressions, tables, externs) --> closures --> device.rs
//! ```
//!
//! Invariants:
//! - I1. The interpreter supports only the part of P4_16 that these programs use. Any other construct in a parser or
//!   control of the package is an error with its file and line. So is a mismatch of types or widths.
//! - I2. The tables are those that the control plane plans for a real switch.
//! - I3. Each host has its own port, and a frame must leave through the port of its destination.
//!
//! It does not replace the real compilers. It knows nothing about stages or containers, and a variable without a value
//! reads as 0.

mod compiler;
mod device;
mod expressions;
mod externs;
mod machine;
mod statements;
mod tables;
mod tokens;

use core::fmt;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::{Context as _, Result, ensure};
use p4_control::counters::Counter;
use p4_control::plan::{Fabric, Plan};
use p4_control::{bmv2, tofino};

use self::compiler::{Program, compile};
use self::device::Device;
use self::tokens::Tokens;
use crate::run::{Implementation, Setup};
use crate::topology::{self, Topology};
use crate::vector::Datagram;

/// The uptime at which a switch starts. A Tofino admits every request for one `expiry` after power-on.
const UPTIME: Duration = Duration::from_hours(2);

/// The switch whose programs are executed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
#[non_exhaustive]
pub enum Target {
    /// hovercraft_v1model.p4
    V1model,
    /// hovercraft_tna.p4 and hovercraft_admission_tna.p4, which both receive every packet
    Tofino1,
    /// hovercraft_tna.p4, with its optional counters
    Tofino2,
}

/// See the module.
pub struct Interpreter {
    sources: PathBuf,
    target: Target,
    /// The compiled programs, by the preprocessor's options.
    programs: BTreeMap<Vec<String>, Vec<Rc<Program>>>,
    devices: Vec<Device>,
    topology: Topology,
    now: Duration,
}

impl Interpreter {
    /// Executes the programs in this directory. They are read when the first switch starts.
    #[must_use]
    pub fn new(sources: &Path, target: Target) -> Self {
        let (programs, devices) = (BTreeMap::new(), Vec::new());
        let topology = Topology::with_own_ports();
        Self { sources: sources.to_owned(), target, programs, devices, topology, now: UPTIME }
    }

    /// Starts the programs with empty registers. Tofino's are compiled for one `resync` period.
    fn power_on(&mut self, resync: Option<Duration>) -> Result<()> {
        let (files, chip): (&[&str], _) = match self.target {
            Target::V1model => (&["hovercraft_v1model.p4"], None),
            Target::Tofino1 => (&["hovercraft_tna.p4", "hovercraft_admission_tna.p4"], Some(1)),
            Target::Tofino2 => (&["hovercraft_tna.p4"], Some(2)),
        };
        let mut defines = Vec::from_iter(chip.map(|chip| format!("-D__TARGET_TOFINO__={chip}")));
        defines.extend((self.target == Target::Tofino2).then(|| "-DCOUNTS".to_owned()));
        let patience = chip.and(resync).map(tofino::patience);
        defines.extend(patience.map(|ticks| format!("-DPATIENCE={ticks}")));
        let programs = match self.programs.entry(defines) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let read = |file: &&str| {
                    compile(Tokens::read(&self.sources.join(file), new.key())?).map(Rc::new)
                };
                let programs = files.iter().map(read).collect::<Result<_>>()?;
                new.insert(programs)
            }
        };
        self.devices = programs.iter().cloned().map(Device::new).collect();
        Ok(())
    }

    /// Writes the tables and multicast groups for this fabric. The registers keep their contents.
    ///
    /// # Errors
    ///
    /// The source is rejected, or the control plane's entries do not fit its tables.
    pub fn configure(&mut self, fabric: &Fabric) -> Result<()> {
        if self.devices.is_empty() {
            let middlebox = fabric.groups.iter().find_map(|group| group.middlebox.as_ref());
            self.power_on(middlebox.map(|settings| settings.resync))?;
        }
        let tick = if self.target == Target::V1model { bmv2::TICK } else { tofino::TICK };
        let plan = Plan::of(fabric, tick)?;
        for name in plan.entries.keys().map(ToString::to_string) {
            ensure!(self.devices.iter().any(|one| one.has_table(&name)), "no table {name}");
        }
        self.devices.iter_mut().try_for_each(|device| device.write(&plan))
    }

    /// Passes a frame to the programs. Returns the frames that leave, each with its port.
    ///
    /// # Errors
    ///
    /// A program breaks a rule of its target, such as one access per register and packet.
    pub fn receive(&mut self, port: u16, frame: &[u8]) -> Result<Vec<(u16, Vec<u8>)>> {
        let mut sent = Vec::new();
        for device in &mut self.devices {
            sent.extend(match self.target {
                Target::V1model => device.on_v1model(port, frame, self.now),
                Target::Tofino1 | Target::Tofino2 => device.on_tna(port, frame, self.now),
            }?);
        }
        Ok(sent)
    }

    /// Each program's value of a counter for the group with this number. `None` if a program lacks the counter.
    #[must_use]
    pub fn count(&self, counter: &Counter, group: u8) -> Option<Vec<u64>> {
        self.devices.iter().map(|device| device.read(counter.array, counter.index(group))).collect()
    }

    /// The ports through which a datagram from the switch at `switch` must leave (I3).
    fn ports(&self, switch: SocketAddr, to: IpAddr) -> Result<BTreeSet<u16>> {
        if !to.is_multicast() {
            return Ok(BTreeSet::from([self.topology.port(to)?]));
        }
        let servers = self.topology.servers(switch).iter();
        servers.map(|server| self.topology.port(server.ip())).collect()
    }
}

impl Implementation for Interpreter {
    fn start(&mut self, at: SocketAddr, setup: &Setup) -> Result<()> {
        if self.devices.is_empty() || self.topology.has(at) {
            self.power_on(setup.settings.as_ref().map(|settings| settings.resync))?;
        }
        let fabric = self.topology.add(at, setup)?;
        self.configure(&fabric)
    }

    fn take(&mut self, packet: &Datagram) -> Result<Vec<Datagram>> {
        let port = self.topology.port(packet.from.ip())?;
        let mut copies = BTreeMap::<Datagram, Vec<u16>>::new();
        for (port, frame) in self.receive(port, &topology::frame(packet)?)? {
            copies.entry(topology::datagram(&frame)?).or_default().push(port);
        }
        for (datagram, ports) in &mut copies {
            let wanted = self.ports(packet.to, datagram.to.ip()).with_context(|| datagram.to)?;
            ports.sort_unstable();
            ensure!(ports.iter().eq(&wanted), "{datagram} left by {ports:?} and not by {wanted:?}");
        }
        Ok(copies.into_keys().collect())
    }

    fn wait(&mut self, time: Duration) -> Result<Vec<Datagram>> {
        self.now += time;
        Ok(Vec::new())
    }
}

impl fmt::Debug for Interpreter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Interpreter");
        fields.field("sources", &self.sources).field("target", &self.target).finish_non_exhaustive()
    }
}
