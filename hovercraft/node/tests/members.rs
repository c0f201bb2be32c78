//! `hovercraft-ctl members`, `health`, `drain` and `top` on processes: a fourth node is added, promoted and removed.

use crate::support;

use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;
use support::processes::{self, Process, said, start};
use support::{Files, STEADY_TIMING, increment, wait_for};

/// Exit code, standard output and standard error.
fn ctl(config: &Path, args: &[&str]) -> (i32, String, String) {
    let (code, out, err) = said(&processes::ctl(config, args));
    (code.unwrap(), out, err)
}

/// Like [`ctl`], for a change that reaches its `--timeout`. The last membership query has only 100 ms, so a stall makes
/// it report no leader. The command is then repeated.
fn until_timeout(config: &Path, args: &[&str]) -> (i32, String, String) {
    wait_for("answer from a leader", || Some(ctl(config, args)).filter(|(code, ..)| *code != 4))
}

fn json_of(config: &Path, args: &[&str]) -> (i32, Value) {
    let (code, out, err) = ctl(config, args);
    (code, serde_json::from_str(&out).unwrap_or_else(|error| panic!("{error}: {out}{err}")))
}

/// Requests a change that must succeed.
fn done(config: &Path, args: &[&str]) -> String {
    let (code, out, err) = ctl(config, &[&["members"], args].concat());
    assert_eq!(code, 0, "{args:?}: {out}{err}");
    out
}

/// The number and standing of each member.
fn standings(config: &Path) -> Vec<(u64, String)> {
    let (_, list) = json_of(config, &["members", "list", "--json"]);
    let members = list["members"].as_array().unwrap().iter();
    let standing = |member: &Value| member["standing"].as_str().unwrap().to_owned();
    members.map(|member| (member["id"].as_u64().unwrap(), standing(member))).collect()
}

fn all_vote(config: &Path, ids: &[u64]) {
    wait_for("voters", || {
        let wanted: Vec<_> = ids.iter().map(|&id| (id, "voter".to_owned())).collect();
        (standings(config) == wanted).then_some(())
    });
}

/// Returns the files of a three-node cluster, the address arguments for a fourth node, a file that lists all four, and
/// a file that lists only node `only`.
struct Scene {
    files: Files,
    with_fourth: PathBuf,
    place: [String; 2],
}

impl Scene {
    fn new() -> Self {
        let files = Files::new(3, &format!("idle: sleep, {STEADY_TIMING}"));
        let text = std::fs::read_to_string(&files.config).unwrap();
        let third = files.admin(3).ip().to_string();
        let fourth = format!("{}4", third.strip_suffix('3').unwrap());
        let place = [format!("{fourth}:8200"), format!("{fourth}:9200")];
        let member = format!("(id: 4, data: \"{}\", admin: \"{}\")]", place[0], place[1]);
        let (before, behind) = text.split_once("], multicast").unwrap();
        let longer = format!("{before}, {member}, multicast{behind}");
        let with_fourth = files.directory.join("with-fourth.ron");
        std::fs::write(&with_fourth, longer).unwrap();
        Self { files, with_fourth, place }
    }

    /// A file of this cluster that knows of one member only.
    fn only(&self, id: u8) -> PathBuf {
        let text = std::fs::read_to_string(&self.files.config).unwrap();
        let (before, rest) = text.split_once("members: [").unwrap();
        let (members, behind) = rest.split_once(']').unwrap();
        let one = format!("(id: {id},");
        let own = members.split("), ").find(|member| member.starts_with(&one)).unwrap();
        let own = own.trim_end_matches(')');
        let path = self.files.directory.join(format!("only-{id}.ron"));
        std::fs::write(&path, format!("{before}members: [{own})]{behind}")).unwrap();
        path
    }
}

#[test]
fn a_fourth_node_comes_votes_and_goes() {
    let scene = Scene::new();
    let (files, config) = (&scene.files, scene.files.config.as_path());
    let mut nodes = start(files, &[1, 2, 3]);
    let leader = files.leader(&[1, 2, 3]);
    let mut client = files.client();
    increment(&mut client, b"n", 200);
    let [data, admin] = [scene.place[0].as_str(), scene.place[1].as_str()];
    let fourth = ["--id", "4", "--data", data, "--admin", admin];

    // The node is not running yet. The change stays pending, and the output explains why.
    let late = [&["members", "add"], &fourth[..], &["--timeout", "600ms"]].concat();
    let (code, out, err) = until_timeout(config, &late);
    assert_eq!(code, 1, "{out}{err}");
    assert!(err.contains("start it at") && err.contains(data) && err.contains("again"), "{err}");
    let (code, health) = json_of(config, &["health", "--json"]);
    assert!(code == 1 && health["cluster"][0]["check"] == "change", "{health}");

    nodes.push(Process::start_with(files, &scene.with_fourth, 4));
    let said = done(config, &[&["add"], &fourth[..]].concat());
    assert!(said.contains("node 4 is a learner") && said.contains("members promote"), "{said}");
    assert_eq!(done(config, &[&["add"], &fourth[..]].concat()).matches("is a learner").count(), 1);
    assert!(standings(config).contains(&(4, "learner".to_owned())));
    // A file with one member is enough to find all members, including the leader.
    let follower = [1, 2, 3].into_iter().find(|&id| id != leader).unwrap();
    let old = scene.only(follower);
    let said = done(&old, &["promote", "--id", "4"]);
    assert!(
        said.contains(&format!("node {leader} leads")) && said.contains("node 4 votes"),
        "{said}"
    );
    all_vote(&old, &[1, 2, 3, 4]);
    let (code, list, _) = ctl(config, &["members", "list"]);
    assert!(code == 0 && list.contains(admin), "{list}");
    // The new voter may still hear of what was committed last.
    wait_for("health of all four", || {
        let (code, health, _) = ctl(config, &["health"]);
        ((code, health.matches("well").count()) == (0, 5)).then_some(())
    });
    increment(&mut client, b"n", 200);

    // Remove the leader. Another node then leads and reports the result.
    let removed = leader.to_string();
    let said = done(config, &["remove", "--id", &removed, "--json"]);
    let said: Value = serde_json::from_str(&said).unwrap();
    assert_eq!((said["done"].as_bool(), said["exit"].as_u64()), (Some(true), Some(0)), "{said}");
    let rest: Vec<u64> = [1, 2, 3, 4].into_iter().filter(|&id| id != u64::from(leader)).collect();
    all_vote(config, &rest);
    let (code, list, _) = ctl(config, &["members", "list"]);
    assert!(code == 0 && list.contains("is not a member"), "{list}");
    increment(&mut client, b"n", 200);
}

#[test]
fn a_replacement_that_took_too_long_is_asked_for_again() {
    let scene = Scene::new();
    let (files, config) = (&scene.files, scene.files.config.as_path());
    let mut nodes = start(files, &[1, 2, 3]);
    files.leader(&[1, 2, 3]);
    all_vote(config, &[1, 2, 3]);
    // The previous leader is also found at its current address.
    let (code, out, err) = ctl(config, &["transfer", "--to", "2"]);
    assert_eq!(code, 0, "{out}{err}");
    drop(nodes.remove(1));
    let [data, admin] = [scene.place[0].as_str(), scene.place[1].as_str()];
    let replace = ["replace", "--id", "2", "--data", data, "--admin", admin];
    // The change begins after an election and a silence of the old node, which can outlast the command.
    let late = [&["members"], &replace[..], &["--timeout", "2s"]].concat();
    let (code, out, err) = wait_for("a change that has begun", || {
        Some(until_timeout(config, &late))
            .filter(|(code, _, err)| !(*code == 1 && err.contains("not done")))
    });
    assert!(code == 5 && err.contains("start it at") && err.contains(data), "{code} {out}{err}");
    let old = &files.cluster.groups[0].members[1];
    let text = std::fs::read_to_string(config).unwrap();
    let text = text.replace(&old.data.to_string(), data).replace(&old.admin.to_string(), admin);
    let elsewhere = files.directory.join("elsewhere.ron");
    std::fs::write(&elsewhere, text).unwrap();
    nodes.push(Process::start_with(files, &elsewhere, 2));
    // Check both while it joins and after it votes.
    assert!(done(config, &replace).contains("takes its old place"));
    assert!(done(config, &replace).contains("takes its old place"));
    all_vote(config, &[1, 2, 3]);
}

#[test]
fn refusals_say_what_to_do() {
    let scene = Scene::new();
    let (files, config) = (&scene.files, scene.files.config.as_path());
    let mut nodes = start(files, &[1, 2, 3]);
    files.leader(&[1, 2, 3]);
    let free = ["--data", &*scene.place[0], "--admin", &*scene.place[1]];
    let taken = files.cluster.groups[0].members[1].data.to_string();
    let quick = ["--timeout", "2s"];
    for (args, code, words) in [
        ([&["add", "--id", "1"], &free[..]].concat(), 1, "already a member"),
        (
            vec!["add", "--id", "4", "--data", &*taken, "--admin", &*scene.place[1]],
            1,
            "node 2 is at",
        ),
        (
            vec!["add", "--id", "4", "--data", "0.0.0.0:1", "--admin", &*scene.place[1]],
            1,
            "data must be",
        ),
        (vec!["promote", "--id", "2"], 1, "already a voter"),
        (vec!["promote", "--id", "9"], 1, "`members add` adds one"),
        (vec!["remove", "--id", "9"], 1, "is not a member"),
        ([&["replace", "--id", "2"], &free[..]].concat(), 1, "stop that process"),
        (vec!["promote", "--id", "16"], 2, "1..=15"),
    ] {
        let (found, out, err) = until_timeout(config, &[&["members"], &args[..], &quick].concat());
        assert!(found == code && err.contains(words), "{args:?}: {found} {out}{err}");
    }
    let text = std::fs::read_to_string(config).unwrap();
    let keyless = files.directory.join("keyless.ron");
    std::fs::write(&keyless, text.replace("key_file: \"cluster.key\", ", "")).unwrap();
    let (code, _, err) = ctl(&keyless, &["members", "remove", "--id", "2"]);
    assert!(code == 1 && err.contains("needs the cluster key"), "{err}");
    all_vote(config, &[1, 2, 3]);
    nodes.clear();
    let (code, _, err) = ctl(config, &["members", "remove", "--id", "2", "--timeout", "300ms"]);
    assert!(code == 4 && err.contains("are its nodes running"), "{err}");
    assert_eq!(ctl(config, &["members", "list"]).0, 4);
    assert_eq!(ctl(config, &["health"]).0, 4);
    assert_eq!(ctl(config, &["drain", "--node", "1"]).0, 4);
}

#[test]
fn a_drained_node_may_be_stopped_and_one_that_is_needed_is_not_drained() {
    let scene = Scene::new();
    let (files, config) = (&scene.files, scene.files.config.as_path());
    let mut nodes = start(files, &[1, 2, 3]);
    let leader = files.leader(&[1, 2, 3]);
    all_vote(config, &[1, 2, 3]);
    let (code, out, err) = ctl(config, &["drain", "--node", &leader.to_string()]);
    assert!(code == 0 && out.contains("it may be stopped now"), "{out}{err}");
    let others: Vec<u8> = [1, 2, 3].into_iter().filter(|&id| id != leader).collect();
    assert_ne!(files.leader(&[1, 2, 3]), leader);
    drop(nodes.remove(usize::from(leader) - 1));
    assert!(others.contains(&files.leader(&others)));
    // One more, and no majority would be left.
    let (code, said) = json_of(config, &["drain", "--node", &others[0].to_string(), "--json"]);
    assert_eq!((code, said["drained"].as_bool()), (1, Some(false)), "{said}");
    assert!(said["said"].as_str().unwrap().contains("no majority"), "{said}");
    let (code, health, _) = ctl(config, &["health"]);
    assert!(code == 3 && health.contains(&format!("node {leader} (voter): answers")), "{health}");
    assert!(health.contains("members replace --id"), "{health}");
    assert_eq!(ctl(config, &["drain", "--node", "9"]).0, 2);
    // It rejoins automatically, and is then needed as much as the others.
    nodes.push(Process::start(files, leader));
    wait_for("health", || (ctl(config, &["health"]).0 == 0).then_some(()));
    all_vote(config, &[1, 2, 3]);
}

#[test]
fn top_draws_on_a_terminal_until_q_and_prints_one_frame_elsewhere() {
    let scene = Scene::new();
    let (files, config) = (&scene.files, scene.files.config.as_path());
    let _nodes = start(files, &[1, 2, 3]);
    let leader = files.leader(&[1, 2, 3]);
    all_vote(config, &[1, 2, 3]);
    let (code, out, err) = ctl(config, &["top", "--every", "100ms"]);
    assert!(code == 0 && out.lines().count() == 4 && out.contains("answers/s"), "{out}{err}");
    let (code, rows) = json_of(config, &["top", "--json", "--every", "100ms"]);
    assert_eq!((code, rows.as_array().unwrap().len()), (0, 3), "{rows}");
    assert_eq!(rows[usize::from(leader) - 1]["role"], "leader");

    // `script` of util-linux gives a command a pseudo-terminal.
    let ctl = format!("{} --config {}", env!("CARGO_BIN_EXE_hovercraft-ctl"), config.display());
    let line =
        format!("{ctl} top --every 100ms; echo left $?; stty -a | grep -o '.icanon'; echo over");
    let mut script = Command::new("script");
    script.args(["-qec", &line, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut script = Process(script.spawn().unwrap());
    let (mut keys, mut screen) = (script.0.stdin.take().unwrap(), script.0.stdout.take().unwrap());
    let mut shown = String::new();
    let mut read = |until: &str| {
        let mut piece = [0; 4_096];
        while !shown.contains(until) {
            let len = screen.read(&mut piece).unwrap();
            assert!(len > 0, "no {until:?} in {shown:?}");
            shown.push_str(&String::from_utf8_lossy(&piece[..len]));
        }
        shown.clone()
    };
    read("\x1b[?1049h");
    read(&format!("node {leader} leads"));
    keys.write_all(b"x").unwrap();
    // Another key does not quit, and a later refresh shows rates.
    let drawn = read("\x1b[H").matches("\x1b[H").count();
    assert!(drawn > 0);
    keys.write_all(b"q").unwrap();
    let all = read("over");
    assert!(all.contains("left 0") && all.contains("q quits"), "{all:?}");
    assert!(all.contains("\x1b[?25h\x1b[?1049l"), "page and cursor are given back: {all:?}");
    assert!(all.contains("icanon") && !all.contains("-icanon"), "and the mode: {all:?}");
}
