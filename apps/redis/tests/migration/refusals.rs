//! Commands that would lose data are refused, and a refusal changes nothing.

use std::fs;
use std::process::Command;

use super::scripted;
use super::support::{Scratch, Standalone, Target};
use crate::support::eventually;

#[test]
fn a_cut_over_above_the_memory_limit_needs_a_higher_limit_or_an_option() {
    testing::needs!("redis-server");
    for evicts in [false, true] {
        let (source, target) = (Standalone::start(""), Target::start());
        let (mut old, mut new) = (source.client(), target.client());
        old.ask("debug populate 2000 key 1000");
        // The check must not depend on the permissions of `default`.
        let setup =
            "config set maxmemory 2mb maxmemory-policy allkeys-lru; acl setuser default off -info";
        assert_eq!(new.ask(setup), "+OK; +OK");
        let _follower = target.follow(&source, "");
        let mut cut_over = format!("--cut-over {}", source.address);
        let refusal = target.files.run(&cut_over, 1, "--allow-eviction");
        target.files.run("--stop-following", 1, "--allow-eviction");
        assert_eq!(old.ask("set late 1"), "+OK");
        new.until("dbsize", ":2001");
        if evicts {
            cut_over += " --allow-eviction";
        } else {
            assert_eq!(new.ask(refusal.split('`').nth(1).unwrap()), "+OK");
        }
        target.files.run(&cut_over, 0, "every write");
        new.until("set later 1", "+OK");
        assert_eq!(new.ask("dbsize") == ":2002", !evicts);
    }
}

#[test]
fn a_source_that_restarts_with_less_data_does_not_replace_the_copy() {
    testing::needs!("redis-server");
    for has_old_file in [false, true] {
        let (mut source, target) = (Standalone::start(""), Target::start());
        let follower = target.follow(&source, "");
        assert_eq!(source.client().ask("set a 1; save; set b 2; wait 1 0"), "+OK; +OK; +OK; :1");
        drop(follower);
        if !has_old_file {
            fs::remove_file(source.files.path("dump.rdb")).unwrap();
        }
        source.restart();
        source.client().until("set c 3", "+OK");
        target.files.run(&format!("--follow {}", source.address), 1, "another replication history");
        assert_eq!(target.client().ask("mget a b c"), "*[1 2 nil]");
        let _follower = target.follow(&source, " --overwrite --skip-save");
        assert_eq!(target.client().ask("mget b c"), "*[nil 3]");
    }
}

#[test]
fn a_running_follower_stops_at_another_history_and_is_not_displaced_by_a_refused_one() {
    testing::needs!("redis-server");
    let (source, other, target) = (Standalone::start(""), Standalone::start(""), Target::start());
    let mut old = source.client();
    old.ask("set a 1");
    drop(target.follow(&source, ""));
    let follower = target.follow(&source, " --overwrite --skip-save");
    target.files.run(&format!("--follow {}", other.address), 1, "not empty");
    assert_eq!(old.ask("set b 2; wait 1 20000"), "+OK; :1");
    old.ask("debug change-repl-id; client kill type replica; del a");
    follower.ends(1, "another replication history");
    assert_eq!(target.client().ask("mget a b"), "*[1 2]");
}

#[test]
fn a_second_cut_over_pauses_an_unchanged_source_and_refuses_a_changed_one() {
    testing::needs!("redis-server");
    let (source, target) = (Standalone::start(""), Target::start());
    let (mut old, _follower) = (source.client(), target.follow(&source, ""));
    let cut_over = format!("--cut-over {}", source.address);
    // A cut-over that was killed has left the source paused.
    assert_eq!(old.ask("client pause 600000 write"), "+OK");
    target.files.run(&cut_over, 0, "every write");
    // A message advances the offset, and changes no data.
    assert_eq!(old.ask("client unpause; publish news hello"), "+OK; :0");
    target.files.run(&cut_over, 0, "already cut over");
    let mut writer = source.client();
    writer.send("set late 1");
    old.until("info clients", "blocked_clients:1");
    assert_eq!([old.ask("client unpause"), writer.reply()], ["+OK", "+OK"]);
    for command in [cut_over.replace("127.0.0.1", "localhost"), cut_over] {
        target.files.run(&command, 1, "The cluster lacks them");
        assert_eq!(old.ask("set later 1"), "+OK");
    }
    old.ask("debug change-repl-id");
    target.files.run(&format!("--cut-over {}", source.address), 1, "cannot tell");
}

#[test]
fn a_follower_of_a_dead_source_ends_when_another_source_is_followed() {
    testing::needs!("redis-server");
    let (source, other, target) = (Standalone::start(""), Standalone::start(""), Target::start());
    let stale = target.follow(&source, "");
    drop(source);
    let _follower = target.follow(&other, "");
    stale.ends(1, "has taken over");
}

#[test]
fn white_space_around_a_password_gets_a_warning() {
    let files = Scratch::new();
    for (text, is_padded) in [("secret \n", true), ("\tsecret", true), ("se cret\r\n", false)] {
        files.write("password", text);
        let said = files.run("--password-file password", 2, "cluster.ron");
        assert_eq!(said.contains("white space"), is_padded, "{said}");
    }
}

#[test]
fn an_output_file_appears_only_when_it_is_complete_and_replaces_nothing() {
    let files = Scratch::new();
    files.write("redis.conf", "maxmemory 1gb");
    assert!(Command::new("mkfifo").arg(files.path("pipe")).status().unwrap().success());
    let _open = fs::File::options().read(true).write(true).open(files.path("pipe")).unwrap();
    let stalling = ["--extract-rdb pipe out", "--redis-conf redis.conf --prepare-rdb pipe out"];
    let mut earlier = None;
    for command in stalling {
        let tool = files.spawn(command);
        earlier = Some(eventually(|| {
            let mut all = fs::read_dir(files.path("")).unwrap().flatten().map(|it| it.path());
            all.find(|it| it.join("incomplete").exists() && Some(it) != earlier.as_ref())
        }));
        drop(tool);
        assert!(!files.path("out").exists());
    }
    let complete = "--redis-conf redis.conf --settings-rdb out";
    files.run(complete, 0, "");
    files.run("--redis-conf redis.conf --prepare-rdb out copy", 0, "");
    files.write("out", "other data");
    for command in stalling.into_iter().chain([complete]) {
        files.run(command, 1, "out exists");
        assert_eq!(fs::read(files.path("out")).unwrap(), b"other data");
    }
}

#[test]
fn overwrite_deletes_nothing_if_the_source_reports_unsupported_data() {
    testing::needs!("redis-server");
    let (source, target) = (Standalone::start("databases 32"), Target::start());
    source.client().ask("select 16; set k v");
    target.client().ask("set own 1");
    target.files.run(&format!("--follow {} --overwrite", source.address), 1, "MOVE them");
    assert_eq!(target.client().ask("incr own"), ":2");
}

#[test]
fn a_copy_with_unsupported_data_deletes_nothing_and_ends_no_follower() {
    testing::needs!("redis-server");
    let (source, target) = (Standalone::start(""), Target::start());
    let mut old = source.client();
    let _follower = target.follow(&source, "");
    let newer = (&b"REDIS0999\xff"[..], "RDB version 999");
    // The first source finds the cluster empty.
    for (count, (rdb, error)) in (1..).zip([
        newer,
        newer,
        (b"REDIS0009\0\x01a\x01b\x07\x01j\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03", "module type"),
        (b"REDIS0009\0\x01a\x01b\0\x01s\x80\x08\0\0\x01", "more than 128 MiB"),
        (b"REDIS0009\xff\x01\0\0\0\0\0\0\0", "checksum is wrong"),
    ]) {
        target.files.run(&format!("--follow {} --overwrite", scripted(rdb, "ping")), 1, error);
        assert_eq!(old.ask("incr own; wait 1 20000"), format!(":{count}; :1"));
        assert_eq!(target.client().ask("get own"), count.to_string());
    }
}

#[test]
fn a_follower_takes_over_although_the_running_one_advances_meanwhile() {
    testing::needs!("redis-server");
    let (source, target) = (Standalone::start("repl-backlog-size 64mb"), Target::start());
    let (mut writer, mut running) = (source.client(), target.follow(&source, ""));
    for _ in 0..5 {
        let next = target.files.spawn(&format!("--follow {}", source.address));
        eventually(|| {
            writer.ask("incr count");
            let output = next.output();
            assert!(!output.contains("history"), "{output}");
            output.contains("resuming").then_some(())
        });
        std::mem::replace(&mut running, next).ends(1, "taken over");
    }
}
