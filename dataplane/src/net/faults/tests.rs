use super::*;

const NOW: Instant = Instant::from_secs(5);
const MS: Instant = Instant::from_millis(1);

fn faults() -> Faults<u32> {
    Faults::new(3, 4, 1)
}

#[test]
fn without_rules_all_arrive_at_once() {
    let mut faults = faults();
    for frame in 0..100 {
        assert_eq!(faults.pass(0, 1, frame % 2 == 0, NOW, frame), Some(frame));
    }
    assert_eq!(faults.counts().read(0, 1), WayCounts { passed: 100, ..WayCounts::default() });
    assert_eq!(faults.counts().read(1, 0), WayCounts::default());
}

#[test]
fn f1_a_cut_is_one_way_and_counted_there() {
    let mut faults = faults();
    faults.set(0, 1, Rule { cut: Cut::All, ..Rule::default() });
    assert_eq!(faults.pass(0, 1, false, NOW, 1), None);
    assert_eq!(faults.pass(0, 1, true, NOW, 2), None);
    assert_eq!(faults.pass(1, 0, false, NOW, 3), Some(3));
    assert_eq!(faults.pass(0, 2, false, NOW, 4), Some(4));
    assert_eq!(faults.counts().read(0, 1), WayCounts { cut: 2, ..WayCounts::default() });
    assert_eq!(faults.counts().read(1, 0).passed, 1);
    faults.set(0, 1, Rule::default());
    assert_eq!(faults.pass(0, 1, false, NOW, 5), Some(5));
}

#[test]
fn a_cut_for_groups_lets_others_pass() {
    let mut faults = faults();
    faults.set(2, 1, Rule { cut: Cut::Groups, ..Rule::default() });
    assert_eq!(faults.pass(2, 1, true, NOW, 1), None);
    assert_eq!(faults.pass(2, 0, true, NOW, 1), Some(1));
    assert_eq!(faults.pass(2, 1, false, NOW, 1), Some(1));
}

#[test]
fn f3_loss_is_as_much_as_was_asked_for_and_the_seeds_own() {
    let lost = |seed, loss| {
        let mut faults = Faults::new(2, 0, seed);
        faults.set(0, 1, Rule { loss, ..Rule::default() });
        let arrived: Vec<u32> =
            (0..10_000).filter_map(|frame| faults.pass(0, 1, false, NOW, frame)).collect();
        let counts = faults.counts().read(0, 1);
        assert_eq!((counts.passed, counts.passed + counts.lost), (arrived.len() as u64, 10_000));
        (counts.lost, arrived)
    };
    assert!((2_800..3_200).contains(&lost(1, 300).0), "{}", lost(1, 300).0);
    assert_eq!(lost(1, 300), lost(1, 300));
    assert_ne!(lost(1, 300).1, lost(2, 300).1);
    assert_eq!((lost(3, 0).0, lost(3, 1_000).0), (0, 10_000));
}

#[test]
fn f2_late_frames_come_when_they_are_due_and_in_order() {
    let mut faults = faults();
    faults.set(0, 1, Rule { delay: 2 * MS, ..Rule::default() });
    faults.set(0, 2, Rule { delay: MS, ..Rule::default() });
    assert_eq!(faults.pass(0, 1, false, NOW, 1), None);
    assert_eq!(faults.pass(0, 1, false, NOW, 2), None);
    assert_eq!(faults.pass(0, 2, false, NOW, 3), None);
    assert_eq!(faults.due(NOW + MS / 2), None);
    assert_eq!(faults.due(NOW + MS), Some((2, 3)));
    assert!(faults.is_waiting());
    // Removing a rule does not affect frames that are already delayed.
    faults.set(0, 1, Rule::default());
    assert_eq!(faults.due(NOW + MS), None);
    assert_eq!(faults.due(NOW + 3 * MS), Some((1, 1)));
    assert_eq!(faults.due(NOW + 3 * MS), Some((1, 2)));
    assert_eq!((faults.due(NOW + 3 * MS), faults.is_waiting()), (None, false));
    assert_eq!(faults.counts().read(0, 1).delayed, 2);
}

#[test]
fn f2_there_is_room_for_so_many() {
    let mut faults = faults();
    faults.set(0, 1, Rule { delay: MS, ..Rule::default() });
    (0..6).for_each(|frame| assert_eq!(faults.pass(0, 1, false, NOW, frame), None));
    let counts = faults.counts().read(0, 1);
    assert_eq!((counts.delayed, counts.crowded), (4, 2));
    let came = core::iter::from_fn(|| faults.due(NOW + MS)).count();
    assert_eq!(came, 4);
}

#[test]
fn jitter_makes_frames_overtake_one_another() {
    let mut faults = Faults::new(2, 64, 9);
    faults.set(0, 1, Rule { delay: MS, jitter: 4 * MS, ..Rule::default() });
    (0..64_u32).for_each(|frame| assert_eq!(faults.pass(0, 1, false, NOW, frame), None));
    assert_eq!(faults.due(NOW + MS / 2), None);
    let came: Vec<u32> =
        core::iter::from_fn(|| faults.due(NOW + 5 * MS)).map(|(_, frame)| frame).collect();
    assert_eq!(came.len(), 64);
    assert!(!came.is_sorted());
}
