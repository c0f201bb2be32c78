//! The admin page at `GET /` and its data, from any node. Uses a real browser if one is installed.

use crate::support;

use std::process::{Command, Stdio};

use serde_json::Value;
use support::{Files, STEADY_TIMING, increment};

/// Where Debian has it.
const BROWSER: &str = "chromium";

#[test]
fn every_node_shows_all_members_live() {
    let files = Files::new(3, &format!("name: \"accounts\", idle: sleep, {STEADY_TIMING}"));
    let mut nodes = files.start_all();
    let mut client = files.client();
    let leader = files.leader(&[1, 2, 3]);
    let page = files.get(2, "/");
    assert!(page.starts_with("<!doctype html>"));
    assert!(!page.contains("://"), "nothing from outside");

    let cluster = |id| serde_json::from_str::<Value>(&files.get(id, "/cluster")).unwrap();
    assert_eq!(cluster(2)["members"].as_array().unwrap().len(), 3);
    // A node waits half a second for the members, so a request during a stall misses some.
    support::wait_for("rates since the look before", || {
        increment(&mut client, b"n", 200);
        let shown = cluster(2);
        assert_eq!((&shown["group"], &shown["node"]), (&"accounts".into(), &2.into()));
        let members = shown["members"].as_array().unwrap();
        let of_leader =
            Some(&members[usize::from(leader) - 1]).filter(|one| one["answers"] == true)?;
        assert_eq!(of_leader["role"], "leader");
        members.iter().all(|member| member["applied_per_s"].as_f64() > Some(0.0)).then_some(())
    });
    support::wait_for("the last 16 requests", || {
        let requests: Value = serde_json::from_str(&files.get(3, "/cluster/requests")).unwrap();
        (requests["ways"].as_array()?.len() == 16).then_some(())
    });

    drop(nodes.remove(usize::from(leader % 3)));
    let dead = leader % 3 + 1;
    support::wait_for("a member that does not answer", || {
        let shown = cluster(leader);
        (shown["members"][usize::from(dead) - 1]["answers"] == false).then_some(())
    });
    in_a_browser(&files, leader, dead);
}

/// At a phone's width, too.
fn in_a_browser(files: &Files, leader: u8, dead: u8) {
    let found = Command::new(BROWSER).arg("--version").stdout(Stdio::null()).status();
    if found.is_err() {
        testing::skip(format_args!("the page in a browser: no {BROWSER} on PATH"));
        return;
    }
    for width in [1_280, 390] {
        let mut browser = Command::new(BROWSER);
        browser.args(["--headless", "--no-sandbox", "--disable-gpu", "--dump-dom"]);
        browser.arg("--virtual-time-budget=4000").arg(format!("--window-size={width},900"));
        let profile = files.config.parent().unwrap().join(format!("browser-{width}"));
        browser.arg(format!("--user-data-dir={}", profile.display()));
        browser.arg(format!("http://{}/", files.admin(leader)));
        let silent = format!("No answer from node {dead}.");
        let mut load = || String::from_utf8_lossy(&browser.output().unwrap().stdout).into_owned();
        let mut page = load();
        // A stall makes living members look silent, too.
        for _ in 0..4 {
            if !page.contains(&silent) || page.matches("<details>").count() != 16 {
                page = load();
            }
        }
        assert!(page.contains("HovercRaft: accounts"), "{page}");
        assert!(page.contains(&silent) && page.contains("service kv"), "{page}");
        assert!(page.contains(&format!("node {leader}<span>leader</span>")), "{page}");
        assert_eq!(page.matches("<details>").count(), 16, "{page}");
        // The page checks itself that it does not scroll sideways at any width.
        assert!(page.contains("data-fits=\"true\""), "{width}: {page}");
    }
}
