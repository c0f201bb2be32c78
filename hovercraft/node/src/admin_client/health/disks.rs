//! Disks that are slow, filling or full; and what a folder changes about the remedies for a node without one.

use hovercraft::disk::Room;

use super::{Finding, Verdict};
use crate::admin_client::size;
use crate::disk::DiskReport;

/// A disk is filling when it has less left than so many times what the next snapshot and its log take.
const FILLING: u64 = 3;

pub(super) fn report(member: &Verdict) -> Option<&DiskReport> {
    member.noticed.as_ref()?.disk.as_ref()
}

/// Whether the members remember through a restart.
pub(super) fn are_used(members: &[Verdict]) -> bool {
    members.iter().any(|member| report(member).is_some())
}

/// They are the cluster's findings: such a member still serves, and counts for a majority.
pub(super) fn findings(members: &[Verdict]) -> impl Iterator<Item = Finding> {
    members.iter().filter_map(|member| Some(of(member.id, report(member)?))).flatten()
}

fn of(id: u8, disk: &DiskReport) -> impl Iterator<Item = Finding> {
    let free = disk.free_bytes.filter(|free| free / FILLING < disk.wanted_bytes);
    let room = match Room::from_wire(disk.full) {
        Room::Writes => free.map(|free| {
            format!("is filling: {} are free, and the next snapshot with its log takes {}", size(free), size(disk.wanted_bytes))
        }),
        Room::Reads => Some("is full: writes are refused unless a majority has room; reads go on in the room set aside".to_owned()),
        Room::Elections => Some("is full, and the room set aside is used up: reads, too, are refused unless a majority has room".to_owned()),
    };
    let slow =
        disk.slow_ms.map(|ms| format!("is slow: syncs took up to {ms} ms in the last minute"));
    let all = [
        (
            "disk-room",
            room,
            "enlarge that file system or remove other files, but nothing from the folder; the node goes on by itself. If neither is \
             possible, restore a backup into empty directories and then delete data (docs/operations/recovery.md)",
        ),
        (
            "disk-speed",
            slow,
            "see who else writes there (`iostat -x`), and `dmesg`; give the folder a disk of its own",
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
                "the disk of node 2 (/d) is filling: 2.0 GiB are free, and the next snapshot with its log takes 1.0 GiB",
                "the disk of node 2 (/d) is slow: syncs took up to 80 ms in the last minute"
            ]
        );
    }
}
