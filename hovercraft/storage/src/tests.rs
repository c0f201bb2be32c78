//! Tests that write data directories, interrupt them at every step, corrupt every byte, and fill the disk.

use core::assert_matches;
use std::convert::Infallible;

use hovercraft::disk::{Membership, Record, Room, Write};
use hovercraft::limits::Limits;
use hovercraft::wire::{GroupConfig, MemberAddress, WrappedHashKey};
use r2p2::buffer::Body;
use r2p2::service::SnapshotBytes;
use raft_core::entry::Configuration;
use raft_core::ids::{Incarnation, LogIndex, Member, NodeId, Seq, Term};

use crate::*;

mod format;
mod overlapping;

/// Files have four blocks.
const FILE: usize = 4 * BLOCK;
const SNAPSHOT_AFTER: u64 = 8 * FILE as u64;

fn me() -> Member {
    Member { id: NodeId::new(2).unwrap(), incarnation: Incarnation::from_wire(0xabc) }
}

fn identity() -> Identity {
    let [cluster, group, mode, service] = ["orders", "g0", "raft", "kv"].map(str::to_owned);
    Identity::new(
        Owner { cluster, group, member: me().id, mode, service },
        me().incarnation,
        SNAPSHOT_AFTER,
    )
}

fn membership() -> Record {
    let at = ([10, 0, 0, 2], 8_000).into();
    let addresses = vec![MemberAddress { id: me().id, data: at, admin: at }];
    let data = GroupConfig {
        limits: Limits::default(),
        addresses,
        name: "orders".into(),
        wrapped_hash_key: WrappedHashKey::default(),
    };
    let birth = Configuration {
        epoch: LogIndex::ZERO,
        voters: vec![me()],
        outgoing: vec![],
        learners: vec![],
        data,
    };
    Record::Membership(Box::new(Membership { cluster_id: 7, origin: 0, birth, adopted: None }))
}

fn point(index: u64, term: u8) -> Point {
    Point { index: LogIndex::from_wire(index), term: Term::from_wire(term.into()) }
}

fn entry(index: u64, term: u8, len: usize) -> Record {
    let mut entry = [0; 64];
    entry[7] = term;
    Record::Entry {
        index: LogIndex::from_wire(index),
        entry,
        bytes: Body::copy_from(&vec![term; len]),
    }
}

fn start<F: Files>(files: &F) -> Result<Running<F>, StorageError> {
    open(files.clone(), &identity())?.start(SNAPSHOT_AFTER)
}

/// Writes one batch. Returns whether it is durable.
fn write<F: Files>(
    running: &mut Running<F>,
    records: impl IntoIterator<Item = Record>,
) -> Result<bool, StorageError> {
    records.into_iter().for_each(|what| running.writer.push(&Write { seq: Seq::ZERO, what }));
    while running.writer.flush()?.is_none() {
        if !running.keeper.step()? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn save<F: Files>(running: &mut Running<F>, point: Point) -> Result<Saved, StorageError> {
    let saved = running.saver.save(point, &mut SnapshotBytes::new(vec![9; 3_000]), || true)?;
    while running.keeper.step()? {}
    Ok(saved)
}

fn bootstrapped() -> (SimulatedDisk, Running<SimulatedDisk>) {
    let disk = SimulatedDisk::new(1);
    let mut running = start(&disk).unwrap();
    assert!(write(&mut running, [membership()]).unwrap());
    (disk, running)
}

/// Index and term of what a start executes.
fn replayed(files: &impl Files) -> Vec<(u64, u8)> {
    let mut all = Vec::new();
    let take = |one: FoundEntry<'_>| {
        assert!(one.bytes.iter().all(|&byte| byte == one.entry[7]));
        all.push((one.index.to_wire(), one.entry[7]));
        Ok::<(), Infallible>(())
    };
    open(files.clone(), &identity()).unwrap().survey.replay(files, take).unwrap();
    all
}

fn damage(disk: &SimulatedDisk) -> Damage {
    match open(disk.clone(), &identity()) {
        Err(StorageError::Damaged(damage)) => damage,
        other => panic!("no damage: {:?}", other.err()),
    }
}

/// Starting from an empty directory, writes batches of two entries (some longer than a file), takes snapshots and
/// reuses files. Updates `synced`.
fn run_workload(files: &impl Files, synced: &mut u64) -> Result<(), StorageError> {
    let mut running = start(files)?;
    write(&mut running, [membership()])?;
    for (batch, len) in (1..=12).zip([24, 5_000, 0, 20_000].into_iter().cycle()) {
        assert!(write(&mut running, [entry(2 * batch - 1, 1, len), entry(2 * batch, 1, 24)])?);
        *synced = 2 * batch;
        if batch % 5 == 0 {
            save(&mut running, point(2 * batch - 1, 1))?;
        }
    }
    Ok(())
}

#[test]
fn hc15_a_power_cut_at_any_step_leaves_what_was_synced_and_whole_batches() {
    let (mut torn, mut ended) = (0, false);
    for (changes, seed) in (0..140).flat_map(|changes| (0..3).map(move |seed| (changes, seed))) {
        let (disk, mut synced) = (SimulatedDisk::new(changes * 3 + seed), 0);
        disk.end_after(Some(changes));
        ended |= run_workload(&disk, &mut synced).is_ok();
        disk.cut_power();
        let found = open(disk.clone(), &identity()).unwrap().survey;
        let (last, (covered, bytes)) =
            (found.standing.last.index.to_wire(), found.snapshot.unwrap_or((point(0, 0), 3_000)));
        assert!(
            (last == synced || last == synced + 2) && bytes == 3_000,
            "{changes}, {seed}: {last} of {synced}"
        );
        torn += usize::from(found.torn > 0);
        // What follows a torn write survives the next power cut.
        assert!(write(&mut start(&disk).unwrap(), [membership(), entry(last + 1, 1, 24)]).unwrap());
        disk.cut_power();
        let right: Vec<_> =
            (covered.index.to_wire() + 1..=last + 1).map(|index| (index, 1)).collect();
        assert_eq!(replayed(&disk), right, "{changes}, {seed}");
    }
    assert!(ended && torn > 10, "{torn} torn");
}

#[test]
fn hc15b_a_bit_that_flips_is_damage_at_its_sector_and_in_the_last_write_a_tear() {
    let (disk, mut running) = bootstrapped();
    assert!(write(&mut running, [entry(1, 1, 5_000)]).unwrap());
    running.writer.seal();
    assert!(write(&mut running, []).unwrap());
    // Each place of a sector, and each sector.
    for at in (0..6 * BLOCK).step_by(7) {
        let (file, offset) = (Name::Log((at / FILE) as u64), at % FILE);
        let flip = || disk.spoil(file, |bytes| bytes[offset] ^= 1 << (at % 8));
        flip();
        if at < 5 * BLOCK {
            let said = damage(&disk);
            assert_eq!((said.file, said.offset), (file, (offset - offset % 512) as u64));
        } else {
            assert_eq!((survey(&disk).unwrap().torn, replayed(&disk)), (BLOCK, vec![(1, 1)]));
        }
        flip();
    }
    for at in 0..identity().to_text().len() {
        let spoilt = disk.copy();
        spoilt.spoil(Name::Identity, |bytes| bytes[at] ^= 1 << (at % 8));
        assert_eq!(damage(&spoilt).file, Name::Identity);
    }
}

#[test]
fn hc15b_a_file_that_is_missing_or_cut_short_is_damage() {
    let disk = SimulatedDisk::new(1);
    run_workload(&disk, &mut 0).unwrap();
    let found = survey(&disk).unwrap();
    let needed = |name: &Name| !matches!(name, Name::Log(_)) || *name <= found.end().file;
    for name in found.files.iter().map(|file| file.0).filter(needed) {
        let mut without = disk.copy();
        without.remove(name).unwrap();
        assert!(damage(&without).what.contains("missing"), "{name}");
    }
    disk.spoil(found.end().file, |bytes| bytes.truncate(BLOCK));
    assert_eq!(damage(&disk).what, "the file has 4096 bytes instead of 16384");
}

#[test]
fn entries_that_were_cut_off_are_not_executed() {
    let (disk, mut running) = bootstrapped();
    let written = [(1, 1), (2, 1), (3, 1), (4, 1), (4, 2), (2, 3), (3, 3), (4, 3), (4, 4)];
    assert!(write(&mut running, written.map(|(index, term)| entry(index, term, 9))).unwrap());
    assert_eq!(replayed(&disk), [(1, 1), (2, 3), (3, 3), (4, 4)]);
    save(&mut running, point(2, 3)).unwrap();
    assert_eq!(replayed(&disk), [(3, 3), (4, 4)]);
    save(&mut running, point(3, 5)).unwrap();
    assert_eq!(replayed(&disk), [], "of another history than the snapshot");
    assert!(write(&mut start(&disk).unwrap(), [entry(4, 5, 9)]).unwrap());
    assert_eq!(replayed(&disk), [(4, 5)]);
}

#[test]
fn w2_a_cluster_bootstrapped_from_a_snapshot_is_never_found_without_it() {
    let disk = SimulatedDisk::new(1);
    let (mut running, Point { index, term }) = (start(&disk).unwrap(), point(50, 2));
    assert!(
        !write(&mut running, [membership(), Record::Behind { index, term }, entry(51, 3, 9)])
            .unwrap()
    );
    assert!(running.ledger.wants_snapshot());
    save(&mut running, point(50, 2)).unwrap();
    let found = survey(&disk).unwrap();
    assert_eq!((found.membership, found.snapshot), (None, None));
    assert!(write(&mut running, []).unwrap());
    assert_eq!(replayed(&disk), [(51, 3)]);
}

#[test]
fn hc15d_the_directory_stays_within_its_limit_and_a_full_disk_recovers() {
    let ((disk, mut running), mut last) = (bootstrapped(), 0);
    let mut step = || {
        last += 1;
        assert!(write(&mut running, [entry(last, 1, 24)]).unwrap());
        while running.keeper.step().unwrap() {}
        if running.ledger.wants_snapshot() {
            save(&mut running, point(last, 1)).unwrap();
        }
        assert!(running.ledger.usage().log <= 2 * SNAPSHOT_AFTER);
        running.ledger.room()
    };
    assert!((0..500).all(|_| step() == Room::Writes));
    disk.set_full(true);
    let rooms = core::iter::repeat_with(&mut step).take_while(|&room| room < Room::Elections);
    assert_eq!(rooms.filter(|&room| room == Room::Reads).count(), 2 * FILE / BLOCK);
    disk.set_full(false);
    assert_eq!(step(), Room::Writes);
}

#[test]
fn l7_the_log_grows_again_without_a_snapshot_once_the_failed_one_is_forgotten() {
    let ((disk, mut running), mut last) = (bootstrapped(), 0);
    let mut append = |running: &mut Running<_>| {
        last += 1;
        assert!(write(running, [entry(last, 1, 24)]).unwrap());
        while running.keeper.step().unwrap() {}
        running.ledger.room()
    };
    append(&mut running);
    disk.set_full(true);
    assert_eq!(save(&mut running, point(1, 1)).unwrap(), Saved::NoRoom);
    disk.set_full(false);
    assert!((0..500).any(|_| append(&mut running) == Room::Elections));
    running.ledger.forget_failed_snapshot();
    assert!((0..500).all(|_| append(&mut running) == Room::Writes));
}

#[test]
#[should_panic(expected = "not tried again")]
fn hc15c_a_sync_that_failed_is_the_last() {
    let (disk, mut running) = bootstrapped();
    disk.fail_sync(true);
    let said = write(&mut running, [entry(1, 1, 24)]).unwrap_err().to_string();
    assert!(said.starts_with("cannot sync 000000000000.log"), "{said}");
    let _ = running.writer.flush();
}

#[test]
fn real_files_have_the_same_bytes_past_the_page_cache_and_through_it() {
    let bytes = |name, files: &mut dyn FnMut(Name, &mut [u8]) -> usize| {
        let mut bytes = vec![0; 2 * FILE];
        let len = files(name, &mut bytes);
        (len, bytes)
    };
    let mut simulated = SimulatedDisk::new(1);
    run_workload(&simulated, &mut 0).unwrap();
    let temporary = tempfile::tempdir().unwrap();
    let above = temporary.path().join("above");
    for mode in ["direct", "cached"] {
        let mut directory = Folder::take(&above.join(mode)).unwrap();
        assert_matches!(Folder::take(&above.join(mode)), Err(StorageError::Taken));
        std::fs::create_dir(above.join(mode).join("lost+found")).unwrap();
        if mode == "cached" {
            directory.use_page_cache();
        }
        run_workload(&directory, &mut 0).unwrap();
        assert_eq!(directory.list().unwrap(), simulated.list().unwrap());
        for (name, _) in directory.list().unwrap() {
            let real = bytes(name, &mut |name, bytes| directory.read(name, 0, bytes).unwrap());
            assert!(
                real == bytes(name, &mut |name, bytes| simulated.read(name, 0, bytes).unwrap()),
                "{name}"
            );
        }
    }
}

#[test]
fn l4_a_rejected_snapshot_replaces_nothing_and_blocks_no_write() {
    let (disk, mut running) = bootstrapped();
    assert!(write(&mut running, [entry(1, 1, 24), entry(2, 1, 24)]).unwrap());
    save(&mut running, point(1, 1)).unwrap();
    let mut saver = Saver { files: disk.clone(), ledger: running.ledger.clone() };
    let reject = |file: &mut dyn r2p2::service::Snapshot| {
        assert_eq!(file.read(&mut [0; 100]), 30);
        // These exceed the log's size limit.
        (3..50).for_each(|index| assert!(write(&mut running, [entry(index, 1, FILE)]).unwrap()));
        false
    };
    let bytes = &mut SnapshotBytes::new(vec![9; 30]);
    assert_eq!(saver.save_checked(point(2, 1), bytes, || true, reject).unwrap(), None);
    while running.keeper.step().unwrap() {}
    assert_eq!(replayed(&disk), Vec::from_iter((2..50).map(|index| (index, 1))));
}

#[test]
fn l5_a_snapshot_is_postponed_within_limits_and_blocks_no_write_sooner() {
    // Returns the entries until a snapshot begins, and the further ones that the log takes while it is written.
    let entries = |free: u64, is_early: bool| {
        let (_disk, mut running) = bootstrapped();
        let ledger = running.ledger.clone();
        let mut writes =
            (1..).map(|index| write(&mut running, [entry(index, 1, FILE / 2)]).unwrap());
        let before = writes.position(|_| ledger.wants_snapshot_now(free, || is_early)).unwrap() + 1;
        ledger.accounts().saving = true;
        (before, writes.position(|is_written| !is_written).unwrap())
    };
    let (due, headroom) = entries(u64::MAX, false);
    assert_eq!(entries(FILE as u64, true), (due, headroom), "the disk has no space for more");
    let (postponed, left) = entries(u64::MAX, true);
    assert!((3 * due..=5 * due).contains(&postponed), "{postponed} for {due}");
    assert!(left.abs_diff(headroom) <= 2, "{left} of {headroom}");
}

#[test]
fn l6_padding_postpones_a_large_snapshot_on_a_disk_with_space() {
    // Returns the log's size when the next snapshot is due, in multiples of `SNAPSHOT_AFTER`.
    let due_at = |snapshot_len: u64, body_len: usize, free: u64| {
        let (_disk, mut running) = bootstrapped();
        assert!(write(&mut running, [entry(1, 1, 24)]).unwrap());
        let bytes = &mut SnapshotBytes::new(vec![9; usize::try_from(snapshot_len).unwrap()]);
        running.saver.save(point(1, 1), bytes, || true).unwrap();
        for index in 2.. {
            assert!(write(&mut running, [entry(index, 1, body_len)]).unwrap());
            if running.ledger.wants_snapshot_now(free, || false) {
                break;
            }
        }
        running.ledger.accounts().position / SNAPSHOT_AFTER
    };
    assert_eq!(due_at(SNAPSHOT_AFTER, 24, u64::MAX), 16);
    assert_eq!(due_at(SNAPSHOT_AFTER / 4, 24, u64::MAX), 4);
    assert_eq!(due_at(4 * SNAPSHOT_AFTER, 24, u64::MAX), 16, "a restart reads the padding");
    assert_eq!(due_at(100, 24, u64::MAX), 1, "a small snapshot costs less than the space");
    assert_eq!(due_at(SNAPSHOT_AFTER, 3_700, u64::MAX), 1, "records count in full");
    assert_eq!(due_at(SNAPSHOT_AFTER, 24, 4 * SNAPSHOT_AFTER), 1, "the disk has little space");
}
