//! `hovercraft-ctl server put`, `signal` and `export`, and the data directory at a start and a restart.

use std::fs;

use hovercraft_client::Kind;
use hovercraft_config::Cluster;
use hovercraft_testkit::os::{Output, built};
use hovercraft_testkit::processes::patient;
use server_service::control::Control;

use crate::host_files::{ON_DISK, Shell};
use crate::support::*;

/// The request with which tools of release 0.2.0 begin a trial. It ends with a token.
const TRIAL: &[u8] = b"SRV\x01\x0212345678";

/// A shell whose data directory is `files`, which `script` fills.
fn with_data(commands: [&str; 2], fields: &str, script: &str) -> Shell {
    Shell::prepared(Shell::builder(commands).config(fields).steady(), |nodes| {
        nodes.edit("ports:", &format!("data: {:?}, ports:", nodes.path("files")));
        on_host(nodes, &format!("mkdir files; cd files; {script}"));
    })
}

#[test]
fn many_files_move_in_with_their_times_and_links_and_are_replayed() {
    let script = "seq -f %0200g 700 | xargs touch; echo one >a; ln a b; touch -d @1000 a";
    let shell = with_data([":"; 2], ON_DISK, script);
    let show = "ls | wc -l; stat -c '%h %Y' b; cat b";
    assert_eq!(shell.run(show), "702 2 1000 one");
    on_host(&shell.nodes, "rm -r files");
    server(&shell.nodes, "restart --yes --signal INT").succeeds();
    shell.power_cycle();
    assert_eq!(shell.run(show), "702 2 1000 one");
}

#[test]
fn a_file_and_a_signal_reach_every_node_through_the_log() {
    let shell = with_data([":"; 2], ON_DISK, "echo old >conf; chmod 640 conf; ln -s /etc etc");
    let nodes = &shell.nodes;
    on_host(nodes, "echo new >new; head -c 262144 /dev/zero >long; head -c 262000 long >fits");
    server(nodes, "put new conf").succeeds().prints("replaced conf with 4 bytes");
    let line = format!("put fits {} --mode 755 --json", nodes.path("files/fits").display());
    assert_eq!(server(nodes, &line).succeeds().json()["replaced"], false);
    for (line, code, cause) in [
        ("put new ../x", 1, "is not the name of a file"),
        ("put new /etc/hosts", 1, "is not within `data`"),
        ("put new etc/hosts", 1, "etc is a symbolic link"),
        ("put long conf", 1, "Raise limits.request_max"),
        ("put new conf --mode 4755", 2, "up to 777"),
        ("put missing conf", 2, "cannot read missing"),
        ("signal STOP", 2, "use one of"),
    ] {
        server(nodes, line).exits(code).warns(cause);
    }
    server(nodes, "signal HUP").succeeds();
    (1..=3).for_each(|id| drop(nodes.wait_for_log(id, "hangup")));
    shell.power_cycle();
    assert_eq!(shell.run("cat conf; stat -c '%a %s' conf fits"), "new 640 4 755 262000");
}

#[test]
fn a_restart_is_tried_on_the_data_that_the_old_server_leaves() {
    let at_start = "grep -q good conf && mkdir lock";
    let shell = with_data([at_start, "rmdir lock"], "", "echo good >conf; touch -d @1000 conf");
    let nodes = &shell.nodes;
    server(nodes, "restart --yes --grace 0").exits(1).warns("File exists");
    shell.run("echo bad >conf");
    server(nodes, "restart --yes --signal INT")
        .exits(1)
        .warns("cannot run the server")
        .warns("server put");
    assert_eq!(control(nodes).status().unwrap().starts, 1);

    on_host(nodes, "echo very good >files/conf; echo edit >files/other");
    server(nodes, "put files/conf conf").succeeds();
    let edits = format!("node 1, node 2, node 3: {}. Use", nodes.path("files/other").display());
    server(nodes, "restart --yes --signal INT").succeeds().warns(&edits);
    assert_eq!(shell.run("cat conf; ls"), "very good conf lock");

    // Without an access list, a trial needs no permit.
    let builder = patient(&nodes.config()).request_timeout(PATIENCE);
    let answer = builder.connect().unwrap().call(Kind::Read, TRIAL);
    assert!(!String::from_utf8_lossy(&answer.unwrap().body).contains("no operator"));
}

#[test]
fn the_data_is_exported_from_the_cluster_and_from_a_backup() {
    let shell = with_data([":", "echo clean >exit"], "", ":");
    let nodes = &shell.nodes;
    shell.run("echo one >a; ln -s $H space; echo row >space/table");
    server(nodes, "export out").exits(1).warns("/host/table\nTo export without them");
    let omit = format!("--omit {}", shell.host.display());
    server(nodes, &format!("export out {omit}")).succeeds().warns("out/space");
    shell.run("echo two >a; rm space/table");
    server(nodes, "export out/").exits(1).warns("out exists");
    nodes.ctl("--timeout 30s snapshot save backup").succeeds().prints("restores       yes");
    assert_eq!(shell.run("cat a"), "two");
    nodes.kill_all();

    on_host(nodes, "rm cluster.ron; head -c 100000 backup >cut");
    server(nodes, "export failed --from cut").exits(1);
    server(nodes, "export missing/failed --from backup").exits(1).warns("Its parent must be");
    server(nodes, "export failed --from backup --signal TERM").exits(1).warns("did not exit");
    server(nodes, "export stopped --from backup --signal INT").succeeds();
    assert_eq!(
        on_host(nodes, "echo $(cat out/a stopped/a stopped/exit) $(ls out)"),
        "one two clean a space"
    );
    assert_eq!(on_host(nodes, "find . -maxdepth 1 -name failed -o -name '.hovercraft-*'"), "");
}

#[test]
fn a_failed_shutdown_is_reported_and_an_export_has_room_for_its_shutdown() {
    let shell = with_data([":", "test ! -e broken && head -c 99999 /dev/zero >saved"], "", ":");
    let nodes = &shell.nodes;
    shell.run("touch broken");
    server(nodes, "export out --signal INT").exits(1).warns("status 1, so its shutdown has failed");
    server(nodes, "restart --yes --signal INT")
        .succeeds()
        .warns("the old server exited with status 1");

    shell.run("rm broken");
    nodes.edit("ports:", r#"disk_max: "16MiB", ports:"#);
    nodes.ctl_until("settings apply", Output::is_success);
    assert_eq!(shell.run("head -c 17M /dev/zero 2>/dev/null >file || echo full"), "full");
    server(nodes, "export out --signal INT").succeeds();
    assert_eq!(fs::metadata(nodes.path("out/saved")).unwrap().len(), 99_999);
}

#[test]
fn only_an_operator_restarts_changes_or_exports_the_server() {
    testing::needs!("memcached");
    let nodes = &serving(MEMCACHED).steady().create();
    let keys =
        ["read", "write", "operate"].map(|it| format!("(name: {it:?}, may: {it}, file: {it:?})"));
    nodes.edit("authentication: off", &format!("clients: (keys: [{}])", keys.join(", ")));
    on_host(
        nodes,
        "umask 077; for key in read write operate; do echo $key | sha256sum | cut -c-64 >$key; done",
    );
    nodes.start_all();
    let config = Cluster::load(&nodes.path("cluster.ron")).unwrap();
    let builder = patient(&config).request_timeout(PATIENCE).key("write");
    let mut writer = Control::of(&builder).unwrap();
    wait_for("the first start", || writer.start().ok());
    let under = |key, line: &str| {
        let mut command =
            nodes.command(built("hovercraft-ctl"), &format!("--timeout 30s server {line}"));
        run(command.env("HOVERCRAFT_KEY", key))
    };
    let lines = ["signal WINCH", "put cluster.ron file", "export out", "restart --yes"];
    for key in ["read", "write"] {
        lines.into_iter().for_each(|line| drop(under(key, line).exits(1).warns("operate")));
    }

    // Tools of release 0.2.0 send a restart without asking first. Its checksum does not matter here.
    let answer = builder.connect().unwrap().call(Kind::Write, b"SRV\x01\x04").unwrap();
    assert!(String::from_utf8_lossy(&answer.body).contains("`may: operate`"));
    // A trial copies the data, although its request is a read.
    let mut reader = builder.connect().unwrap();
    let answer = reader.call(Kind::Read, TRIAL).unwrap();
    assert!(String::from_utf8_lossy(&answer.body).contains("no operator has permitted this trial"));
    assert_eq!(writer.status().unwrap().starts, 1);
    lines.into_iter().for_each(|line| drop(under("operate", line).succeeds()));
    assert!(fs::exists(nodes.path("out/file")).unwrap());
}
