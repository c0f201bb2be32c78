//! Tests with several writes in flight.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::*;

const LOG: Name = Name::Log(0);

/// A directory whose first file has room for many writes. Its first three blocks are written.
fn with_long_files<F: Files>(files: &F) -> Running<F> {
    let identity = Identity { file_bytes: 8 * FILE as u64, ..identity() };
    let mut running = open(files.clone(), &identity).unwrap().start(SNAPSHOT_AFTER).unwrap();
    assert!(write(&mut running, [membership()]).unwrap());
    running
}

/// Starts the write of one entry. Its index is also its sequence number.
fn start_entry<F: Files>(running: &mut Running<F>, index: u64, len: usize) -> Option<LogWrite> {
    running.writer.push(&Write { seq: Seq::from_wire(index), what: entry(index, 1, len) });
    running.writer.start_write()
}

/// Performs a write. Returns the sequence numbers that become durable.
fn finish<F: Files>(running: &mut Running<F>, files: &F, write: LogWrite) -> Vec<u64> {
    running.writer.finish_write(write.perform(&mut files.clone())).unwrap();
    core::iter::from_fn(|| running.writer.poll_durable()).map(|it| it.seq.to_wire()).collect()
}

fn entries(last: u64) -> Vec<(u64, u8)> {
    (1..=last).map(|index| (index, 1)).collect()
}

#[test]
fn w5_batches_become_durable_in_order() {
    let disk = SimulatedDisk::new(1);
    let mut running = with_long_files(&disk);
    let [first, second, third] = [1, 2, 3].map(|it| start_entry(&mut running, it, 24).unwrap());
    assert_eq!(finish(&mut running, &disk, third), [0; 0]);
    assert_eq!(finish(&mut running, &disk, first), [1]);
    assert_eq!(finish(&mut running, &disk, second), [2, 3]);
    assert_eq!(replayed(&disk), entries(3));
}

#[test]
fn hc15_a_power_cut_with_several_torn_writes_loses_nothing_and_revives_nothing() {
    let mut several = 0;
    for seed in 0..400 {
        let disk = SimulatedDisk::new(seed);
        let mut running = with_long_files(&disk);
        let first = start_entry(&mut running, 1, 24).unwrap();
        let second = start_entry(&mut running, 2, 5_000).unwrap();
        assert_eq!(finish(&mut running, &disk, first), [1]);
        let later = [(3, 24), (4, 9_000), (5, 24)].map(|it| start_entry(&mut running, it.0, it.1));
        for write in later.into_iter().flatten().chain([second]) {
            disk.end_after(Some(1));
            assert!(!write.perform(&mut disk.clone()).is_synced());
        }
        disk.cut_power();
        several += usize::from(survey(&disk).unwrap().torn > 3 * BLOCK);
        let found = replayed(&disk);
        assert!(!found.is_empty() && entries(5).starts_with(&found), "{seed}: {found:?}");

        // The power fails again during the start, which erases the torn writes.
        disk.end_after(Some(seed % 10));
        let _ = start(&disk);
        disk.cut_power();
        assert_eq!(replayed(&disk), found, "{seed}");

        // No dropped write may follow a new one that ends where it began.
        let (mut running, mut expected) = (start(&disk).unwrap(), found);
        for index in (expected.len() as u64 + 1..).take(3) {
            assert!(write(&mut running, [entry(index, 2, 24)]).unwrap());
            expected.push((index, 2));
            assert_eq!(replayed(&disk), expected, "{seed}");
        }
    }
    assert!(several > 100, "{several} power cuts tore several writes");
}

#[test]
fn hc15b_a_later_write_shows_which_writes_were_synced() {
    let disk = SimulatedDisk::new(1);
    let mut running = with_long_files(&disk);
    let [first, second] = [1, 2].map(|index| start_entry(&mut running, index, 24).unwrap());
    finish(&mut running, &disk, first);
    let third = start_entry(&mut running, 3, 24).unwrap();
    finish(&mut running, &disk, second);
    finish(&mut running, &disk, third);
    let flipped = |block: usize| {
        let copy = disk.copy();
        copy.spoil(LOG, |bytes| bytes[block * BLOCK] ^= 1);
        copy
    };
    assert_eq!(damage(&flipped(3)).offset, 3 * BLOCK as u64);
    assert_eq!(survey(&flipped(4)).unwrap().torn, 2 * BLOCK);
    running.writer.seal();
    assert!(write(&mut running, []).unwrap());
    assert_eq!(damage(&flipped(4)).offset, 4 * BLOCK as u64);
}

#[test]
fn the_count_of_unsynced_bytes_ends_the_padding_of_each_sector() {
    let disk = SimulatedDisk::new(1);
    let mut running = with_long_files(&disk);
    let _in_flight = start_entry(&mut running, 1, 5_000).unwrap();
    let write = start_entry(&mut running, 2, 500).unwrap();
    let counts: Vec<&[u8]> = write.sectors.chunks(512).map(|sector| &sector[492..496]).collect();
    assert_eq!(counts[0], [1; 4], "the entry's body");
    assert_eq!(counts[1..], [[0, 0, 0x20, 0]; 7]);
}

#[test]
fn a_write_without_padding_or_in_the_next_file_waits_for_the_earlier_ones() {
    const RECORD: usize = 77;
    for (first_len, second_len) in [(24, 8 * 496 - RECORD - 3), (29 * 8 * 496 - RECORD - 9, 24)] {
        let disk = SimulatedDisk::new(1);
        let mut running = with_long_files(&disk);
        let first = start_entry(&mut running, 1, first_len).unwrap();
        assert!(start_entry(&mut running, 2, second_len).is_none());
        assert!(running.writer.takes_more());
        assert_eq!(finish(&mut running, &disk, first), [1]);
        let second = running.writer.start_write().unwrap();
        assert_eq!(finish(&mut running, &disk, second), [2]);
    }
}

#[test]
fn w1_nothing_becomes_durable_after_a_failed_sync() {
    let disk = SimulatedDisk::new(1);
    let mut running = with_long_files(&disk);
    let [first, second] = [1, 2].map(|index| start_entry(&mut running, index, 24).unwrap());
    disk.fail_sync(true);
    assert!(running.writer.finish_write(second.perform(&mut disk.clone())).is_err());
    assert_eq!(finish(&mut running, &disk, first), [0; 0]);
    assert!(start_entry(&mut running, 3, 24).is_none());
}

/// A copy-on-write file system, which needs free space to overwrite a block.
#[derive(Clone, Debug)]
struct CopyOnWrite {
    disk: SimulatedDisk,
    is_full: Arc<AtomicBool>,
}

impl Files for CopyOnWrite {
    fn write(&mut self, name: Name, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
        if self.is_full.load(Ordering::Relaxed) {
            return Err(StorageError::io("write", Some(name))(
                std::io::ErrorKind::StorageFull.into(),
            ));
        }
        self.disk.write(name, offset, bytes)
    }

    fn list(&mut self) -> Result<Vec<(Name, u64)>, StorageError> {
        self.disk.list()
    }

    fn read(&mut self, name: Name, offset: u64, buffer: &mut [u8]) -> Result<usize, StorageError> {
        self.disk.read(name, offset, buffer)
    }

    fn create(&mut self, name: Name) -> Result<(), StorageError> {
        self.disk.create(name)
    }

    fn sync(&mut self, name: Name) -> Result<(), StorageError> {
        self.disk.sync(name)
    }

    fn rename(&mut self, from: Name, to: Name) -> Result<(), StorageError> {
        self.disk.rename(from, to)
    }

    fn remove(&mut self, name: Name) -> Result<(), StorageError> {
        self.disk.remove(name)
    }

    fn sync_folder(&mut self) -> Result<(), StorageError> {
        self.disk.sync_folder()
    }
}

#[test]
fn a_write_that_finds_the_disk_full_is_repeated_before_later_ones_count() {
    let files = CopyOnWrite { disk: SimulatedDisk::new(1), is_full: Arc::default() };
    let mut running = with_long_files(&files);
    let [first, second] = [1, 2].map(|index| start_entry(&mut running, index, 24).unwrap());
    files.is_full.store(true, Ordering::Relaxed);
    assert_eq!(finish(&mut running, &files, first), [0; 0]);
    files.is_full.store(false, Ordering::Relaxed);
    let again = running.writer.start_write().unwrap();
    assert_eq!(finish(&mut running, &files, second), [0; 0]);
    assert!(running.writer.has_batch() && !running.writer.takes_more());
    assert_eq!(running.ledger.room(), Room::Elections);
    assert_eq!(finish(&mut running, &files, again), [1, 2]);
    assert_eq!((running.ledger.room(), replayed(&files)), (Room::Writes, entries(2)));
}
