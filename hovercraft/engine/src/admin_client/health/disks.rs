//! Findings about disks that are slow, filling or full.

use hovercraft::disk::Room;

use super::{Finding, Verdict};
use crate::admin_client::responses::DiskReport;
use crate::admin_client::size;

/// A disk is filling when its free space is below this multiple of what the next snapshot and its log need.
const FILLING: u64 = 3;

pub(super) fn report(member: &Verdict) -> Option<&DiskReport> {
    member.noticed.as_ref()?.disk.as_ref()
}

/// Whether the members keep their state across a restart.
pub(super) fn are_used(members: &[Verdict]) -> bool {
    members.iter().any(|member| report(member).is_some())
}

/// These are findings of the cluster, because such a member still serves and counts towards a majority.
pub(super) fn findings(members: &[Verdict]) -> impl Iterator<Item = Finding> {
    members.iter().filter_map(|member| Some(of(member.id, report(member)?))).flatten()
}

fn of(id: u8, disk: &DiskReport) -> impl Iterator<Item = Finding> {
    let free = disk.free_bytes.filter(|free| free / FILLING < disk.wanted_bytes);
    let room = match Room::from_wire(disk.full) {
        Room::Writes => free.map(|free| {
            format!(
                "is filling: {} are free, and the next snapshot with its log needs {}",
                size(free),
                size(disk.wanted_bytes)
            )
        }),
        Room::Reads => Some(
            "is full: writes are refused unless a majority has free space, and reads go on in the \
            reserved space"
                .to_owned(),
        ),
        Room::Elections => Some(
            "is full, and the reserved space is used up: reads are refused too, unless a \
            majority has free space"
                .to_owned(),
        ),
    };
    let slow =
        disk.slow_ms.map(|ms| format!("is slow: syncs took up to {ms} ms in the last minute"));
    let all = [
        (
            "disk-room",
            room,
            "Remove other files or enlarge that file system. Delete nothing from the data directory. The node \
             resumes automatically. If neither is possible, restore a backup into empty directories and then delete \
             data (docs/operations/recovery.md)",
        ),
        (
            "disk-speed",
            slow,
            "Check `iostat -x` for other writers, and `dmesg` for errors. Give the data directory a disk of its own",
        ),
    ];
    all.into_iter().filter_map(move |(check, trouble, remedy)| {
        let trouble = format!("the disk of node {id} ({}) {}", disk.folder, trouble?);
        Some(Finding { check: check.to_owned(), trouble, remedy: remedy.to_owned() })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_named_before_it_is_full() {
        let well = DiskReport {
            snapshot_index: 0,
            folder: "/d".into(),
            free_bytes: Some(3 << 30),
            wanted_bytes: 1 << 30,
            ..DiskReport::default()
        };
        let said = |disk: &DiskReport| of(2, disk).map(|found| found.trouble).collect::<Vec<_>>();
        assert!(said(&well).is_empty());
        assert_eq!(
            said(&DiskReport { free_bytes: Some(2 << 30), slow_ms: Some(80), ..well }),
            [
                "the disk of node 2 (/d) is filling: 2.0 GiB are free, and the next snapshot with its log needs 1.0 GiB",
                "the disk of node 2 (/d) is slow: syncs took up to 80 ms in the last minute"
            ]
        );
    }
}
