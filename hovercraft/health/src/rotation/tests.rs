use hovercraft::wire::ClusterKeys;

use super::*;

fn check(key: u8) -> KeyCheck {
    KeyCheck::of(&[key; 32])
}

fn file(keys: &[u8]) -> ClusterKeys {
    ClusterKeys::new([keys[0]; 32], keys.get(1).map(|&key| [key; 32]))
}

fn change(action: Action, old: u8, new: u8) -> Change {
    Change::new(action, Goal::rotate(check(old), check(new)), Some([new; 32]))
}

/// A keyring after so many steps from key 1 to key 2.
fn after(steps: usize) -> Keyring {
    let actions = [Action::Accept, Action::Send, Action::Drop].into_iter().take(steps);
    actions.fold(Keyring::new(file(&[1])), |keyring, action| {
        let next = keyring.changed(&change(action, 1, 2), true).unwrap();
        assert_eq!(next.changed(&change(action, 1, 2), true).as_ref(), Ok(&next), "K4");
        next
    })
}

#[test]
fn k1_k2_k3_a_key_file_decides_unless_it_is_behind() {
    let cases: [(usize, &[u8], &[u8], Reload); 10] = [
        (1, &[1], &[1, 2], Reload::Ignore),
        (1, &[2], &[2, 1], Reload::Take),
        (2, &[1, 2], &[2, 1], Reload::Ignore),
        (2, &[2], &[2, 1], Reload::Take),
        (2, &[3, 2], &[3, 2], Reload::Take),
        (3, &[1], &[2], Reload::Ignore),
        (3, &[2, 1], &[2], Reload::Ignore),
        (3, &[1, 3], &[2], Reload::Refuse(check(1))),
        (3, &[2, 3], &[2, 3], Reload::Take),
        (3, &[3], &[3], Reload::Take),
    ];
    for (steps, lines, at_start, reload) in cases {
        assert_eq!(after(steps).on_reload(&file(lines)), reload, "{steps} {lines:?}");
        assert_eq!(
            after(steps).at_start(&file(lines)).keys(),
            &file(at_start),
            "{steps} {lines:?}"
        );
    }
    assert_eq!(after(2).reloaded(&file(&[2])), after(3), "a reload can finish a rotation");
    assert_eq!(after(3).reloaded(&file(&[2, 3])).retired(), [check(1)]);
}

#[test]
fn k4_a_node_refuses_a_second_rotation_and_a_skipped_step() {
    let error = |steps, change| after(steps).changed(&change, false).unwrap_err();
    assert_eq!(error(1, change(Action::Accept, 1, 3)), ChangeError::OtherKey(check(2)));
    assert_eq!(error(2, change(Action::Accept, 2, 3)), ChangeError::OtherKey(check(1)));
    assert_eq!(error(0, change(Action::Send, 1, 2)), ChangeError::Skipped(check(2)));
    assert_eq!(error(1, change(Action::Drop, 1, 2)), ChangeError::Skipped(check(2)));
    assert_eq!(error(2, change(Action::Drop, 1, 2)), ChangeError::InUse(check(1)));
    assert_eq!(error(3, change(Action::Accept, 2, 1)), ChangeError::Retired(check(1)));
    let other_secret = Change { secret: Some([3; 32]), ..change(Action::Accept, 1, 2) };
    assert_eq!(error(0, other_secret), ChangeError::Skipped(check(2)));
}

/// Members with these keys. One without keys is down. The first one leads the others that are up.
fn members(keys: [&[u8]; 3]) -> Vec<Node> {
    let in_contact = Vec::from_iter((1..=3).filter(|&id| !keys[usize::from(id - 1)].is_empty()));
    let node = |(id, keys): (u8, &[u8])| {
        let name = |at: usize| keys.get(at).map(|&key| check(key).to_string());
        let report = name(0).ok_or(Obstacle::Down).map(|sends| KeyReport {
            sends,
            accepts: name(1),
            retired: Vec::from_iter((keys == [2]).then(|| check(1).to_string())),
            is_rewrapped: true,
            epoch: 1,
            leader: (id == 1)
                .then(|| LeaderReport { in_contact: in_contact.clone(), is_upgraded: true }),
            read_only_file: None,
        });
        Node::new(0, Some(id), report)
    };
    (1..).zip(keys).map(node).collect()
}

fn rotating(nodes: &[Node]) -> Step {
    next(Goal::rotate(check(1), check(2)), nodes)
}

fn report(nodes: &mut [Node], index: usize) -> &mut KeyReport {
    nodes[index].report.as_mut().unwrap()
}

#[test]
fn r1_r3_r5_each_step_waits_for_the_one_before() {
    let step = |keys| rotating(&members(keys));
    assert_eq!(step([&[1, 2], &[1], &[]]), Step::Tell(Action::Accept, vec![1]));
    assert_eq!(step([&[2, 1], &[1, 2], &[]]), Step::Tell(Action::Send, vec![1]));
    assert_eq!(step([&[2], &[2, 1], &[]]), Step::Tell(Action::Drop, vec![1]));
    assert_eq!(step([&[2], &[2], &[]]), Step::End(vec![(2, Obstacle::Down)]));
    assert_eq!(step([&[2], &[2, 1], &[1]]), Step::Tell(Action::Accept, vec![2]));
    assert_eq!(step([&[2], &[2], &[2]]), Step::End(Vec::new()));
    // The node has started with only the new key in its file.
    let mut nodes = members([&[2]; 3]);
    report(&mut nodes, 2).retired.clear();
    assert_eq!(rotating(&nodes), Step::Tell(Action::Drop, vec![2]));
    report(&mut nodes, 2).read_only_file = Some("key".to_owned());
    assert_eq!(rotating(&nodes), Step::End(Vec::new()));
    let mut nodes = members([&[2], &[2], &[2, 1]]);
    report(&mut nodes, 2).is_rewrapped = false;
    assert_eq!(rotating(&nodes), Step::Wait(Awaited::Rewrap(vec![2])));
}

#[test]
fn r2_a_rotation_starts_only_in_a_working_cluster() {
    let mut nodes = members([&[1]; 3]);
    nodes[2].report = Err(Obstacle::Down);
    assert_eq!(rotating(&nodes), Step::Wait(Awaited::AdminPort(2)));
    report(&mut nodes, 0).leader = Some(LeaderReport::default());
    assert_eq!(rotating(&nodes), Step::Wait(Awaited::Upgrade(0)));
    assert_eq!(rotating(&members([&[], &[1], &[1]])), Step::Wait(Awaited::Leader(0)));
    assert_eq!(rotating(&members([&[]; 3])), Step::Refuse(0, Obstacle::Down));
    // Without the key, a node that returns could not restore the majority.
    assert_eq!(rotating(&members([&[], &[2], &[1]])), Step::Tell(Action::Accept, vec![2]));
}

#[test]
fn r4_an_obstacle_refuses_a_start_but_not_the_end() {
    let other = Obstacle::OtherKey(check(3).to_string());
    assert_eq!(rotating(&members([&[1], &[1], &[1, 3]])), Step::Refuse(2, other.clone()));
    assert_eq!(rotating(&members([&[2], &[2], &[1, 3]])), Step::End(vec![(2, other)]));
    let mut nodes = members([&[1]; 3]);
    nodes.push(Node::new(0, None, Err(Obstacle::TooOld)));
    assert_eq!(rotating(&nodes), Step::Refuse(3, Obstacle::TooOld));
}

#[test]
fn an_abort_needs_all_nodes_once_one_has_switched() {
    let step = |keys| next(Goal::abort(check(1)), &members(keys));
    assert_eq!(step([&[1, 2], &[1, 3], &[]]), Step::Tell(Action::Drop, vec![0, 1]));
    assert_eq!(step([&[2, 1], &[1, 2], &[1, 2]]), Step::Tell(Action::Send, vec![0]));
    assert_eq!(step([&[2, 1], &[1, 2], &[]]), Step::Refuse(2, Obstacle::Down));
    let dropped = Obstacle::OtherKey(check(2).to_string());
    assert_eq!(step([&[2], &[2, 1], &[2, 1]]), Step::Refuse(0, dropped));
}

#[test]
fn r3_an_abort_drops_no_key_on_a_node_that_lacks_a_configuration() {
    let mut nodes = members([&[1, 2]; 3]);
    report(&mut nodes, 0).epoch = 9;
    assert_eq!(next(Goal::abort(check(1)), &nodes), Step::Tell(Action::Drop, vec![0]));
    report(&mut nodes, 0).is_rewrapped = false;
    assert_eq!(next(Goal::abort(check(1)), &nodes), Step::Wait(Awaited::Rewrap(vec![0, 1, 2])));
}

#[test]
fn r2_an_observer_that_reports_must_respond() {
    let mut nodes = members([&[1, 2]; 3]);
    nodes.push(Node::new(0, None, nodes[1].report.clone()));
    nodes.push(Node::new(0, None, Err(Obstacle::Down)));
    assert_eq!(rotating(&nodes), Step::Tell(Action::Send, vec![0, 1, 2, 3]));
    nodes[4].is_reporting = true;
    assert_eq!(rotating(&nodes), Step::Wait(Awaited::AdminPort(4)));
}

#[test]
fn k1_a_node_retires_the_keys_of_other_nodes_and_of_a_rotation_by_hand() {
    let drop = Change { retired: retired(&members([&[2]; 3])), ..change(Action::Drop, 2, 3) };
    let joined = Keyring::new(file(&[3, 2])).changed(&drop, true).unwrap();
    assert_eq!(joined.at_start(&file(&[1])).keys(), &file(&[3]));

    let files: [&[u8]; 6] = [&[2, 4], &[2], &[2, 3], &[3, 2], &[3, 2], &[3]];
    let by_hand = |start| files.iter().fold(start, |it: Keyring, keys| it.reloaded(&file(keys)));
    assert_eq!(by_hand(after(3)).retired(), [check(1), check(2)]);
    assert_eq!(by_hand(Keyring::new(file(&[2]))).retired(), []);
}
