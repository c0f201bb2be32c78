//! Servers on an image.

use std::fs;
use std::net::SocketAddr;

use hovercraft_client::Kind;
use hovercraft_config::Cluster;
use hovercraft_testkit::os::built;
use hovercraft_testkit::processes::{OBSERVER, patient};
use server_host::image::Image;
use server_service::wire::Phase;

use crate::host_files::{ON_DISK, Shell};
use crate::support::*;

/// The hosts have neither this program nor these directories.
const SECTION: &str = r#"command: ["/only-in-image/shell"], ports: [7000], data: "/only-in-image/data",
    scratch: ["/var/log/shell"]"#;

/// Fills `tree` with shell.c, some tools and their libraries.
const INSTALL: &str = concat!(
    "mkdir -p tree/only-in-image tree/srv/archive; cc -o tree/only-in-image/shell ",
    env!("CARGO_MANIFEST_DIR"),
    r"/tests/shell.c
    tools='/bin/sh /bin/cat /bin/chmod /bin/ln /bin/mv /bin/rm /bin/touch'
    cp -L --parents $tools $(ldd $tools | grep -o '/[^ ]* (' | tr -d '(' | sort -u) tree"
);

/// Makes the image `NAME.image`, whose file /srv/version contains its name.
pub(crate) fn make_image(nodes: &TestCluster, name: &str) -> Image {
    if !nodes.path("tree").exists() {
        on_host(nodes, INSTALL);
    }
    on_host(nodes, &format!("echo {name} >tree/srv/version; echo {name} >tree/srv/unread"));
    Image::pack(nodes.path("tree"), nodes.path(format!("{name}.image"))).unwrap()
}

/// Starts a cluster, and a server on the image `one` whose `data` has the linked files `a` and `b`.
pub(crate) fn started(fields: &str) -> (TestCluster, Process, SocketAddr) {
    let nodes = serving_an_image(SECTION).config(fields).steady().start();
    make_image(&nodes, "one");
    on_host(&nodes, "mkdir files; echo first >files/a; ln files/a files/b");
    nodes.leader();
    server(&nodes, "start --image one.image --data files").succeeds().without_warning();
    on_host(&nodes, "rm -r files");
    let (proxy, address) = proxy(&nodes, "proxy");
    (nodes, proxy, address)
}

/// Returns the commands' output as one line.
pub(crate) fn shell(address: SocketAddr, commands: &str) -> String {
    ask(&connect(address), &format!("echo $( {{ {commands}; }} 2>&1)\n"), 1)
}

/// Waits until a node or an observer runs the server on this image.
fn await_image(nodes: &TestCluster, id: u8, image: &Image) {
    let control = control(nodes);
    wait_until("the image", || {
        control.status_of(nodes.admin(id)).is_ok_and(|it| it.image == Some(image.hash()))
    });
}

/// Sends a part of the upload of a root image, and returns the number of bytes that the cluster then has.
fn upload(nodes: &TestCluster, image: &Image, offset: u64, bytes: &[u8]) -> u64 {
    let (numbers, len) = ([image.size(), offset].map(u64::to_be_bytes), u32::try_from(bytes.len()));
    let fields = [&image.hash(), numbers.as_flattened(), &len.unwrap().to_be_bytes(), bytes];
    let request = [b"SRV\x01\x11\0", &fields.concat()[..]].concat();
    let reply = nodes.client().call(Kind::Write, &request).unwrap().body;
    u64::from_be_bytes(reply[1..].try_into().unwrap())
}

#[test]
fn only_data_and_the_scratch_directories_are_writable() {
    let (nodes, _proxy, address) = started("");
    assert_eq!(shell(address, "cat /srv/version; echo second >>a; cat b"), "one first second");
    assert_eq!(shell(address, &format!("test -e {:?} || echo no", nodes.path("tree"))), "no");
    for write in [
        "echo >/srv/archive/new",
        "echo >/srv/version",
        "echo >>/srv/unread",
        "echo >/etc/passwd",
        "echo >/var/log/other",
        "echo >/dev/new",
        "ln -s /srv/version link; echo >link",
        "ln a /srv/archive/",
        "ln -s a /srv/archive/",
        "mv a /srv/archive/",
        "mv /srv/version .",
        "mv /only-in-image/data /tmp/",
        "rm -f /srv/version",
        "rm -df /srv/archive",
        "chmod 600 /srv/version",
        "touch /srv",
    ] {
        let output = shell(address, write);
        assert!(output.ends_with("Read-only file system"), "{write}: {output}");
    }
    assert!(shell(address, "ln /srv/version .").ends_with("Invalid cross-device link"));
    assert_eq!(shell(address, "test -w /srv || cat /srv/version /srv/unread >/dev/null"), "");
    assert_eq!(
        shell(address, "cat /srv/version /srv/unread; echo /srv/archive/*"),
        "one one /srv/archive/*"
    );

    let scratch = "/tmp/f /var/tmp/f /run/f /dev/shm/f /var/log/shell/f";
    assert_eq!(shell(address, &format!("touch {scratch}")), "");
    assert_eq!(server(&nodes, "status --json").json()[0]["outside_data"].to_string(), "[]");
    server(&nodes, "export out --signal INT").succeeds();
    assert_eq!(on_host(&nodes, "cat out/b"), "first\nsecond");
    server(&nodes, "restart --yes --signal INT").succeeds().without_warning();
    let left = format!("for f in {scratch} a; do test -e $f && echo $f; done; cat /srv/version");
    assert_eq!(shell(address, &left), "a one");
}

#[test]
fn scratch_files_that_data_links_to_are_lost_only_with_permission() {
    let (nodes, _proxy, address) = started("");
    let files = "touch /var/tmp/table /run/far /dev/shm/near /tmp/unlinked";
    let links = "ln -s /var/tmp space; ln -s /run/far /var/tmp/on; ln -s /dev/shm/near /tmp/via; \
                 ln -s ../../tmp/via chain; ln -s loop loop; ln -s /dev/stdout log";
    assert_eq!(shell(address, &format!("{files}; {links}")), "");
    assert_eq!(
        server(&nodes, "status --json").json()[0]["outside_data"].to_string(),
        r#"["/dev/shm/near","/run/far","/tmp/via","/var/tmp/on","/var/tmp/table"]"#
    );
    server(&nodes, "export out").exits(1).warns("/var/tmp/table");
    server(&nodes, "restart --yes --signal INT").exits(1).warns("/var/tmp/table");
    let each = |flag| {
        ["/dev/shm", "/run", "/tmp/via", "/var/tmp"]
            .map(|path| format!("--{flag} {path}"))
            .join(" ")
    };
    server(&nodes, &format!("export out {}", each("omit"))).succeeds();
    server(&nodes, &format!("restart --yes --signal INT {}", each("discard"))).succeeds();

    // The file appears in the grace period, because the server ignores SIGTERM.
    let line = "--timeout 30s server restart --yes --grace 1h";
    let mut restart = nodes.spawn("restart", &mut nodes.command(built("hovercraft-ctl"), line));
    let (client, mut control) = (connect(address), control(&nodes));
    wait_until("the grace period", || control.status().unwrap().phase == Phase::Stopping);
    assert_eq!(ask(&client, "echo late >space/late; echo done\n", 1), "done");
    server(&nodes, "signal INT --yes").succeeds();
    assert_eq!(restart.exit_code(), Some(1));
    assert!(nodes.log("restart").contains("the restart was cancelled"));
    assert_eq!(shell(address, "cat space/late"), "late");
}

#[test]
fn a_start_refuses_links_whose_targets_the_server_would_lack() {
    let nodes = &serving_an_image(SECTION).steady().start();
    make_image(nodes, "one");
    on_host(
        nodes,
        "mkdir -p files/wal; cd files; ln -s ../../space wal/relative; ln -s /mnt/wal absolute
        ln -s /srv/archive empty; ln -s ../wal wal/fine1; ln -s /only-in-image/data/wal fine2
        ln -s /srv/version fine3; ln -s ../shell fine4; ln -s /dev/null fine5",
    );
    nodes.leader();
    let start = "start --image one.image --data files";
    let links = "targets:\n  absolute -> /mnt/wal\n  empty -> /srv/archive\n  \
                 wal/relative -> /only-in-image/space\nMove";
    server(nodes, start).exits(1).warns("nothing was uploaded").warns(links);
    server(nodes, &format!("{start} --allow-broken-links"))
        .succeeds()
        .warns("absolute -> /mnt/wal");
}

#[test]
fn the_image_reaches_a_replay_a_new_node_an_observer_and_a_recovery() {
    let (nodes, proxy_process, address) = started(ON_DISK);
    let image = Image::open(nodes.path("one.image")).unwrap();
    on_host(&nodes, "rm -r one.image tree");
    wait_for_snapshots(&nodes);
    let client = connect(address);
    assert_eq!(ask(&client, "v=$(cat /srv/version); echo $v >c; echo $v\n", 1), "one");
    nodes.kill_all();
    fs::remove_dir_all(nodes.path("data/3")).unwrap();
    nodes.start_all();
    nodes.start(OBSERVER);
    [3, OBSERVER].into_iter().for_each(|id| await_image(&nodes, id, &image));
    assert_eq!(ask(&client, "echo $v $(cat c /srv/unread)\n", 1), "one one one");
    nodes.ctl_until("compare", |it| it.is_success());
    assert_eq!(on_host(&nodes, "ls data/*/server | grep -v -e : -e last-step || :"), "");

    drop(proxy_process);
    nodes.kill_all();
    nodes.kill(OBSERVER);
    let recover = "recover --config cluster.ron --output backup data/1 data/2";
    run(&mut nodes.command(built("hovercraft-node"), recover)).succeeds();
    fs::remove_dir_all(nodes.path("data")).unwrap();
    nodes.start_all_with("--restore backup");
    let (_proxy, address) = proxy(&nodes, "restored");
    assert_eq!(shell(address, "touch d; cat c"), "one");
}

#[test]
fn a_restart_names_a_new_image_and_a_bad_one_changes_nothing() {
    let (nodes, _proxy, address) = started(ON_DISK);
    let two = make_image(&nodes, "two");
    on_host(&nodes, "rm tree/only-in-image/shell; cp two.image corrupt.image");
    on_host(&nodes, "printf damage | dd of=corrupt.image bs=1 seek=999 conv=notrunc");
    make_image(&nodes, "empty");
    let restart =
        |name| server(&nodes, &format!("restart --yes --signal INT --image {name}.image"));
    restart("corrupt").exits(1).warns("its checksum is wrong");
    restart("empty").exits(1).warns("was not restarted").warns("status 127");
    server(&nodes, "start --image two.image").exits(1).warns("has started already");
    assert_eq!(control(&nodes).status().unwrap().starts, 1);

    assert_eq!(shell(address, "cat /srv/version >>a"), "");
    let absent = nodes.followers()[0];
    nodes.kill(absent);
    restart("two").succeeds();
    assert_eq!(shell(address, "cat b /srv/version"), "first one two");
    nodes.start(absent);
    await_image(&nodes, absent, &two);
    server(&nodes, "status").prints(&on_host(&nodes, "sha256sum two.image | cut -c-64"));
    assert!(!nodes.log("proxy").contains("own files"));
}

#[test]
fn a_pending_restart_keeps_its_image_in_a_snapshot() {
    let (nodes, _proxy, address) = started("");
    let two = make_image(&nodes, "two");
    // The server ignores SIGTERM.
    let line = "--timeout 30s server restart --yes --image two.image --grace 1h";
    let command = nodes.spawn("restart", &mut nodes.command(built("hovercraft-ctl"), line));
    let mut control = control(&nodes);
    wait_until("the grace period", || control.status().unwrap().phase == Phase::Stopping);
    drop(command);
    nodes.ctl("--timeout 30s snapshot save backup").succeeds();
    assert_eq!(shell(address, "cat /srv/version"), "one");
    drop(control);
    nodes.kill_all();
    nodes.start_all_with("--restore backup");
    nodes.leader();
    server(&nodes, "signal INT --yes").succeeds();
    (1..=3).for_each(|id| await_image(&nodes, id, &two));
}

#[test]
fn a_restart_fails_if_a_second_one_drops_its_image() {
    let (nodes, _proxy, address) = started("");
    make_image(&nodes, "two");
    let line = "--timeout 30s server restart --yes --image two.image --grace 1h";
    let mut first = nodes.spawn("first", &mut nodes.command(built("hovercraft-ctl"), line));
    let mut control = control(&nodes);
    wait_until("the grace period", || control.status().unwrap().phase == Phase::Stopping);
    server(&nodes, "restart --yes --signal INT").succeeds();
    assert_eq!(first.exit_code(), Some(1));
    assert!(nodes.log("first").contains("another restart has replaced this one"));
    assert_eq!(shell(address, "cat /srv/version"), "one");
}

#[test]
fn a_server_moves_from_the_hosts_files_to_an_image() {
    let old = Shell::new([":"; 2], ON_DISK);
    let nodes = &old.nodes;
    assert!(nodes.log("proxy").contains("`hovercraft-ctl server restart --image FILE`"));
    server(nodes, "status").prints("warning: the server reads each host's own files");
    assert_eq!(old.run("mv $H/file moved; echo kept >a; echo >$H/outside"), "");
    let image = make_image(nodes, "one");
    nodes.edit(&format!("{:?}", nodes.path("shell")), r#""/only-in-image/shell""#);
    nodes.edit("needs_image: false,", "");
    nodes.ctl_until("settings apply", |it| it.is_success());
    server(nodes, "restart --yes --signal INT").exits(1).warns("restart --image FILE");
    let restart = "restart --yes --signal INT --image one.image";
    server(nodes, restart).exits(1).warns("host/outside");
    let links = "ln -s $H/table space; ln -s /srv/version fine; cat space";
    on_host(nodes, "echo read >host/table");
    assert_eq!(old.run(links), "read");
    server(nodes, &format!("{restart} --discard {}/outside", old.host.display()))
        .exits(1)
        .warns(&format!("1 in all: /data/space -> {}/table.", old.host.display()));
    server(nodes, &format!("{restart} --discard {}", old.host.display())).succeeds();
    on_host(nodes, "rm -r shell host tree");
    let show = "cat a moved /srv/version";
    assert_eq!(old.run(show), "kept old one");
    old.power_cycle();
    assert_eq!(old.run(show), "kept old one");
    (1..=3).for_each(|id| await_image(nodes, id, &image));
}

#[test]
fn an_upload_resumes_after_a_snapshot_and_wrong_bytes_are_discarded() {
    let nodes = &serving_an_image(SECTION).steady().start();
    let image = make_image(nodes, "one");
    let mut early = spawn_proxy(nodes, "early");
    assert_eq!(early.exit_code(), Some(1));
    assert!(nodes.log("early").contains("`hovercraft-ctl server start --image FILE`"));
    server(nodes, "restart --yes").exits(1).warns("server start --image FILE");

    let bytes = fs::read(nodes.path("one.image")).unwrap();
    let (head, tail) = bytes.split_at(1_000);
    assert_eq!([upload(nodes, &image, 0, &[]), upload(nodes, &image, 0, head)], [0, 1_000]);
    assert_eq!(upload(nodes, &image, 0, head), 1_000, "a repeated part is ignored");
    assert_eq!(upload(nodes, &image, 1_000, &[!tail[0]]), 1_001);
    nodes.ctl("--timeout 30s snapshot save backup").succeeds();
    nodes.kill_all();
    nodes.start_all_with("--restore backup");
    assert_eq!(upload(nodes, &image, 0, &[]), 1_001);
    let space = nodes.client().call(Kind::Read, b"SRV\x01\x09").unwrap().body;
    assert!(space.ends_with(&[&image.hash()[..], &1_001_u64.to_be_bytes()].concat()));
    // The command continues after the wrong byte.
    server(nodes, "start --image one.image").exits(1).warns("has discarded the upload");
    assert_eq!(control(nodes).status().unwrap().starts, 0);

    assert_eq!([upload(nodes, &image, 0, &[]), upload(nodes, &image, 0, head)], [0, 1_000]);
    server(nodes, "start --image one.image").succeeds().prints("an empty `data`");
    let (_proxy, address) = proxy(nodes, "proxy");
    assert_eq!(shell(address, "echo *; cat /srv/version"), "* one");
}

#[test]
fn only_an_operator_uploads_or_starts_an_image() {
    let nodes = &serving_an_image(SECTION).steady().create();
    let keys = ["write", "operate"].map(|it| format!("(name: {it:?}, may: {it}, file: {it:?})"));
    nodes.edit("authentication: off", &format!("clients: (keys: [{}])", keys.join(", ")));
    on_host(
        nodes,
        "umask 077; for key in write operate; do echo $key | sha256sum | cut -c-64 >$key; done",
    );
    nodes.start_all();
    make_image(nodes, "one");
    let config = Cluster::load(&nodes.path("cluster.ron")).unwrap();
    let mut writer = patient(&config).request_timeout(PATIENCE).key("write").connect().unwrap();
    for request in [b"SRV\x01\x11", b"SRV\x01\x12"] {
        let answer = writer.call(Kind::Write, request).unwrap();
        assert!(String::from_utf8_lossy(&answer.body).contains("`may: operate`"));
    }
    let start_as = |key| {
        let line = "--timeout 30s server start --image one.image";
        run(nodes.command(built("hovercraft-ctl"), line).env("HOVERCRAFT_KEY", key))
    };
    start_as("write").exits(1).warns("`may: operate`");
    start_as("operate").succeeds();
}
