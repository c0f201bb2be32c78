//! The vectors in `p4/vectors` are those of the scenes, and the software switch passes them; a switch that is wrong does not.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod interpreted;

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use switch_conformance::run::{Implementation, Setup, Software, check};
use switch_conformance::vector::{Datagram, Vector};
use switch_conformance::{scenes, words};

#[test]
fn the_files_are_those_of_the_scenes_and_the_software_switch_passes_them() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../p4/vectors");
    let remedy = "write them anew: cargo run -p switch-conformance -- write p4/vectors";
    let all = scenes::all();
    for (name, vector) in &all {
        let text = fs::read_to_string(directory.join(name).with_extension("txt"));
        assert!(text.as_ref().is_ok_and(|text| *text == vector.write(words)), "{name}: {remedy}");
        let read: Vector = text.unwrap().parse().unwrap();
        assert_eq!(read, *vector, "{name}");
        check(&read, &mut Software::default()).unwrap_or_else(|found| panic!("{name}: {found}"));
    }
    assert_eq!(fs::read_dir(directory).unwrap().count(), all.len(), "{remedy}");
}

/// Forgets every eleventh packet that should leave.
#[derive(Default)]
struct Forgetful {
    switch: Software,
    left: usize,
}

impl Forgetful {
    fn forget(&mut self, mut packets: Vec<Datagram>) -> Vec<Datagram> {
        packets.retain(|_| {
            self.left += 1;
            !self.left.is_multiple_of(11)
        });
        packets
    }
}

impl Implementation for Forgetful {
    fn start(&mut self, at: SocketAddr, setup: &Setup) -> Result<()> {
        self.switch.start(at, setup)
    }

    fn take(&mut self, packet: &Datagram) -> Result<Vec<Datagram>> {
        let left = self.switch.take(packet)?;
        Ok(self.forget(left))
    }

    fn wait(&mut self, time: Duration) -> Result<Vec<Datagram>> {
        let left = self.switch.wait(time)?;
        Ok(self.forget(left))
    }
}

#[test]
fn a_switch_that_loses_packets_is_found_out() {
    let failed = scenes::all()
        .iter()
        .filter(|(_, vector)| check(vector, &mut Forgetful::default()).is_err())
        .count();
    assert!(failed > 10, "{failed}");
}
