//! docs/guide/redis-migration.md. The old server is the host 9 of the cluster's subnet.

use std::{fs, thread};

use hovercraft_testkit::os::{Process, wait_until};
use testing::Page;

use super::{NEEDS_SYSTEMD, Terminal, lines};

const OLD: u8 = 9;

/// The source's setting and user, which must reach the cluster.
const CONFIGURATION: &str = "save \"\"\nrepl-diskless-sync-delay 0\nmaxmemory-policy volatile-lru\n\
                             user shop on >secret ~* +get\n";

#[test]
fn the_commands_move_the_data_in_and_out() {
    testing::needs!("redis-server", "redis-cli");
    let page = Page::read("docs/guide/redis-migration.md");
    let init = page.commands("1. Start an empty cluster", 0);
    page.leave_out("1. Start an empty cluster", 1, NEEDS_SYSTEMD);
    let [export, _download] = lines(page.commands("Export an RDB file", 0));
    let [prepare, restore] = [0, 1].map(|place| page.commands("Import an RDB file", place));
    page.leave_out("Import an RDB file", 2, NEEDS_SYSTEMD);

    thread::scope(|scope| {
        scope.spawn(|| import_a_file(init, export, prepare, restore));
        let terminal = Terminal::new(&["hovercraft-redis"]);
        terminal.init(init);
        terminal.start_nodes();
        let _proxy = terminal.start_redis_unit();
        terminal.log_in_to_redis(export);
        move_in(&terminal, &page);
        move_out(&terminal, &page);
    });
    page.assert_covered();
}

/// Starts a standalone Redis, which loads dump.rdb if it exists.
fn start_standalone(terminal: &Terminal) -> Process {
    terminal.write("redis.conf", CONFIGURATION);
    let line = format!("redis-server redis.conf --bind {}", terminal.host(OLD));
    let server = terminal.serve("standalone", &line, OLD, 6_379);
    wait_until("the standalone server", || {
        terminal.run("redis-cli -h old ping").stdout == "PONG\n"
    });
    server
}

#[track_caller]
fn assert_configured(terminal: &Terminal) {
    terminal.run("redis-cli config get maxmemory-policy").prints("volatile-lru");
    assert_eq!(terminal.output("redis-cli --user shop --pass secret get before"), "1\n");
    terminal.run("redis-cli --user shop --pass secret del before").says("NOPERM");
}

fn move_in(terminal: &Terminal, page: &Page) {
    let _source = start_standalone(terminal);
    assert_eq!(terminal.output("redis-cli -h old set before 1"), "OK\n");
    terminal.run(page.commands("2. Copy the settings and users", 0)).succeeds();

    let mut follower = terminal.spawn("follower", page.commands("3. Follow the source", 0));
    terminal.cluster.wait_for_log("follower", "in sync");
    assert!(terminal.cluster.log("follower").starts_with("OK\nOK\nOK\n"));
    terminal.run("redis-cli set early 1").says("READONLY");
    assert_eq!(terminal.output("redis-cli -h old set during 2"), "OK\n");

    terminal.run(page.commands("4. Cut over", 0)).succeeds();
    assert_eq!(follower.exit_code(), Some(0));
    assert_eq!(terminal.output("redis-cli set after 3"), "OK\n");
    assert_eq!(terminal.output("redis-cli mget before during after"), "1\n2\n3\n");
    assert_configured(terminal);
    // The source still answers reads.
    assert_eq!(terminal.output("redis-cli -h old mget during after"), "2\n\n");
}

fn move_out(terminal: &Terminal, page: &Page) {
    let exported = || {
        let _server = start_standalone(terminal);
        terminal.output("redis-cli -h old mget before during after last")
    };
    terminal.run(page.commands("Export an RDB file", 0)).succeeds();
    assert_eq!(exported(), "1\n2\n3\n\n");

    assert_eq!(terminal.output("redis-cli set last 4"), "OK\n");
    terminal.run(page.commands("Move out", 0)).succeeds();
    terminal.run("redis-cli set last 5").says("NOPERM");
    assert_eq!(terminal.output("redis-cli get last"), "4\n");
    assert_eq!(exported(), "1\n2\n3\n4\n");
}

fn import_a_file(init: &str, export: &str, prepare: &str, restore: &str) {
    let terminal = Terminal::new(&["hovercraft-redis"]);
    let source = start_standalone(&terminal);
    assert_eq!(terminal.output("redis-cli -h old set before 1; redis-cli -h old save"), "OK\nOK\n");
    drop(source);
    terminal.run(prepare).succeeds();
    fs::remove_file(terminal.cluster.path("dump.rdb")).unwrap();

    terminal.init(init);
    let [restore] = lines(restore);
    for node in 1..=3 {
        let line = restore.replace("--id 1", &format!("--id {node}"));
        terminal.cluster.adopt(node, terminal.spawn(&node.to_string(), &line));
    }
    terminal.wait_for_nodes();
    let _proxy = terminal.start_redis_unit();
    terminal.log_in_to_redis(export);
    assert_eq!(terminal.output("redis-cli dbsize"), "1\n");
    assert_configured(&terminal);
}
