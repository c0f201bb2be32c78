//! A middlebox between clients and nodes, as processes. It rejects excess load without losing requests, is bypassed
//! when it is down, and balances requests among unreplicated servers.

use crate::support::*;

fn behind_middlebox(settings: &str) -> Builder {
    nodes(3).config(SWITCHES).config(format!("middlebox: ({settings})"))
}

/// The switch, if this process has the privileges to start one.
fn middlebox(cluster: &TestCluster) -> Option<Process> {
    if !rustix::process::geteuid().is_root() {
        testing::skip("a middlebox on kernel UDP needs CAP_NET_RAW");
        return None;
    }
    let process =
        switch(cluster, &format!("--config cluster.ron --admin={}", cluster.admin(SWITCH)));
    // Clients pass by a middlebox that has not started yet.
    wait_for("the middlebox", || cluster.try_get(SWITCH, "/livez").ok());
    Some(process)
}

fn total(cluster: &TestCluster, name: &str) -> Option<f64> {
    cluster.metric(SWITCH, &format!("switch_{name}_total"))
}

/// Waits until the middlebox has counted `count` requests. It publishes its totals with a delay.
fn saw_all(cluster: &TestCluster, name: &str, count: f64) {
    wait_until(&format!("{count} {name} requests"), || total(cluster, name) >= Some(count));
}

#[test]
fn hc10_what_is_too_much_is_refused_and_comes_again_and_a_dead_middlebox_is_passed_by() {
    let cluster = &behind_middlebox("limit: 4").create();
    let Some(process) = middlebox(cluster) else { return };
    cluster.start_all();
    cluster.leader();
    // Every request of such a client passes through the middlebox. It would bypass it only after four retries.
    let all_pass = |key: &[u8]| {
        let before = total(cluster, "admitted").unwrap_or(0.0);
        let mut patient = slow_to_retry(cluster, Duration::from_millis(400));
        (1..=200).for_each(|sum| assert_eq!(increment_once(&mut patient, key), sum));
        assert_eq!(patient.counters().ways_changed, 0);
        saw_all(cluster, "admitted", before + 200.0);
    };
    all_pass(b"before");
    // This client exceeds the limit. The middlebox does not see all of its requests, because the oldest one goes to
    // the nodes if it is refused for too long (HC20f).
    let mut client = cluster.client();
    increment(&mut client, b"n", 2_000);
    all_pass(b"after");
    let counts = |client: &mut Client, name| {
        wait_until(name, || {
            increment(client, b"m", 20);
            total(cluster, name) > Some(0.0)
        });
    };
    for name in ["admitted", "refused", "feedback", "recounts"] {
        counts(&mut client, name);
    }
    cluster.wait_until_ready(SWITCH);
    assert!(cluster.get(SWITCH, "/readyz?verbose").contains("readyz check passed"));
    assert!(cluster.get(SWITCH, "/status").contains("\"limit\":4"));

    drop(process);
    increment(&mut client, b"n", 500);

    let _again = middlebox(cluster);
    counts(&mut client, "admitted");
    assert_eq!(increment_once(&mut cluster.client(), b"n"), 2_501);
    equal_states(cluster);
}

#[test]
fn a_middlebox_that_never_worked_is_reported() {
    let cluster = behind_middlebox("limit: 4").start();
    let has_gauge = |&id: &u8| cluster.metric(id, "middlebox_bypassed").unwrap() == 1.0;
    assert!(!ALL.iter().any(has_gauge));
    let (mut client, trouble) = (cluster.client(), "the middlebox does not work");
    let mut until = |what, holds: &dyn Fn() -> bool| {
        wait_until(what, || {
            increment(&mut client, b"n", 1);
            holds()
        });
    };
    let says = |output: &Output| output.stdout.contains(trouble);
    until("the gauge", &|| ALL.iter().any(has_gauge));
    until("the log line", &|| ALL.iter().any(|id| cluster.log(id).contains(trouble)));
    until("health", &|| {
        Some(cluster.ctl("health")).is_some_and(|it| it.code == Some(1) && says(&it))
    });
    until("status", &|| says(&cluster.ctl("status")));
}

#[test]
fn requests_without_a_log_are_shared_out_among_servers() {
    let cluster =
        &behind_middlebox("routing: rotation").mode("unreplicated").config(PATIENT_LIMITS).create();
    let Some(_process) = middlebox(cluster) else { return };
    cluster.start_all();
    wait_until("all servers", || ALL.iter().all(|&id| cluster.status(id).is_some()));
    // A retry would go to the next server, so no stall may cause one.
    let mut client = slow_to_retry(cluster, Duration::from_secs(1));
    let request = encoded(Request::Get { key: b"none" });
    let (mut submitted, mut from) = (0, std::collections::BTreeMap::new());
    let begin = Instant::now();
    while from.values().sum::<u64>() < 300 {
        assert!(begin.elapsed() < PATIENCE, "{from:?}");
        while submitted < 300 && client.open() < 8 {
            client.submit(Kind::Read, &request, submitted).unwrap();
            submitted += 1;
        }
        for completion in client.poll(Duration::from_millis(100)) {
            *from.entry(completion.result.unwrap().from).or_insert(0_u64) += 1;
        }
    }
    assert_eq!(from.len(), 3, "{from:?}");
    assert!(from.values().all(|&count| count >= 90), "uneven shares: {from:?}");
    saw_all(cluster, "routed", 300.0);
}
