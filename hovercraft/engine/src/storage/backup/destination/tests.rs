use std::os::unix::fs::symlink;

use hovercraft::wire;

use super::*;
use crate::testing::{Scratch, snapshot_head as head};

/// The start of a file, as specified in `hovercraft::snapshot`.
fn bytes(head: &SnapshotHead) -> Vec<u8> {
    let SnapshotHead { cluster_id, point, panicked, .. } = head;
    let index = point.index.to_wire();
    let mut bytes = if panicked.is_some() { b"HCSNAP02".to_vec() } else { b"HCSNAP01".to_vec() };
    bytes.extend(panicked.iter().flat_map(|index| index.to_wire().to_be_bytes()));
    let mut rest: Vec<u8> =
        [*cluster_id, 1, index, 1, 0].iter().flat_map(|word| word.to_be_bytes()).collect();
    wire::configuration::encode(&point.configuration, &mut rest).unwrap();
    bytes.extend(u32::try_from(rest.len()).unwrap().to_be_bytes());
    bytes.extend(rest);
    bytes
}

/// Saves this snapshot. Returns the name of the kept file.
fn save(file: &Path, head: &SnapshotHead) -> Option<String> {
    let mut place = Destination::hold(file).unwrap();
    place.begin().unwrap().write_all(&bytes(head)).unwrap();
    let kept = place.keep(head).unwrap()?;
    Some(kept.file.file_name().unwrap().to_str().unwrap().to_owned())
}

fn refused(file: &Path) -> String {
    let (code, why) = Destination::hold(file).unwrap_err();
    assert_eq!(code, WRONG, "{why}");
    why
}

#[test]
fn k2_what_the_new_one_does_not_go_on_from_is_kept_under_a_name_of_its_own() {
    let scratch = Scratch::new();
    let file = scratch.path().join("hourly");
    let read = |name: &str| fs::read(scratch.path().join(name)).unwrap();
    assert_eq!(save(&file, &head(1, 5, false)), None);
    assert_eq!(save(&file, &head(1, 5, false)), None);
    assert_eq!(save(&file, &head(1, 9, false)), None);
    let of_one = "hourly.cluster-0000000000000001-index-9";
    assert_eq!(save(&file, &head(2, 70, false)).as_deref(), Some(of_one));
    assert_eq!(read(of_one), bytes(&head(1, 9, false)));
    assert_eq!(read("hourly"), bytes(&head(2, 70, false)));
    // An older state, and a state after a panic.
    let newer = "hourly.cluster-0000000000000002-index-70";
    assert_eq!(save(&file, &head(2, 60, false)).as_deref(), Some(newer));
    let before = "hourly.cluster-0000000000000002-index-60";
    assert_eq!(save(&file, &head(2, 61, true)).as_deref(), Some(before));
    assert_eq!(save(&file, &head(2, 61, true)), None);
    // A kept file is never replaced.
    fs::copy(scratch.path().join(of_one), &file).unwrap();
    assert_eq!(save(&file, &head(2, 80, false)), Some(format!("{of_one}-2")));
    // Corrupt, or written by a later release.
    for front in [&b"HCSNAP01"[..], b"HCSNAP77 and more"] {
        fs::write(&file, front).unwrap();
        let kept = save(&file, &head(2, 90, false)).unwrap();
        assert!(kept.starts_with("hourly.unreadable"), "{kept}");
        assert_eq!(read(&kept), front);
    }
}

#[test]
fn k3_somebody_elses_file_stays() {
    let scratch = Scratch::new();
    let notes = scratch.file("notes", "buy milk");
    assert!(refused(&notes).contains("not a snapshot"));
    assert_eq!(fs::read(&notes).unwrap(), b"buy milk");
    assert!(refused(scratch.path()).contains("not a file name"));
    assert!(refused(Path::new("/dev/null")).contains("not a regular file"));
    let empty = scratch.file("from-mktemp", "");
    assert_eq!(save(&empty, &head(1, 1, false)), None);
}

#[test]
fn a_link_stays_a_link() {
    let scratch = Scratch::new();
    let folder = scratch.path().join("disk");
    fs::create_dir(&folder).unwrap();
    let link = scratch.path().join("hourly");
    symlink("disk/hourly", &link).unwrap();
    assert!(refused(&link).contains("is a disk not mounted?"));
    fs::write(folder.join("hourly"), bytes(&head(1, 1, false))).unwrap();
    assert!(save(&link, &head(2, 1, false)).is_some());
    assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
    assert_eq!(fs::read(folder.join("hourly")).unwrap(), bytes(&head(2, 1, false)));
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 2, "what was kept is there, too");
}

#[test]
fn k4_one_save_at_a_time_and_halves_are_used_again() {
    let scratch = Scratch::new();
    let file = scratch.path().join("hourly");
    let part = scratch.file(
        "hourly.part-of-save",
        "half a snapshot, longer than the whole one will be".repeat(99).as_str(),
    );
    let first = Destination::hold(&file).unwrap();
    let (code, why) = Destination::hold(&file).unwrap_err();
    assert!(code == REFUSED && why.contains("another save"), "{why}");
    drop(first);
    assert!(!part.exists() && !file.exists());
    fs::write(&part, "left").unwrap();
    assert_eq!(save(&file, &head(1, 1, false)), None);
    assert_eq!(fs::read(&file).unwrap(), bytes(&head(1, 1, false)));
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, OWN);
    assert!(!part.exists());
}
