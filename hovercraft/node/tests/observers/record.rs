//! The cluster's record of its observers.

use hovercraft_config::Encryption;

use super::*;

fn secure(count: u8) -> Builder {
    nodes(count).on_disk().encryption(Encryption::Required)
}

/// Waits until `observers list` shows exactly these observers and states. Returns the list.
#[track_caller]
fn lists(cluster: &TestCluster, options: &str, expected: &[(u8, &str)]) -> Value {
    let expected =
        Vec::from_iter(expected.iter().map(|&(id, state)| json!([cluster.admin(id), state])));
    let is_expected = |output: &Output| {
        let rows: Result<Vec<Value>, _> = serde_json::from_str(&output.stdout);
        let short = |row: &Value| json!([row["address"], row["state"]]);
        rows.is_ok_and(|rows| Vec::from_iter(rows.iter().map(short)) == expected)
    };
    cluster.ctl_until(&format!("{options} observers list --json"), is_expected).json()
}

/// Sleeps for most of the time after which an observer is missing. Polling would keep virtual time from jumping.
fn let_it_age() {
    thread::sleep(Duration::from_secs(28));
}

fn stored(cluster: &TestCluster, id: u8) -> String {
    fs::read_to_string(cluster.path(format!("data/{id}/observers.json"))).unwrap_or_default()
}

#[test]
fn an_observer_that_disappears_is_reported_until_it_is_removed() {
    let cluster = &secure(3).steady().observers(1).start();
    let address = cluster.admin(OBSERVER);
    let remove = format!("observers remove {address}");
    lists(cluster, "", &[(OBSERVER, "connected")]);
    cluster.ctl(&remove).exits(1).warns("Stop it first");
    cluster.ctl(&format!("observers remove {}", cluster.admin(1))).exits(1).warns("no observer at");
    cluster.kill(OBSERVER);
    let_it_age();
    health_says(cluster, "observer-missing").exits(1).prints(&format!("hovercraft-ctl {remove}"));
    cluster.ctl("status").prints(&format!("observer {address}: sends")).prints("MISSING");

    // Members stay ready, and neither a new leader nor a restart clears the finding.
    let leader = cluster.leader();
    cluster.wait_for_metric(leader, "missing_observers", |it| it > 0.0);
    cluster.ctl_until(&format!("drain --node {leader}"), Output::is_success);
    cluster.restart(leader);
    ALL.into_iter().for_each(|id| cluster.wait_until_ready(id));
    cluster.ctl("health").exits(1).prints("observer-missing");

    // A member that misses the removal does not undo it.
    cluster.kill(leader);
    let other = ALL.into_iter().find(|&id| id != leader).unwrap();
    assert!(cluster.try_get(other, "/observers").unwrap().contains(&address.to_string()));
    cluster.ctl(&remove).succeeds().warns(&format!("node {leader}"));
    cluster.kill_all();
    cluster.start_all();
    wait_until("the removal", || stored(cluster, leader).contains(r#""is_removed":true"#));
    lists(cluster, "", &[]);
    cluster.ctl_until("health", Output::is_success);
    cluster.ctl(&remove).succeeds();
    cluster.start(OBSERVER);
    lists(cluster, "", &[(OBSERVER, "connected")]);
}

#[test]
fn the_record_outlasts_all_members_and_names_a_refused_key() {
    let cluster = &secure(1).observers(1).start();
    let id = lists(cluster, "", &[(OBSERVER, "connected")])[0]["id"].clone();
    cluster.kill(OBSERVER);
    cluster.variant("two.ron", &[(&cluster.entries(&[1]), &cluster.entries(&[1, 2]))]);
    cluster.start_with(2, "--config two.ron");
    let add = format!("members add --id 2 --data {} --admin {}", cluster.data(2), cluster.admin(2));
    cluster.ctl(&add).succeeds();
    cluster.ctl_until("members promote --id 2", Output::is_success);
    cluster.ctl_until("members remove --id 1", Output::is_success);
    wait_until("the record", || stored(cluster, 2).contains(id.as_str().unwrap()));
    cluster.kill_all();
    cluster.start_with(2, "--config two.ron");
    assert_eq!(lists(cluster, "--config two.ron", &[(OBSERVER, "awaited")])[0]["id"], id);

    for keys in [&[9, 5][..], &[5, 9], &[5]] {
        write_keys(cluster, keys);
        cluster.ctl_until("--config two.ron reload", Output::is_success);
    }
    let_it_age();
    cluster.ctl_until("--config two.ron health", |it| {
        it.stdout.contains("the members refuse the cluster key")
    });
    cluster.start_with(OBSERVER, "--config two.ron");
    cluster.ctl_until("--config two.ron health", Output::is_success);
}

#[test]
fn an_observer_moves_or_starts_empty_and_relays_its_follower() {
    let cluster = &secure(1).observers(1).start();
    let [follower, moved, translated] = [1, 2, 3].map(|it| OBSERVER + it);
    let id = lists(cluster, "", &[(OBSERVER, "connected")])[0]["id"].clone();
    cluster.kill(OBSERVER);
    cluster.start_with(moved, &format!("--data-dir data/{OBSERVER}"));
    assert_eq!(lists(cluster, "", &[(moved, "connected")])[0]["id"], id);
    cluster.kill(moved);
    cluster.start_with(moved, "--data-dir data/empty");
    wait_until("the new ID", || lists(cluster, "", &[(moved, "connected")])[0]["id"] != id);

    let (source, advertised) = (cluster.admin(moved), cluster.admin(translated));
    cluster.start_with(follower, &format!("--from {source} --advertise {advertised}"));
    let both = [(moved, "connected"), (translated, "connected")];
    lists(cluster, "", &both);
    write_keys(cluster, &[9, 5]);
    cluster.signal(follower, Signal::HUP);
    wait_until("the second key", || lists(cluster, "", &both)[1]["accepts"].is_string());
    cluster.kill(follower);
    let_it_age();
    lists(cluster, "", &[(moved, "connected"), (translated, "missing")]);
}

#[test]
fn an_observer_needs_no_client_key_files() {
    let cluster = &secure(1).start();
    let index = put(&mut cluster.client(), b"key", b"value");
    let files =
        ["read", "write", "operate"].map(|name| [format!("{name}.key"), format!("{name}.absent")]);
    cluster.variant("bare.ron", &Vec::from_iter(files.iter().map(|[from, to]| (&**from, &**to))));
    let save = |key: &str| {
        let line = Observer(cluster, OBSERVER).save_command("backup");
        run(cluster.command(CTL, &line).env("HOVERCRAFT_KEY", key))
    };
    let observer = Observer::start(cluster, "--config bare.ron");
    observer.reaches(index);
    save("operate").succeeds();
    save("write").exits(1).warns("needs a key that may operate");

    // Without a state, it does not take the missing files for an open cluster.
    cluster.kill_all();
    cluster.variant("bare.ron", &[("read.key", "read.absent"), ("required", "preferred")]);
    cluster.start_with(OBSERVER, "--config bare.ron --data-dir data/empty");
    observer.says("problem", "no source");
    let keyless = hovercraft_engine::admin_client::auth::get_under(
        &[],
        cluster.admin(OBSERVER),
        "/status",
        PATIENCE,
    );
    assert!(matches!(keyless, Err(AdminError::Refused { status: 401, .. })), "{keyless:?}");
}

#[test]
fn no_key_looks_unused_after_a_restart_or_a_use_on_an_observer() {
    let cluster = &secure(3).steady().observers(1).start();
    let unused = |name: &str| {
        let rows = cluster.ctl_until("clients list --json", Output::is_success).json();
        let row = rows.as_array().unwrap().iter().find(|it| it["who"] == name).unwrap();
        row["unused_seconds"].as_u64()
    };
    Observer(cluster, OBSERVER).reaches(put(&mut cluster.client(), b"key", b"value"));
    assert_eq!(unused("read"), None);
    let key = with_key(cluster, Some("read.key")).load_own_key().unwrap().unwrap().keys();
    let use_on = |id| {
        hovercraft_engine::admin_client::auth::get_under(
            core::slice::from_ref(&key),
            cluster.admin(id),
            "/status",
            PATIENCE,
        )
        .unwrap()
    };
    use_on(OBSERVER);
    wait_until("an older use", || unused("read").unwrap() >= 5);

    let (follower, began) = (cluster.followers()[0], Instant::now());
    use_on(follower);
    cluster.kill(follower);
    cluster.ctl("clients list").succeeds().prints("s ago or later");
    assert_eq!(unused("read"), Some(0));
    cluster.start(follower);
    cluster.wait_until_ready(follower);
    assert!(unused("read").unwrap() <= began.elapsed().as_secs());
}

#[test]
fn an_observer_that_is_rolled_back_leaves_the_record() {
    use hovercraft_engine::admin_client::{auth, hex};

    let cluster = &secure(1).observers(1).start();
    lists(cluster, "", &[(OBSERVER, "connected")]);
    cluster.kill(OBSERVER);
    // The first report of release 0.3.0.
    let [group, address] = [cluster.group().name, cluster.admin(OBSERVER).to_string()]
        .map(|it| hex::digits(it.as_bytes()));
    let (path, keys) =
        (format!("/log?group={group}&observer={address}"), cluster.config().load_keys().unwrap());
    auth::command(cluster.admin(1), PATIENCE, keys.map(|it| it.keys()).as_ref(), &path).unwrap();
    lists(cluster, "", &[]);
    cluster.ctl("status").prints("an observer of an earlier release: sends under key");
}
