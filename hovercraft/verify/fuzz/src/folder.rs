//! A node's folder: writes of any records, under checksums that are right, are read or called damage; and a byte that changes in what was read
//! is noticed (HC15b). Sectors are made here, from docs/internals/storage-format.md.

use arbitrary::{Result, Unstructured};
use hovercraft_storage::{
    BLOCK, Files as _, Identity, Name, Owner, SimulatedDisk, StorageError, open, survey,
};
use raft_core::ids::{Incarnation, NodeId};

const INCARNATION: u64 = 77;
const FILE: usize = 2 * BLOCK;
const SNAPSHOT_AFTER: u64 = 8 * FILE as u64;

/// True when a node could go on from what was written.
#[must_use]
pub fn folder(bytes: &[u8]) -> bool {
    play(&mut Unstructured::new(bytes)).unwrap_or(false)
}

fn must<T>(done: Result<T, StorageError>) -> T {
    done.unwrap_or_else(|error| panic!("{error}"))
}

fn locate(position: usize) -> (Name, usize) {
    (Name::Log((position / FILE) as u64), position % FILE)
}

fn play(drawn: &mut Unstructured<'_>) -> Result<bool> {
    let [cluster, group, mode, service] = ["c", "g", "raft", "kv"].map(str::to_owned);
    let owner = Owner { cluster, group, member: NodeId::default(), mode, service };
    let identity = Identity::new(owner, Incarnation::from_wire(INCARNATION), SNAPSHOT_AFTER);
    let mut disk = SimulatedDisk::new(0);
    let start =
        |disk: &SimulatedDisk| must(must(open(disk.clone(), &identity)).start(SNAPSHOT_AFTER));
    start(&disk);
    let (spoilt, mask): (usize, u8) = (drawn.arbitrary()?, drawn.int_in_range(1..=255)?);
    let mut last = 0;
    for position in (2..drawn.int_in_range(3..=8)?).map(|block| block * BLOCK) {
        let mut records = Vec::new();
        for _ in 0..drawn.int_in_range(0..=3)? {
            record(drawn, &mut last, &mut records)?;
        }
        let (file, offset) = locate(position);
        must(disk.write(file, offset as u64, &sectors(drawn, position as u64, records)?));
    }
    let found = must(survey(&disk));
    if found.damage.is_some() {
        return Ok(false);
    }
    let mut indexes = 1..=found.standing.last.index.to_wire();
    must(found.replay(&disk, |one| {
        (indexes.next() == Some(one.index.to_wire())).then_some(()).ok_or("out of its order")
    }));
    assert_eq!(indexes.next(), None, "an entry is missing");
    start(&disk);
    let again = must(survey(&disk));
    assert_eq!((&again.damage, again.torn, again.standing.last), (&None, 0, found.standing.last));
    let (file, offset) = locate(spoilt % (4 * FILE));
    disk.spoil(file, |bytes| bytes[offset] ^= mask);
    let noticed = must(survey(&disk));
    let is_written = again.files.iter().any(|one| one.0 == file)
        && (file, offset as u64) < (again.end().file, again.end().offset);
    assert_eq!(noticed.damage.is_some() || noticed.torn > 0, is_written, "{file} at {offset}");
    Ok(true)
}

/// Mostly what a log has.
fn or_any<'a, T: arbitrary::Arbitrary<'a>>(drawn: &mut Unstructured<'a>, usual: T) -> Result<T> {
    if drawn.arbitrary::<u8>()? < 248 { Ok(usual) } else { drawn.arbitrary() }
}

fn record(drawn: &mut Unstructured<'_>, last: &mut u64, out: &mut Vec<u8>) -> Result<()> {
    let near = last.saturating_sub(*drawn.choose(&[0, 0, 0, 1, 2])?);
    let (kind, numbers): (u8, _) = match drawn.int_in_range(0..=9)? {
        0..=5 => {
            *last = near + 1;
            (5, vec![*last, 0])
        }
        6 => (1, vec![1, near, 0]),
        7 => (3, vec![near]),
        8 => (4, vec![near]),
        _ => (6, vec![near, 0]),
    };
    let mut bytes = Vec::new();
    for number in numbers {
        bytes.extend(or_any(drawn, number)?.to_be_bytes());
    }
    bytes.extend(or_any(drawn, vec![0; if kind == 5 { 60 } else { 0 }])?);
    out.push(or_any(drawn, kind)?);
    out.extend(or_any(drawn, u32::try_from(bytes.len()).unwrap_or(0))?.to_be_bytes());
    out.extend(bytes);
    Ok(())
}

fn sectors(drawn: &mut Unstructured<'_>, position: u64, mut records: Vec<u8>) -> Result<Vec<u8>> {
    let word = or_any(drawn, 3_u32)? << 30 | u32::try_from(records.len()).unwrap_or(0);
    let trailer =
        [&or_any(drawn, position)?.to_be_bytes()[..], &or_any(drawn, word)?.to_be_bytes()].concat();
    records.resize(8 * 496, 0);
    let mut block = Vec::new();
    for (at, piece) in (position..).step_by(512).zip(records.chunks(496)) {
        let sum = crc32fast::hash(
            &[&INCARNATION.to_be_bytes(), &at.to_be_bytes(), piece, &trailer].concat(),
        );
        block.append(&mut [piece, &trailer, &sum.to_be_bytes()].concat());
    }
    Ok(block)
}
