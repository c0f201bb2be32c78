//! A restore readmits no Redis user, unless the operator asks for it.

use std::os::unix::fs::PermissionsExt;

use hovercraft_testkit::os::built;

use crate::support::*;

/// Makes a backup span several blocks.
const FILL: &str = "for n = 1, 9000 do redis.call('rpush', 'list', redis.sha1hex(n)) end";

fn start_proxy(cluster: &TestCluster, name: &str, options: &str) -> Process {
    let line = format!("--listen {}:6379 --timeout 30s{options}", cluster.data(1).ip());
    let proxy = cluster.spawn(name, &mut cluster.command(built("hovercraft-redis"), &line));
    cluster.wait_for_log(name, "listening");
    proxy
}

fn write_acl_file(cluster: &TestCluster, users: &str) {
    fs::write(cluster.path("users.acl"), users).unwrap();
    fs::set_permissions(cluster.path("users.acl"), PermissionsExt::from_mode(0o600)).unwrap();
}

/// Each user's password is its name.
fn ask(cluster: &TestCluster, user: &str, words: &[&str]) -> String {
    let line = format!("-h {} --user {user} --pass {user} --no-auth-warning", cluster.data(1).ip());
    run(cluster.command("redis-cli", &line).args(words)).text().trim().to_owned()
}

/// A restore ends the proxy's registration, so the first commands after it can fail.
#[track_caller]
fn wait_for_reply(cluster: &TestCluster, user: &str, command: &str, reply: &str) {
    let words = Vec::from_iter(command.split(' '));
    wait_until(&format!("{reply} for {command}"), || ask(cluster, user, &words) == reply);
}

/// The file `backup` has the user `leaver` and the value `old`. The cluster has `newcomer` and `new` instead.
fn after_a_backup(count: u8) -> (TestCluster, Process) {
    let cluster = nodes(count).steady().on_disk().service("redis").start();
    let users =
        "user default off\nuser admin on >admin ~* &* +@all\nuser leaver on >leaver ~* +get\n";
    write_acl_file(&cluster, users);
    let proxy = start_proxy(&cluster, "proxy", " --acl-file users.acl");
    ask(&cluster, "admin", &["eval", FILL, "0"]);
    wait_for_reply(&cluster, "admin", "set k old", "OK");
    cluster.ctl_until("snapshot save backup --skip-compare", Output::is_success);
    wait_for_reply(&cluster, "admin", "acl deluser leaver", "1");
    wait_for_reply(&cluster, "admin", "acl setuser newcomer on >newcomer ~* +get", "OK");
    wait_for_reply(&cluster, "admin", "set k new", "OK");
    (cluster, proxy)
}

#[test]
fn a_restore_keeps_the_users_in_force_unless_it_gets_with_users() {
    testing::needs!("redis-server", "redis-cli");
    let (cluster, _proxy) = &after_a_backup(3);
    let restore =
        |options: &str| cluster.ctl(&format!("snapshot restore {options} --yes")).succeeds();
    restore("backup").prints("the present Redis users stay in force");
    wait_for_reply(cluster, "newcomer", "get k", "old");
    wait_for_reply(cluster, "admin", "llen list", "9000");
    assert!(ask(cluster, "leaver", &["get", "k"]).contains("WRONGPASS"));
    cluster.ctl_until("compare", Output::is_success);

    // The file is recognized, although another copy would now be uploaded.
    wait_for_reply(cluster, "admin", "acl setuser newcomer +set", "OK");
    wait_for_reply(cluster, "newcomer", "set k newer", "OK");
    let index = restore("backup --json").json()["index"].clone();
    assert_eq!(ask(cluster, "newcomer", &["get", "k"]), "newer");
    let skipped = restore(&format!("backup --again {index} --skip-save --json")).json();
    assert_eq!(skipped["saved_as"], Value::Null);
    wait_for_reply(cluster, "newcomer", "get k", "old");

    let replaced = restore(&format!("backup --again {} --with-users", skipped["index"]));
    let replaced = replaced.prints("replace the present ones").stdout;
    wait_for_reply(cluster, "leaver", "get k", "old");
    let undo = replaced
        .lines()
        .find_map(|line| line.strip_prefix("to undo: hovercraft-ctl snapshot restore "));
    restore(undo.unwrap());
    wait_for_reply(cluster, "admin", "acl users", "admin\ndefault\nnewcomer");
}

#[test]
fn v1_a_user_that_is_deleted_during_a_restore_stays_deleted() {
    testing::needs!("redis-server", "redis-cli", "script");
    let (cluster, _proxy) = &after_a_backup(1);
    // The command waits for its confirmation, which needs a terminal.
    let restore = format!("'{CTL}' snapshot restore backup --skip-save");
    let answer = "until [ -e deleted ]; do sleep 0.1; done; echo yes";
    let script = format!(r#"({answer}) | script -qefc "{restore}" /dev/null"#);
    let mut command = cluster.spawn("restore", cluster.command("sh", "-c").arg(script));
    cluster.wait_for_log("restore", "the present Redis users stay in force");
    wait_for_reply(cluster, "admin", "acl deluser newcomer", "1");
    fs::write(cluster.path("deleted"), "").unwrap();
    assert_eq!(command.exit_code(), Some(1));
    cluster.wait_for_log("restore", "nothing was restored: the Redis users have changed");
    wait_for_reply(cluster, "admin", "get k", "new");
    cluster.ctl("snapshot restore backup --yes").succeeds();
    wait_for_reply(cluster, "admin", "get k", "old");
    wait_for_reply(cluster, "admin", "acl users", "admin\ndefault");
}

#[test]
fn a_bootstrap_admits_the_users_of_a_backup_only_on_request() {
    testing::needs!("redis-server", "redis-cli");
    let (old, _proxy) = &after_a_backup(1);
    let cluster = &nodes(1).steady().on_disk().service("redis").create();
    fs::copy(old.path("backup"), cluster.path("backup")).unwrap();
    let refused = run(&mut cluster.node_command(1, "--restore backup")).exits(1);
    refused.warns("the backup has the users [admin, default, leaver]").warns("Add --restore-users");
    cluster.start_with(1, "--restore backup --restore-users");
    cluster.wait_until_ready(1);
    let proxy = start_proxy(cluster, "proxy", "");
    wait_for_reply(cluster, "leaver", "get k", "old");
    drop(proxy);

    write_acl_file(cluster, "user default off\nuser admin on >admin ~* &* +@all\n");
    let _proxy = start_proxy(cluster, "replacing", " --acl-file users.acl --replace-users");
    wait_for_reply(cluster, "admin", "acl users", "admin\ndefault");
}
