//! Real nodes that require client authentication (HC16), as an operator and clients see them.

use core::assert_matches;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use base64::Engine as _;
use hovercraft_client::{ClientBuilder, ConnectError, ListenError, Sources};
use hovercraft_config::{Cluster, Encryption};

use crate::support::*;

/// Three key files, each named after its permission.
const RIGHTS: [(&str, &str); 3] = [("read", "read"), ("write", "write"), ("operate", "operate")];

fn with_keys(builder: Builder) -> TestCluster {
    let cluster = builder.steady().config("idle: auto").create();
    create_client_keys(&cluster, &RIGHTS.map(|(name, _)| name));
    cluster
}

fn connect(
    cluster: &TestCluster,
    key: Option<&str>,
    patience: Duration,
) -> Result<Client, ConnectError> {
    let options =
        Options { connect_timeout: patience, request_timeout: patience, ..Options::default() };
    Client::connect(&with_key(cluster, key), &options)
}

fn is_let_in(cluster: &TestCluster, key: Option<&str>) -> bool {
    connect(cluster, key, Duration::from_millis(300)).is_ok()
}

fn under(cluster: &TestCluster, key: &str, line: &str) -> Output {
    run(cluster.command(CTL, line).env("HOVERCRAFT_KEY", key))
}

/// The status that a browser gets.
fn browse(cluster: &TestCluster, path: &str, password: &str) -> String {
    let both = base64::engine::general_purpose::STANDARD.encode(format!("me:{password}"));
    let (mut stream, mut answer) = (TcpStream::connect(cluster.admin(1)).unwrap(), String::new());
    write!(stream, "GET {path} HTTP/1.1\r\nAuthorization: Basic {both}\r\n\r\n").unwrap();
    stream.read_to_string(&mut answer).unwrap();
    answer[9..12].to_owned()
}

#[test]
fn each_key_may_what_the_file_says_and_strangers_nothing() {
    let cluster = &with_keys(nodes(3));
    list_clients(cluster, &RIGHTS, "");
    cluster.start_all();
    let [mut reader, mut writer] =
        ["read", "write"].map(|key| connect(cluster, Some(key), PATIENCE).unwrap());
    // Sizes around the packet boundaries, because signed packets hold less payload.
    for len in (1_400..1_445).chain(2_820..2_850).chain([100_000]) {
        put(&mut writer, b"k", &vec![7; len]);
        assert_value(&mut reader, b"k", &vec![7; len]);
    }
    for kind in [Kind::Write, Kind::Read] {
        let refused =
            reader.call(kind, &encoded(Request::Increment { key: b"n", by: 1 })).unwrap_err();
        assert!(!refused.may_have_been_executed() && refused.to_string().contains("only read"));
    }
    assert_eq!(increment(&mut writer, b"n", 500).last(), Some(&500));
    // A stall can outlast an attempt to connect.
    wait_for("count of both refusals", || {
        assert!(!is_let_in(cluster, None) && !is_let_in(cluster, Some("cluster.key")));
        let counted = cluster.report(1)?.counters.replica;
        (counted["clients_without_key"] > 0 && counted["clients_wrong_key"] > 0).then_some(())
    });

    let password = under(cluster, "read", "clients password").stdout;
    for path in ["/", "/cluster", "/status", "/config", "/members", "/clients", "/trace?last=1"] {
        let statuses = [&"0".repeat(32), &password].map(|it| browse(cluster, path, it));
        assert_eq!(statuses, ["401", "200"], "{path}");
    }
    for path in ["/state", "/audit?from=1", "/hash?index=1", "/output-hash?index=1"] {
        assert_eq!(browse(cluster, path, &password), "401", "{path}");
    }
    for path in ["/livez", "/readyz", "/metrics"] {
        assert_ne!(browse(cluster, path, ""), "401");
    }
    assert!(!under(cluster, "write", "reload").warns("needs a key that may operate").is_success());
    for (key, line) in [("read", "status"), ("read", "compare"), ("operate", "reload")] {
        wait_until(line, || under(cluster, key, line).is_success());
    }
}

#[test]
fn a_living_cluster_is_closed_and_a_key_stays_gone_whatever_files_say() {
    let cluster = &with_keys(nodes(3).on_disk().config(EARLY_SNAPSHOTS));
    cluster.start_all();
    let mut before = cluster.client();
    cluster.leader();
    list_clients(cluster, &RIGHTS, r#"(from: "127.0.0.0/8", may: write)"#);
    cluster.ctl("clients apply").succeeds().prints("127.0.0.0/8");
    let mut operator = connect(cluster, Some("operate"), PATIENCE).unwrap();
    assert_eq!([increment_once(&mut before, b"n"), increment_once(&mut operator, b"n")], [1, 2]);
    list_clients(cluster, &RIGHTS[2..], "");
    assert_eq!(interrupt_ctl(cluster, "clients apply"), Some(0));
    assert_eq!(cluster.ctl("clients apply").succeeds().stdout.lines().count(), 2);
    // Enough for a snapshot.
    (0..20).for_each(|_| _ = put(&mut operator, b"k", &[7; 100_000]));
    assert!(!is_let_in(cluster, None));
    cluster.kill_all();
    list_clients(cluster, &RIGHTS, "");
    cluster.start_all();
    assert_eq!(increment_once(&mut operator, b"n"), 3);
    assert!(!is_let_in(cluster, Some("write")));
    let refusal = || Some(under(cluster, "write", "members list")).filter(|it| it.code == Some(1));
    wait_for("refusal by all", refusal).warns("this node does not know");
    health_says(cluster, "access list differs from");

    fs::write(cluster.path("cluster.ron"), cluster.config().to_ron()).unwrap();
    cluster.ctl("clients apply").warns("Pass --open");
    cluster.ctl("clients apply --open").succeeds();
    assert_eq!(increment_once(&mut cluster.client(), b"n"), 4);
}

#[test]
fn a_reader_is_admitted_by_its_source_address() {
    let cluster = &with_keys(nodes(1));
    list_clients(cluster, &RIGHTS, r#"(from: "127.0.0.77/32", may: write)"#);
    cluster.start_all();
    let builder =
        Client::builder(&cluster.config()).connect_timeout(PATIENCE).request_timeout(PATIENCE);
    let listed = builder.clone().source_address([127, 0, 0, 77].into());
    assert_eq!(increment_once(&mut listed.connect().unwrap(), b"n"), 1);
    let voters = |builder: &ClientBuilder| builder.reader(&Sources::default()).unwrap().voters();
    assert_eq!(voters(&listed).unwrap().len(), 1);
    assert_matches!(voters(&builder), Err(ListenError::Forbidden(_)));

    let error = builder.key("unknown").connect().unwrap_err().to_string();
    assert!(error.contains("the client's key") && !error.contains("HOVERCRAFT_KEY"), "{error}");
}

#[test]
fn a_restore_drops_the_access_list_only_on_request_and_names_other_changes() {
    let cluster = &with_keys(nodes(3).config(r#"limits: (request_max: "900KiB")"#));
    list_clients(cluster, &RIGHTS, "");
    cluster.start_all();
    assert_eq!(increment_once(&mut connect(cluster, Some("write"), PATIENCE).unwrap(), b"n"), 1);
    cluster.ctl("snapshot save backup").succeeds();
    cluster.kill_all();

    let open = nodes(1).create();
    fs::copy(cluster.path("backup"), open.path("backup")).unwrap();
    run(&mut open.node_command(1, "--restore backup")).exits(1).warns("add --restore-open");
    open.start_with(1, "--restore backup --restore-open");
    assert_eq!(increment_once(&mut open.client(), b"n"), 2);
    assert!(open.log(1).contains("changes limits.request_max from 900KiB to 256KiB"));
}

#[test]
fn hc16g_a_restore_names_each_difference_and_refuses_a_revoked_key() {
    let cluster = &nodes(1).on_disk().create();
    create_client_keys(cluster, &["app", "gone", "reports", "next"]);
    let use_as_app = |name| fs::copy(cluster.path(name), cluster.path("app")).unwrap();
    fs::copy(cluster.path("app"), cluster.path("leaked")).unwrap();
    let stale = [("app", "write"), ("gone", "write"), ("reports", "write")];
    let current = [("app", "write"), ("reports", "read")];
    list_clients(cluster, &stale, "");
    cluster.start_all();
    let index = put(&mut connect(cluster, Some("app"), PATIENCE).unwrap(), b"k", b"v");
    use_as_app("next");
    list_clients(cluster, &current, "");
    cluster.ctl("clients apply").succeeds();
    cluster.ctl("snapshot save backup").succeeds();
    cluster.kill_all();
    fs::rename(cluster.path("data"), cluster.path("lost")).unwrap();
    let recover = |more: &str| {
        run(&mut cluster.command(NODE, &format!("recover lost/1 {more}"))).succeeds().text()
    };
    assert!(!recover("--output recovered").contains("access list"));
    assert!(
        recover(&format!("--output early --up-to {index}")).contains("a later client access list")
    );

    let refused =
        |more: &str| run(&mut cluster.node_command(1, &format!("--restore {more}"))).exits(1);
    let restores = |more: &str, logged| {
        cluster.start_with(1, &format!("--restore backup --restore-clients app {more}"));
        assert_value(&mut connect(cluster, Some("app"), PATIENCE).unwrap(), b"k", b"v");
        cluster.wait_for_log(1, logged);
        cluster.kill_all();
        fs::remove_dir_all(cluster.path("data")).unwrap();
    };
    list_clients(cluster, &stale[..2], "");
    refused("backup").warns(r#"key "gone""#).warns("is not in the backup");
    list_clients(cluster, &stale[2..], "");
    refused("backup").warns("may write, but may read in the backup");
    list_clients(cluster, &current, r#"(from: "127.0.0.0/8", may: read)"#);
    refused("backup").warns("network 127.0.0.0/8 is not in the backup");
    use_as_app("leaked");
    list_clients(cluster, &current, "");
    for more in ["backup", "recovered", "backup --restore-open"] {
        let said = refused(more).warns(r#"key "app""#).warns("has another secret");
        assert!(!said.warns("add --restore-changed-clients").stderr.contains("reports"));
    }
    restores("--restore-changed-clients", "has another secret");

    use_as_app("next");
    list_clients(cluster, &current[..1], "");
    write_keys(cluster, &[7]);
    refused("backup").warns("cannot be compared").warns("if a rotation has outdated it");
    let retired = format!("cluster.key.retired-{}", hovercraft::wire::KeyCheck::of(&[9; 32]));
    refused("backup").warns(&retired);
    write_key_file(cluster, &retired, &"09".repeat(32));
    restores("", r#"key "reports" is only in the backup"#);
    fs::remove_file(cluster.path(&retired)).unwrap();
    write_keys(cluster, &[7, 9]);
    restores("", r#"key "reports" is only in the backup"#);
}

#[test]
fn an_outdated_backup_does_not_keep_a_node_from_rejoining() {
    let cluster = &nodes(3).steady().client_keys().start();
    cluster.ctl_until("health", Output::is_success);
    put(&mut cluster.client(), b"k", b"v");
    cluster.ctl("snapshot save backup").succeeds();
    cluster.edit("may: write", "may: operate");
    let id = cluster.followers()[0];
    cluster.kill(id);
    cluster.start_with(id, "--restore backup");
    cluster.wait_for_log(id, "a restore would be refused");
    cluster.wait_until_ready(id);
}

#[test]
fn hc30_a_client_without_a_key_sends_clear_text_only_on_request() {
    let cluster = &nodes(1).encryption(Encryption::Preferred).start();
    for clients in ["", r#"clients: (addresses: [(from: "127.0.0.0/8", may: write)]),"#] {
        let file = cluster.variant("client.ron", &[("authentication: off,", clients)]);
        let builder = Client::builder(&Cluster::load(&file).unwrap())
            .connect_timeout(PATIENCE)
            .request_timeout(PATIENCE);
        let errors = [
            builder.connect().unwrap_err().to_string(),
            builder.reader(&Sources::default()).err().unwrap().to_string(),
        ];
        assert!(errors.iter().all(|it| it.contains("set HOVERCRAFT_KEY=none")), "{errors:?}");
        put(&mut builder.key("none").connect().unwrap(), b"k", b"v");
    }
    assert_value(&mut cluster.client(), b"k", b"v");
    under(cluster, "none", "reload").succeeds();
    assert_eq!(cluster.metric(1, "clear_text_admin_requests_total"), Some(0.0));

    let strict = nodes(1).encryption(Encryption::Required).create();
    let error = Client::builder(&strict.config()).key("none").connect().unwrap_err().to_string();
    assert!(error.contains("does not allow the key `none`"), "{error}");
}
