//! One switch that runs a compiled program: the fixed parts of the v1model and TNA pipelines.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use anyhow::{Context as _, Result, bail, ensure};
use p4_control::plan::Plan;

use super::compiler::{Direction, Program};
use super::machine::{Place, State, TooShort, Type};

/// A port that leads nowhere.
const NO_PORT: u64 = 511;
/// `PORT_METADATA_SIZE` in include/tna.p4, in bytes.
const PORT_METADATA: usize = 8;

/// A frame, and the port through which it leaves.
pub(super) type Sent = (u16, Vec<u8>);

pub(super) struct Device {
    program: Rc<Program>,
    state: State,
    multicast: BTreeMap<u16, BTreeMap<u16, BTreeSet<u16>>>,
}

/// A value that the architecture passes from one parser or control to the next.
#[derive(Clone)]
struct Record {
    place: Place,
    slots: Vec<u64>,
}

impl Record {
    fn field(&mut self, name: &str) -> Result<&mut u64> {
        Ok(&mut self.slots[self.place.field(name)?.slot])
    }
}

impl Device {
    pub(super) fn new(program: Rc<Program>) -> Self {
        Self { state: program.initial.clone(), program, multicast: BTreeMap::new() }
    }

    pub(super) fn has_table(&self, name: &str) -> bool {
        self.program.tables.iter().any(|table| table.name == name)
    }

    /// Replaces the multicast groups, and the entries of the plan's tables that this program has.
    pub(super) fn write(&mut self, plan: &Plan) -> Result<()> {
        for (table, entries) in self.program.tables.iter().zip(&mut self.state.tables) {
            let planned = plan.entries.iter().find(|one| one.0.to_string() == table.name);
            let unknown = || format!("the control plane does not write {}", table.name);
            entries.clear();
            for (key, action) in planned.with_context(unknown)?.1 {
                table.add(entries, key, action).with_context(|| table.name.clone())?;
            }
        }
        self.multicast.clone_from(&plan.copies);
        Ok(())
    }

    pub(super) fn read(&self, array: &str, index: u32) -> Option<u64> {
        let array = self.state.arrays.iter().find(|known| known.name == array)?;
        array.cells.get(index as usize * array.stride).copied()
    }

    /// The parameters of the package's block at this position, without the packet, and set to 0.
    fn records<const N: usize>(&self, block: usize) -> Result<[Record; N]> {
        let records = self.parameters(block)?.map(|(_, place)| Record {
            place: Place { slot: 0, ..place.clone() },
            slots: vec![0; place.kind.slots()],
        });
        let records = records.collect::<Vec<_>>().try_into().ok();
        records.with_context(|| format!("argument {block} of the package has wrong parameters"))
    }

    fn parameters(&self, block: usize) -> Result<impl Iterator<Item = &(Direction, Place)>> {
        let block = self.program.blocks.get(block).context("the package has too few arguments")?;
        let is_packet = |place: &Place| matches!(place.kind, Type::PacketIn | Type::PacketOut);
        Ok(block.parameters.iter().filter(move |parameter| !is_packet(&parameter.1)))
    }

    /// Runs a block of the package. Returns false if it is a parser, and the packet is too short for it.
    fn run(&mut self, block: usize, records: &mut [&mut Record]) -> Result<bool> {
        let parameters: Vec<Place> = self.parameters(block)?.map(|one| one.1.clone()).collect();
        let kinds = records.iter().map(|record| &record.place.kind);
        let fits = kinds.eq(parameters.iter().map(|place| &place.kind));
        ensure!(fits, "argument {block} of the package has wrong parameters");
        for (place, record) in parameters.iter().zip(&*records) {
            self.state.slots[place.range()].copy_from_slice(&record.slots);
        }
        let is_complete = match (self.program.blocks[block].body)(&mut self.state) {
            Ok(_) => true,
            Err(error) if error.is::<TooShort>() => false,
            Err(error) => bail!(error),
        };
        for (place, record) in parameters.iter().zip(records) {
            record.slots.copy_from_slice(&self.state.slots[place.range()]);
        }
        Ok(is_complete)
    }

    /// Starts a pass through a pipeline, in which no variable has a value from an earlier one.
    fn begin(&mut self, input: Vec<u8>) {
        self.state.slots.fill(0);
        self.state.packet += 1;
        (self.state.input, self.state.consumed, self.state.checksum_error) = (input, 0, false);
    }

    /// What the deparser emitted, followed by what the parser did not consume.
    fn deparsed(&mut self) -> Vec<u8> {
        let mut frame = core::mem::take(&mut self.state.output).bytes;
        frame.extend(&self.state.input[self.state.consumed / 8..]);
        frame
    }

    /// The replication ID and port of each copy in a multicast group.
    fn replicas(&self, group: u64) -> Result<Vec<(u16, u16)>> {
        let nodes = self.multicast.get(&u16::try_from(group)?).into_iter().flatten();
        Ok(nodes.flat_map(|(&id, ports)| ports.iter().map(move |&port| (id, port))).collect())
    }

    pub(super) fn on_v1model(
        &mut self,
        port: u16,
        frame: &[u8],
        now: Duration,
    ) -> Result<Vec<Sent>> {
        self.begin(frame.to_vec());
        let [mut headers, mut own, mut standard] = self.records(0)?;
        *standard.field("ingress_port")? = port.into();
        *standard.field("ingress_global_timestamp")? = u64::try_from(now.as_micros() % (1 << 48))?;
        let is_complete = self.run(0, &mut [&mut headers, &mut own, &mut standard])?;
        *standard.field("parser_error")? = (!is_complete).into();
        self.run(1, &mut [&mut headers, &mut own])?;
        *standard.field("checksum_error")? = self.state.checksum_error.into();
        self.run(2, &mut [&mut headers, &mut own, &mut standard])?;
        let replicas = match (*standard.field("mcast_grp")?, *standard.field("egress_spec")?) {
            (0, NO_PORT) => Vec::new(),
            (0, port) => vec![(0, u16::try_from(port)?)],
            (group, _) => self.replicas(group)?,
        };
        let mut sent = Vec::new();
        for (id, port) in replicas {
            let (mut headers, mut own, mut standard) =
                (headers.clone(), own.clone(), standard.clone());
            *standard.field("egress_spec")? = 0;
            *standard.field("egress_port")? = port.into();
            *standard.field("egress_rid")? = id.into();
            self.run(3, &mut [&mut headers, &mut own, &mut standard])?;
            if *standard.field("egress_spec")? != NO_PORT {
                self.run(4, &mut [&mut headers, &mut own])?;
                self.run(5, &mut [&mut headers])?;
                sent.push((port, self.deparsed()));
            }
        }
        Ok(sent)
    }

    /// Models one pipe. A packet that is too short for a parser is dropped.
    pub(super) fn on_tna(&mut self, port: u16, frame: &[u8], now: Duration) -> Result<Vec<Sent>> {
        self.begin([&port.to_be_bytes()[..], &[0; PORT_METADATA], frame].concat());
        let [mut headers, mut own, mut standard, mut parsed, mut ends, mut goes] =
            self.records(1)?;
        *parsed.field("global_tstamp")? = u64::try_from(now.as_nanos() % (1 << 48))?;
        *goes.field("ucast_egress_port")? = NO_PORT;
        if !self.run(0, &mut [&mut headers, &mut own, &mut standard])? {
            return Ok(Vec::new());
        }
        self.run(
            1,
            &mut [&mut headers, &mut own, &mut standard, &mut parsed, &mut ends, &mut goes],
        )?;
        if *ends.field("drop_ctl")? & 1 != 0 {
            return Ok(Vec::new());
        }
        self.run(2, &mut [&mut headers, &mut own, &mut ends])?;
        let (packet, mut replicas) = (self.deparsed(), self.replicas(*goes.field("mcast_grp_a")?)?);
        match *goes.field("ucast_egress_port")? {
            NO_PORT => {}
            port => replicas.push((0, u16::try_from(port)?)),
        }
        let mut sent = Vec::new();
        for (id, port) in replicas {
            self.begin([&port.to_be_bytes()[..], &id.to_be_bytes(), &packet].concat());
            let [mut headers, mut own, mut standard, mut parsed, mut ends, mut out] =
                self.records(4)?;
            if !self.run(3, &mut [&mut headers, &mut own, &mut standard])? {
                continue;
            }
            let all =
                &mut [&mut headers, &mut own, &mut standard, &mut parsed, &mut ends, &mut out];
            self.run(4, all)?;
            if *ends.field("drop_ctl")? & 1 == 0 {
                self.run(5, &mut [&mut headers, &mut own, &mut ends])?;
                sent.push((port, self.deparsed()));
            }
        }
        Ok(sent)
    }
}
