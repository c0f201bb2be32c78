//! `hovercraft-ctl clients add`, `revoke` and `list` on real nodes (HC16h).

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt as _, chown};

use hovercraft_config::Encryption;

use crate::support::*;

/// Like a cluster from `init`. Its keys are `read`, `write` and `operate`.
fn secure(count: u8) -> TestCluster {
    let builder = nodes(count).steady().on_disk().config(EARLY_SNAPSHOTS);
    let cluster = builder.encryption(Encryption::Required).start();
    cluster.ctl_until("clients list", |it| it.stdout.contains("operate"));
    cluster
}

fn client(cluster: &TestCluster, file: &str) -> Client {
    patient(&with_key(cluster, Some(file))).connect().unwrap()
}

fn is_admitted(cluster: &TestCluster, file: &str) -> bool {
    let builder = Client::builder(&with_key(cluster, Some(file)));
    builder.connect_timeout(Duration::from_millis(500)).connect().is_ok()
}

fn under(cluster: &TestCluster, key: &str, line: &str) -> Output {
    run(cluster.command(CTL, line).env("HOVERCRAFT_KEY", key))
}

fn rows(cluster: &TestCluster) -> Vec<Value> {
    cluster.ctl_until("clients list --json", Output::is_success).json().as_array().unwrap().clone()
}

#[track_caller]
fn assert_keys(cluster: &TestCluster, names: &[&str]) {
    wait_until(&format!("the keys {names:?}"), || {
        rows(cluster).iter().map(|it| it["who"].as_str().unwrap()).eq(names.iter().copied())
    });
}

const WRITE_ENTRY: &str = r#"(name: "write", may: write, file: "write.key"), "#;

#[test]
fn keys_change_under_load_despite_interruptions_a_stopped_node_and_a_restart() {
    let cluster = &secure(3);
    // The operator has no other key, and the nodes' file never changes.
    fs::create_dir(cluster.path("desk")).unwrap();
    for name in ["cluster.ron", "operate.key"] {
        fs::copy(cluster.path(name), cluster.path("desk").join(name)).unwrap();
    }
    let line = |words: &str| format!("--config desk/cluster.ron clients {words}");
    let (mut load, mut count, down) = (cluster.client(), 0, cluster.followers()[0]);
    let mut old = client(cluster, "write.key");
    cluster.kill(down);
    let increment = || {
        count += 1;
        assert_eq!(increment_once(&mut load, b"n"), count);
    };
    meanwhile(increment, || {
        assert_eq!(interrupt_ctl(cluster, &line("add shop")), Some(0));
        put(&mut old, b"k", b"v");
        assert_eq!(interrupt_ctl(cluster, &line("revoke write")), Some(0));
        concurrently(["add a", "add b", "add c --may read", "revoke read"], |words| {
            cluster.ctl(&line(words)).succeeds();
        });
    });
    let expected = ["a", "b", "c", "operate", "shop"];
    assert_keys(cluster, &expected);
    let (file, text) = (cluster.path("shop.key"), fs::read_to_string(cluster.path("shop.key")));
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let said = cluster.ctl(&line("add shop")).succeeds().prints("HOVERCRAFT_KEY=/").text();
    let advised = said.split("HOVERCRAFT_KEY=").nth(1).unwrap().lines().next().unwrap();
    under(cluster, advised, "clients list").succeeds().prints("revoked: write");
    let secret = text.unwrap().lines().last().unwrap().to_owned();
    assert!(!said.contains(&secret) && ALL.iter().all(|&id| !cluster.log(id).contains(&secret)));

    // Enough for a snapshot.
    let mut shop = client(cluster, "shop.key");
    (0..20).for_each(|_| _ = put(&mut shop, b"k", &[7; 100_000]));
    cluster.kill_all();
    cluster.start_all();
    assert_eq!(increment_once(&mut shop, b"n"), count + 1);
    cluster.ctl_until(&format!("transfer --to {down}"), Output::is_success);
    assert_keys(cluster, &expected);
    assert!(!is_admitted(cluster, "write.key") && !is_admitted(cluster, "read.key"));
    health_says(cluster, "key read is revoked");
    assert!(!health_says(cluster, "key write is revoked").stdout.contains("differs"));
}

#[test]
fn a_stale_file_undoes_no_change_and_a_corrected_one_applies() {
    let cluster = &secure(1);
    cluster.ctl("clients add shop").succeeds();
    cluster.ctl("clients revoke write").succeeds();
    cluster.ctl("clients apply").exits(1).warns("write was revoked").warns("shop was added");
    assert_keys(cluster, &["operate", "read", "shop"]);

    let shop = r#"(name: "shop", may: write, file: "shop.key"), "#;
    cluster.edit(WRITE_ENTRY, shop);
    cluster.edit(r#"(name: "read", may: read, file: "read.key"), "#, "");
    health_says(cluster, "access list differs");
    cluster.ctl("clients apply").succeeds();
    assert_keys(cluster, &["operate", "shop"]);
    assert!(!cluster.ctl("health").stdout.contains("cluster.ron"));
    cluster.edit(shop, WRITE_ENTRY);
    cluster.ctl("clients apply").exits(1).warns("write was revoked").warns("shop was added");
}

#[test]
fn apply_uses_hkdf_unless_the_leader_is_of_an_earlier_release() {
    let cluster = &nodes(1).client_keys().start();
    cluster.ctl_until("clients list", Output::is_success);
    let members = cluster.get(1, "/members");
    cluster.kill(1);
    let listener = wait_for("the free port", || TcpListener::bind(cluster.admin(1)).ok());
    // The leader of the first attempt runs 0.3.0, and does not commit the list.
    let leader = thread::spawn(move || {
        let mut forms = Vec::new();
        while forms.len() < 2 {
            let mut stream = listener.accept().unwrap().0;
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            let (challenge, is_earlier) = ("00".repeat(16), forms.is_empty());
            let (status, body) = match head[0].split(' ').nth(1).unwrap() {
                "/members" => (200, members.clone()),
                "/challenge" if is_earlier => (200, json!({"challenge": challenge}).to_string()),
                "/challenge" => (200, json!({"challenge": challenge, "hkdf": true}).to_string()),
                path => {
                    let version = &path.strip_prefix("/clients/apply?list=").unwrap()[..2];
                    let mac = head.iter().find_map(|it| it.strip_prefix("Hovercraft-Mac: "));
                    forms.push(format!("version {version}, {} digits", mac.unwrap().len()));
                    (if is_earlier { 503 } else { 200 }, String::new())
                }
            };
            let text =
                format!("HTTP/1.1 {status} -\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            stream.write_all(text.as_bytes()).unwrap();
        }
        forms
    });
    cluster.ctl("clients apply").succeeds();
    assert_eq!(leader.join().unwrap(), ["version 01, 32 digits", "version 03, 64 digits"]);
}

#[test]
fn a_refusal_changes_nothing() {
    let cluster = &secure(1);
    let refused = |line: &str, why| drop(cluster.ctl(line).exits(1).warns(why));
    let before = fs::read(cluster.path("write.key")).unwrap();
    refused("clients add other --output write.key", "never overwritten");
    assert_eq!(fs::read(cluster.path("write.key")).unwrap(), before);
    refused("clients add write --output new.key", "already has a key named write");
    refused("clients add new --output absent/new.key", "--output");
    refused("clients revoke typo", "no key named typo");
    cluster.ctl("clients add a/b").exits(2);
    under(cluster, "write", "clients add new").exits(1).warns("may operate");
    under(cluster, "operate", "clients revoke operate").exits(1).warns("could no longer operate");
    assert!(!cluster.path("new.key").exists());
    assert_keys(cluster, &["operate", "read", "write"]);

    cluster.ctl("clients add next --may operate").succeeds();
    refused("clients add next --may read", "which may operate");
    for name in ["operate", "read", "write"] {
        under(cluster, "next.key", &format!("clients revoke {name}")).succeeds();
    }
    refused("clients revoke next", "last client key");
    cluster.ctl("clients add shop").succeeds();
    cluster.ctl("clients revoke shop").succeeds();
    refused("clients add shop", "was revoked");
    fs::remove_file(cluster.path("shop.key")).unwrap();
    cluster.ctl("clients add shop").succeeds();
}

#[test]
fn hc16i_only_a_node_with_an_access_list_starts_without_a_key_file() {
    let cluster = &secure(1);
    cluster.ctl("clients revoke write").succeeds().prints("remove that entry before you delete");
    health_says(cluster, "before you delete its file");
    cluster.ctl("snapshot save backup").succeeds();
    cluster.kill_all();
    fs::remove_file(cluster.path("write.key")).unwrap();
    let refused = |options| {
        run(&mut cluster.node_command(1, options)).exits(2).warns("write.key: cannot be read");
    };
    ["--check-config", "--restore backup"].into_iter().for_each(refused);
    cluster.start_all();
    cluster.wait_for_log(1, "a client key file is missing");
    assert_keys(cluster, &["operate", "read"]);
    put(&mut client(cluster, "operate.key"), b"k", b"v");

    cluster.kill_all();
    fs::remove_dir_all(cluster.path("data")).unwrap();
    refused("");
    assert!(!cluster.path("data").exists());
    cluster.edit(WRITE_ENTRY, "");
    cluster.start_all();
    cluster.bootstrap();
    assert_keys(cluster, &["operate", "read"]);
}

#[test]
fn hc16i_a_node_that_has_not_joined_needs_all_key_files() {
    let cluster = &secure(3);
    cluster.kill_all();
    fs::remove_dir_all(cluster.path("data")).unwrap();
    cluster.start_with(1, "");
    wait_until("the data directory", || cluster.status(1).is_some());
    cluster.kill(1);
    fs::remove_file(cluster.path("write.key")).unwrap();
    run(&mut cluster.node_command(1, "")).exits(2).warns("write.key: cannot be read");
}

#[test]
fn an_existing_file_is_used_only_if_it_is_private_and_never_silently() {
    let cluster = &secure(1);
    let (file, heading) =
        (cluster.path("shop.key"), "# Written by `hovercraft-ctl clients add shop`.");
    fs::write(&file, format!("{heading} Keep it secret.\n{}\n", "5a".repeat(32))).unwrap();
    let refused = || drop(cluster.ctl("clients add shop").exits(1).warns("another user"));
    let set_mode = |mode| fs::set_permissions(&file, fs::Permissions::from_mode(mode)).unwrap();
    for mode in [0o640, 0o602] {
        set_mode(mode);
        refused();
    }
    set_mode(0o600);
    if rustix::process::geteuid().is_root() {
        chown(&file, Some(1), None).unwrap();
        refused();
        chown(&file, Some(0), None).unwrap();
    }
    assert_keys(cluster, &["operate", "read", "write"]);
    cluster.ctl("clients add shop --json").succeeds().warns("using the key in");
    put(&mut client(cluster, "shop.key"), b"k", b"v");
}

#[test]
fn a_first_key_does_not_close_an_open_cluster() {
    let cluster = &nodes(1).start();
    cluster.leader();
    cluster.ctl("clients add shop").exits(1).warns("has no client keys");
    assert!(!cluster.path("shop.key").exists());
    put(&mut cluster.client(), b"k", b"v");
}

#[test]
fn a_change_in_memory_mode_warns_that_a_full_stop_undoes_it() {
    let cluster = &nodes(1).steady().encryption(Encryption::Required).start();
    cluster.ctl_until("clients revoke write", Output::is_success).warns("log in memory");
}

#[test]
fn a_restore_keeps_the_changes_before_its_backup() {
    let cluster = &secure(1);
    cluster.ctl("clients add shop").succeeds();
    cluster.ctl("clients revoke write").succeeds();
    cluster.ctl("clients revoke read").succeeds();
    put(&mut cluster.client(), b"k", b"v");
    cluster.ctl("snapshot save backup").succeeds();
    cluster.ctl("clients add later").succeeds();
    cluster.kill_all();
    fs::remove_dir_all(cluster.path("data")).unwrap();

    let revoked = run(&mut cluster.node_command(1, "--restore backup --restore-clients write"));
    revoked.exits(1).warns("was revoked before the backup");
    cluster.start_with(1, "--restore backup --restore-clients operate,shop");
    assert_value(&mut client(cluster, "shop.key"), b"k", b"v");
    assert_keys(cluster, &["operate", "shop"]);
    assert!(!is_admitted(cluster, "write.key"));
    cluster.ctl("clients add later").succeeds().warns("using the key");
    assert_value(&mut client(cluster, "later.key"), b"k", b"v");
    cluster.ctl("clients apply").exits(1).warns("write was revoked").warns("shop was added");
}

#[test]
fn a_restore_admits_only_the_keys_that_the_operator_names() {
    let cluster = &secure(1);
    cluster.ctl("clients add leaked").succeeds();
    cluster.ctl("clients add shop").succeeds();
    put(&mut cluster.client(), b"k", b"v");
    cluster.ctl("snapshot save backup").succeeds();
    cluster.ctl("clients revoke leaked").succeeds();
    cluster.ctl("clients revoke write").succeeds();
    cluster.kill_all();
    fs::remove_dir_all(cluster.path("data")).unwrap();

    let refused = |more: &str| {
        run(&mut cluster.node_command(1, &format!("--restore backup {more}"))).exits(1)
    };
    for more in ["", "--restore-changed-clients", "--restore-clients="] {
        refused(more).warns("--restore-clients").warns("[leaked, operate, read, shop, write]");
    }
    refused("--restore-clients shop,shpo").warns(r#"names "shpo""#);
    cluster.start_with(1, "--restore backup --restore-clients operate,read,shop");
    assert_value(&mut client(cluster, "shop.key"), b"k", b"v");
    assert_keys(cluster, &["operate", "read", "shop"]);
    assert!(!is_admitted(cluster, "leaked.key") && !is_admitted(cluster, "write.key"));
    cluster.ctl("clients apply").exits(1).warns("write was revoked");
}

#[test]
fn a_client_that_names_no_key_is_locked_out_with_the_key_that_may_write() {
    let cluster = &secure(1);
    let builder = Client::builder(&cluster.config()).key("").connect_timeout(PATIENCE);
    let mut client = builder.clone().request_timeout(PATIENCE).connect().unwrap();
    put(&mut client, b"k", b"v");
    // Without the cluster key, the tool needs the operator's.
    cluster.variant("remote.ron", &[("cluster.key", "absent.key")]);
    cluster.ctl("--config remote.ron clients revoke write").succeeds();
    let write = encoded(Request::Put { key: b"k", value: b"revoked" });
    assert!(client.call_within(Kind::Write, &write, Duration::from_millis(500)).is_err());
    assert!(builder.connect_timeout(Duration::from_millis(500)).connect().is_err());
    assert_value(&mut cluster.client(), b"k", b"v");
}

#[test]
fn every_program_refuses_a_key_that_all_users_can_read() {
    let cluster = &nodes(1).encryption(Encryption::Required).create();
    let expose = |name| fs::set_permissions(cluster.path(name), fs::Permissions::from_mode(0o644));
    expose("write.key").unwrap();
    let error = Client::builder(&cluster.config()).key("").connect().unwrap_err().to_string();
    assert!(error.contains("write.key: mode 644"), "{error}");
    expose("cluster.key").unwrap();
    cluster.ctl("status").exits(2).warns("cluster.key: mode 644");
    for name in ["cluster.key", "write.key"] {
        let said = run(&mut cluster.node_command(1, "")).exits(2).warns(name).stderr;
        let advice = said.split('`').nth(1).unwrap();
        run(cluster.command("sh", "-c").arg(advice)).succeeds();
    }
    cluster.start_all();
    put(&mut cluster.client(), b"k", b"v");
}

#[test]
fn a_restore_with_changed_clients_inherits_only_the_revocations() {
    let cluster = &secure(1);
    for words in ["add leaked", "add shop", "revoke write"] {
        cluster.ctl(&format!("clients {words}")).succeeds();
    }
    put(&mut cluster.client(), b"k", b"v");
    cluster.ctl("snapshot save backup").succeeds();
    cluster.ctl("clients revoke leaked").succeeds();
    cluster.kill_all();
    fs::remove_dir_all(cluster.path("data")).unwrap();
    let shop = r#"(name: "shop", may: write, file: "shop.key"), "#;
    cluster.edit(WRITE_ENTRY, &format!("{WRITE_ENTRY}{shop}"));

    cluster.start_with(
        1,
        "--restore backup --restore-changed-clients --restore-clients operate,read,shop",
    );
    assert_value(&mut client(cluster, "shop.key"), b"k", b"v");
    assert_keys(cluster, &["operate", "read", "shop"]);
    assert!(!is_admitted(cluster, "leaked.key") && !is_admitted(cluster, "write.key"));
    cluster.wait_for_log(1, "leaves out the added client keys [leaked]");
    cluster.ctl("clients add leaked").succeeds();
    assert_value(&mut client(cluster, "leaked.key"), b"k", b"v");
}

#[test]
fn the_list_shows_when_each_key_was_last_used() {
    let cluster = &secure(3);
    let unused = |name: &str| {
        rows(cluster).iter().find(|it| it["who"] == name).unwrap()["unused_seconds"].as_u64()
    };
    assert_eq!([unused("read"), unused("write")], [None, None]);
    cluster.ctl("clients list").succeeds().prints("not in the last");
    let mut writer = client(cluster, "write.key");
    put(&mut writer, b"k", b"v");
    // A use outlasts a change of the list.
    cluster.ctl("clients add shop").succeeds();
    wait_until("an older use", || unused("write").unwrap() >= 2);
    let began = Instant::now();
    assert_value(&mut writer, b"k", b"v");
    assert!(unused("write").unwrap() <= began.elapsed().as_secs());
    under(cluster, "read", "clients list").succeeds().prints("s ago");
    assert_eq!([unused("read").is_some(), unused("shop").is_some()], [true, false]);
}

#[test]
fn a_reload_says_that_it_ignores_a_changed_client_key() {
    let cluster = &secure(1);
    cluster.ctl("reload").succeeds().without_warning();
    fs::write(cluster.path("write.key"), "5a".repeat(32)).unwrap();
    cluster.ctl("reload").succeeds().warns("`reload` does not change it");
    cluster.ctl("clients apply").succeeds();
    cluster.ctl("reload").succeeds().without_warning();
    assert!(is_admitted(cluster, "write.key"));
}
