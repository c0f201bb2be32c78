use core::assert_matches;
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, Ordering};

use r2p2::service::SnapshotBytes;

use super::*;

const AMPLE: Memory = Memory { used: 1 << 30, available: 2 << 30 };

fn trials(policy: TrialRestores) -> Trials {
    let trials = Trials { memory: || Some(AMPLE), ..Trials::new(&Arc::default(), policy) };
    trials.execution.trials.set_factory(Arc::new(|| Box::new(kv::Kv::default())));
    trials
}

/// These bytes fail every trial that runs.
fn accepts_garbage(trials: &Trials) -> bool {
    trials.accepts(&mut SnapshotBytes::new(vec![0; 1 << 20]), &mut || true)
}

#[test]
fn t2_t4_without_memory_a_checkpoint_is_accepted_unless_one_has_failed() {
    let ample = trials(TrialRestores::Always);
    let short = Trials { memory: || Some(Memory { available: 1 << 29, ..AMPLE }), ..ample.clone() };
    assert!(accepts_garbage(&short));
    assert_eq!(
        short.execution.trials.obstacle().unwrap(),
        "a trial needs 1.0 GiB of available memory, and the node has 512.0 MiB"
    );
    assert!(!accepts_garbage(&ample));
    assert!(!accepts_garbage(&short));
}

#[test]
fn t2_a_trial_ends_when_memory_runs_out() {
    static HAS_BEGUN: AtomicBool = AtomicBool::new(false);
    let memory = || {
        Some(if HAS_BEGUN.swap(true, Ordering::Relaxed) {
            Memory { available: 9, ..AMPLE }
        } else {
            AMPLE
        })
    };
    let trials = Trials { memory, ..trials(TrialRestores::Always) };
    assert!(accepts_garbage(&trials));
    assert!(trials.execution.trials.obstacle().unwrap().ends_with("has 9 bytes"));
}

#[test]
fn t1_t3_a_hanging_trial_fails_and_no_second_one_starts() {
    let trials = Trials { hang_after: POLL, ..trials(TrialRestores::Always) };
    static END: Barrier = Barrier::new(2);
    trials.execution.trials.set_factory(Arc::new(|| {
        END.wait();
        Box::new(kv::Kv::default())
    }));
    let run = || trials.begin().finish(&mut || true);
    assert_matches!(run(), Err(NotPassed::Failed(why)) if why.contains("no progress"));
    assert_matches!(run(), Err(NotPassed::Interrupted(_)));
    assert!(trials.execution.trials.obstacle().unwrap().contains("another trial"));
    END.wait();
}

#[test]
fn a_service_without_a_second_instance_has_no_fault() {
    for (policy, has_note) in [(TrialRestores::Always, true), (TrialRestores::Never, false)] {
        let trials = trials(policy);
        trials.execution.trials.set_factory(Arc::new(|| std::panic::resume_unwind(Box::new(()))));
        assert!(accepts_garbage(&trials));
        assert_eq!(trials.execution.trials.lock().skipped, 1);
        assert_eq!(trials.execution.trials.obstacle().is_some(), has_note);
    }
}

#[test]
fn t4_sampling_ends_with_a_failure() {
    let trials = trials(TrialRestores::Sampled);
    trials.execution.trials.lock().next_sample = Some(Instant::now() + Duration::from_secs(3_600));
    assert!(accepts_garbage(&trials));
    trials.execution.snapshots.not_restored("a backup");
    assert!(!accepts_garbage(&trials));
}

#[test]
fn t2_an_isolated_instance_leaves_space_to_the_live_one() {
    // This file system has no free space.
    let full = spare::check_space("/proc".as_ref(), RESERVE);
    assert_matches!(full, Err(NotPassed::Skipped(why)) if why.contains("64.0 MiB free in /proc"));
    assert_eq!(spare::check_space(&std::env::temp_dir(), 1), Ok(()));
}

#[test]
fn t2_an_isolated_instance_never_sees_the_end_of_an_abandoned_snapshot() {
    for may_end in [false, true] {
        let mut blocks = Blocks::new(channel::bounded(1).1, Arc::new(may_end.into()));
        assert_eq!(read(&mut blocks, &mut [0]).is_ok(), may_end);
    }
}
