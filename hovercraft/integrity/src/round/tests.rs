use super::*;

/// Samples a log until the round asks. Each query takes `delay_ms`. Returns how many entries the index is ahead.
fn sample(round: &mut Round, delay_ms: u64, commit_at_ms: fn(u64) -> u64) -> u64 {
    let (mut step, mut time, mut commit) = (Round::FIRST_STEP, Duration::ZERO, 0);
    while let Step::Sample { after } = step {
        time += after + Duration::from_millis(delay_ms);
        commit = commit_at_ms(time.as_millis().try_into().unwrap());
        step = round.on_commit(time, commit);
    }
    let Step::Ask { index } = step else { panic!("{step:?}") };
    index - commit
}

fn ahead(times_late: u32, delay_ms: u64, commit_at_ms: fn(u64) -> u64) -> u64 {
    sample(&mut Round { times_late, ..Round::new(vec![1, 2, 3]) }, delay_ms, commit_at_ms)
}

/// The answers of the nodes 1, 2 and so on. All hashes are equal.
fn answers(obstacles: &[Option<Obstacle>]) -> Vec<Answer> {
    let answer = |(node, obstacle): (u8, &Option<Obstacle>)| match *obstacle {
        Some(obstacle) => Answer::missing(node, obstacle, String::new()),
        None => Answer::hash(node, StateHash::default()),
    };
    (1..).zip(obstacles).map(answer).collect()
}

#[test]
fn a_single_write_is_not_extrapolated() {
    for times_late in 0..TRIES {
        assert_eq!(ahead(times_late, 0, |_| 100), 0);
        assert_eq!(ahead(times_late, 0, |ms| 100 + u64::from(ms > 10)), 1);
    }
}

#[test]
fn a_steady_log_reaches_the_index_while_the_members_wait() {
    assert_eq!([0, 1, 2, 3, 5].map(|late| ahead(late, 0, |ms| ms)), [220, 400, 800, 1_500, 1_500]);
    assert_eq!(ahead(0, 2_000, |ms| ms), 1_500);
}

#[test]
fn a_member_that_has_passed_the_index_causes_a_limited_number_of_retries() {
    let mut round = Round::new(vec![1, 2, 3]);
    let late = answers(&[None, Some(Obstacle::Down), Some(Obstacle::Passed)]);
    for lead in [220, 400, 800, 1_500, 1_500] {
        assert_eq!(sample(&mut round, 0, |ms| ms), lead);
        assert_eq!(round.on_answers(&late, || None), Round::FIRST_STEP);
    }
    sample(&mut round, 0, |ms| ms);
    let Step::Finish(outcome) = round.on_answers(&late, || None) else { panic!() };
    assert_eq!(outcome.recipients, [0, 2]);
    assert!(outcome.comparison.missing.iter().map(|it| it.is_down).eq([true, false]));
}

#[test]
fn an_index_beyond_the_log_is_retried_but_a_lagging_member_is_only_missing() {
    let (early, other) = (Some(Obstacle::NotReached), Some(Obstacle::Other));
    for (obstacles, commit, is_retried) in [
        ([early, other], 100, true),
        ([other, other], 99, true),
        ([other, other], 100, false),
        ([early, None], 99, false),
    ] {
        let mut round = Round::new(vec![1, 2]);
        sample(&mut round, 0, |_| 100);
        let step = round.on_answers(&answers(&obstacles), || Some(commit));
        assert_eq!(step == Round::FIRST_STEP, is_retried, "{obstacles:?}, {commit}");
    }
}

#[test]
fn equal_outputs_are_sent_only_if_a_member_waits_for_them() {
    let recipients = |third| {
        let mut answers = answers(&[None, Some(Obstacle::Down)]);
        answers.push(Answer::hash(3, third));
        Outcome::of_outputs(7, &answers, &[1, 2, 3]).recipients
    };
    let equal = StateHash::default;
    assert!(recipients(equal()).is_empty());
    for third in [
        StateHash { has_alarm: true, ..equal() },
        StateHash { is_copy: true, repaired_at: Some(5), ..equal() },
        StateHash { state_hash: "1".to_owned(), letters: "1".to_owned(), ..equal() },
    ] {
        assert_eq!(recipients(third), [0, 2]);
    }
}
