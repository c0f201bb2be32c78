//! The switch in XDP.

use hovercraft::wire::HEAD_LEN;
use switch_conformance::random::differ;
use switch_conformance::run::{Software, check};
use switch_conformance::scenes;
use switch_conformance::xdp::Xdp;

use crate::{cable, many};

#[test]
fn xdp_passes_the_vectors_and_random_packets_leave_it_as_they_leave_the_software_switch() {
    let Some(cable) = cable("the switch in XDP") else { return };
    let mut switch = Xdp::new(cable).unwrap();
    for (name, vector) in scenes::all() {
        check(&vector, &mut switch).unwrap_or_else(|error| panic!("{name}: {error:#}"));
    }
    differ(1, many(10_000), &mut Software::default(), &mut switch).unwrap();
    for name in ["appends", "acks", "commits", "admitted", "refused"] {
        let (program, process) = switch.total(name);
        assert!(program > 20 && process == 0, "{name}: {program} and {process}");
    }
    // As on a narrow path: appends by the process, their acknowledgements by the program.
    switch.longest = HEAD_LEN;
    differ(2, many(3_000), &mut Software::default(), &mut switch).unwrap();
    assert!(switch.total("appends").1 > 100 && switch.total("commits").0 > 20);
}
