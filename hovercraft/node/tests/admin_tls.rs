//! TLS on the admin port of real nodes (HC30).

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use hovercraft_config::{ClusterKey, Encryption};
use hovercraft_testkit::processes::OBSERVER;

use crate::support::*;

fn required(count: u8) -> Builder {
    nodes(count).encryption(Encryption::Required)
}

/// Repeats a command with this client key until it prints this text. A stall can make any one attempt time out.
#[track_caller]
fn says(cluster: &TestCluster, key: &str, line: &str, text: &str) -> Output {
    wait_for(&format!("{text:?} from `{line}`"), || {
        let output = run(cluster.command(CTL, line).env("HOVERCRAFT_KEY", key));
        fs::write(cluster.path("ctl.log"), output.to_string()).unwrap();
        Some(output).filter(|output| output.text().contains(text))
    })
}

/// Waits until a request in clear text gets this status, and returns the head of the response.
#[track_caller]
fn clear_text(cluster: &TestCluster, node: u8, request: &str, status: u16) -> String {
    wait_for(&format!("status {status} for {request}"), || {
        let (mut stream, mut head) = (TcpStream::connect(cluster.admin(node)).ok()?, Vec::new());
        stream.set_read_timeout(Some(PATIENCE)).ok()?;
        stream.write_all(format!("{request} HTTP/1.1\r\n\r\n").as_bytes()).ok()?;
        while !head.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte).ok()?;
            head.extend(byte);
        }
        String::from_utf8(head).ok().filter(|head| head.starts_with(&format!("HTTP/1.1 {status}")))
    })
}

#[test]
fn tools_and_observers_use_tls_and_clear_text_gets_only_probes() {
    let cluster = &required(1).observers(1).start();
    // The backup and the log need many records.
    put(&mut cluster.client(), b"k", &vec![7; 200_000]);
    let applied = cluster.wait_for_report(1, |_| true).applied as f64;
    cluster.wait_for_metric(OBSERVER, "observer_applied_index", |index| index >= applied);
    // Each of these would hold a blocking server until its timeout.
    let stall = |_| {
        let mut stream = TcpStream::connect(cluster.admin(1)).ok()?;
        stream.write_all(&[22, 3, 1]).ok().map(|()| stream)
    };
    let _stalled = Vec::from_iter((0..100).map(stall));
    says(cluster, "read", "status", "encryption required");
    cluster.ctl_until("clients apply", Output::is_success);
    cluster.ctl_until("snapshot save backup", Output::is_success);
    cluster.ctl("snapshot show backup").succeeds();
    assert!(fs::metadata(cluster.path("backup")).unwrap().len() > 200_000);

    for node in [1, OBSERVER] {
        for path in ["/livez", "/readyz", "/metrics", "/watch"] {
            clear_text(cluster, node, &format!("GET {path}"), 200);
        }
        for request in ["GET /", "GET /status", "GET /challenge", "POST /snapshot", "POST /log"] {
            assert!(!clear_text(cluster, node, request, 403).contains("WWW-Authenticate"));
        }
        cluster.wait_for_metric(node, r#"reason="not_encrypted""#, |count| count >= 5.0);
        cluster.wait_for_metric(node, r#"encryption setting="required""#, |it| it == 1.0);
    }

    cluster.variant("off.ron", &[("encryption: required", "encryption: off")]);
    for line in ["status", "health", "members list"] {
        says(cluster, "operate", &format!("--config off.ron {line}"), "came in clear text");
    }
    ClusterKey::new([8; 32]).save_new(&cluster.path("wrong.key")).unwrap();
    says(cluster, "wrong.key", "status", "The key is wrong, or it was removed");
}

#[test]
fn a_node_without_a_leader_tells_an_operator_why_it_refuses() {
    let cluster = &required(3).create();
    cluster.start(1);
    says(cluster, "operate", "status", "has not learned the client keys from a leader");
    ClusterKey::new([8; 32]).save_new(&cluster.path("later.key")).unwrap();
    says(cluster, "later.key", "status", "The key is wrong, or the node has not learned");
}

#[test]
fn a_tool_tries_both_keys_and_a_removed_key_gets_no_tunnel() {
    let cluster = &nodes(1).encryption(Encryption::Preferred).start();
    fs::copy(cluster.path("cluster.key"), cluster.path("old.key")).unwrap();
    cluster.variant("old.ron", &[("cluster.key", "old.key")]);
    write_key_file(cluster, "ahead.key", &("05".repeat(32) + "\n" + &"09".repeat(32)));
    cluster.variant("ahead.ron", &[("cluster.key", "ahead.key")]);
    cluster.ctl_until("--config ahead.ron reload", Output::is_success);
    for keys in [&[9, 5][..], &[5, 9]] {
        write_keys(cluster, keys);
        cluster.ctl_until("reload", Output::is_success);
    }
    write_keys(cluster, &[5]);
    cluster.ctl_until("reload", Output::is_success);
    cluster.ctl_until("--config old.ron status", |it| it.text().contains("or it was removed"));

    // None of these requests fell back to clear text, which this node would have served and counted.
    assert_eq!(cluster.wait_for_metric(1, "clear_text_admin_requests_total", |_| true), 0.0);
    clear_text(cluster, 1, "GET /status", 200);
    cluster.wait_for_metric(1, "clear_text_admin_requests_total", |count| count > 0.0);
}

#[test]
fn health_names_a_node_that_does_not_encrypt() {
    let cluster = &required(3).create();
    cluster.variant("off.ron", &[("encryption: required", "encryption: off")]);
    cluster.start(1);
    cluster.start(2);
    cluster.start_with(3, "--config off.ron");
    health_says(cluster, "it does not encrypt, which nodes 1, 2 cannot accept")
        .prints("encryption off on node 3; required on nodes 1, 2");
}

#[test]
fn a_node_whose_state_requires_encryption_refuses_clear_text_despite_its_file() {
    let cluster = &required(1).on_disk().start();
    put(&mut cluster.client(), b"k", b"v");
    cluster.kill(1);
    cluster.variant("off.ron", &[("encryption: required", "encryption: off")]);
    cluster.start_with(1, "--config off.ron");
    cluster.wait_for_log(1, "overrules `encryption`");
    clear_text(cluster, 1, "GET /status", 403);
    health_says(cluster, "the cluster.ron of node 1 does not");
}

#[test]
fn a_browser_gets_the_operators_certificate_and_a_reload_replaces_it() {
    testing::needs!("openssl", "curl");
    let cluster = &required(1).create();
    let host = cluster.admin(1).ip();
    let issue = |name: &str, days: u32| {
        let line = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -addext \
             subjectAltName=IP:{host} -days {days} -keyout 1.pem -out {name}.crt"
        );
        run(&mut cluster.command("openssl", &line)).succeeds();
        fs::copy(cluster.path(format!("{name}.crt")), cluster.path("1.crt")).unwrap();
    };
    let files = r#"admin_tls: (cert_file: "{id}.crt", key_file: "{id}.pem"), encryption:"#;
    cluster.edit("encryption:", files);
    run(&mut cluster.node_command(1, "")).exits(2).warns("admin_tls: certificate file");
    issue("first", 30);
    cluster.start(1);
    let password = cluster.ctl("clients password").succeeds().stdout;
    let browse = |trusted: &str, password: &str, text: &str| {
        let line =
            format!("-sS --noproxy * --cacert {trusted}.crt -u me:{password} https://{host}:9200/");
        let is_it = |output: Output| output.is_success() && output.stdout.contains(text);
        wait_until(text, || is_it(run(&mut cluster.command("curl", &line))));
    };
    browse("first", &password, "<title>");
    browse("first", "wrong", "authentication is required");
    let reports_the_expiry = || {
        let script = r#"date +%s -d "$(openssl x509 -in 1.crt -noout -enddate | cut -d = -f 2)""#;
        let time = run(cluster.command("sh", "-c").arg(script)).succeeds().stdout;
        run(&mut cluster.command("curl", &format!("-sS --noproxy * http://{host}:9200/metrics")))
            .prints(&format!("\nhovercraft_certificate_expiry_timestamp_seconds {time}"));
    };
    reports_the_expiry();

    issue("second", 20_000);
    cluster.signal(1, Signal::HUP);
    browse("second", &password, "<title>");
    reports_the_expiry();
    says(cluster, "operate", "reload", "node 1: certificate reloaded");
    fs::write(cluster.path("1.pem"), "").unwrap();
    says(cluster, "operate", "reload", "it is empty; the node keeps its current certificate")
        .warns("It has reloaded its key file")
        .exits(1);
    browse("second", &password, "<title>");
}

#[test]
fn a_certificate_warns_before_it_expires_and_a_reload_refuses_an_expired_one() {
    testing::needs!("openssl");
    let cluster = &required(1).on_disk().create();
    cluster
        .edit("encryption:", r#"admin_tls: (cert_file: "1.crt", key_file: "1.pem"), encryption:"#);
    // Of the commands of OpenSSL 3.0, only `ca` takes dates.
    let authority = "[ca]\ndefault_ca=own\n[own]\ndatabase=index\nnew_certs_dir=.\nrand_serial=yes\n\
                     default_md=sha256\npolicy=any\n[any]\ncommonName=supplied\n";
    fs::write(cluster.path("ca.cnf"), authority).unwrap();
    let issue = |hours_left: i32| {
        let script = format!(
            "day() {{ date -u -d \"$1\" +%Y%m%d%H%M%SZ; }}; : >index; \
             openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=a -keyout 1.pem -out csr && \
             openssl ca -config ca.cnf -batch -notext -selfsign -keyfile 1.pem -in csr -out 1.crt \
             -startdate $(day '-1 year') -enddate $(day '{hours_left} hours')"
        );
        run(cluster.command("sh", "-c").arg(script)).succeeds();
    };
    issue(-3 * 24 - 1);
    cluster.start(1);
    cluster.wait_for_log(1, "the certificate of `admin_tls` expired 3 days ago");
    health_says(cluster, "certificate: the certificate of node 1 expired 3 days ago");

    issue(13 * 24 + 1);
    cluster.ctl_until("reload", Output::is_success);
    cluster.wait_for_log(1, "the certificate of `admin_tls` expires in 13 days");
    issue(-1);
    says(cluster, "operate", "reload", "1.crt expired").exits(1).warns("keeps its current");
    health_says(cluster, "the certificate of node 1 expires in 13 days").exits(1);

    issue(15 * 24);
    cluster.ctl_until("reload", Output::is_success);
    assert!(!health_says(cluster, "node 1 (voter)").stdout.contains("certificate"));
    assert_eq!(cluster.log(1).matches("expires in").count(), 1);

    // A renewal has replaced only the key.
    let old = fs::read(cluster.path("1.crt")).unwrap();
    issue(15 * 24);
    fs::write(cluster.path("1.crt"), old).unwrap();
    run(&mut cluster.node_command(1, "--check-config")).exits(2).warns("admin_tls");
    cluster.restart(1);
    put(&mut cluster.client(), b"key", b"value");
    cluster.wait_for_log(1, "serving without a certificate");
    health_says(cluster, "certificate: node 1 has no certificate").exits(1);
    issue(15 * 24);
    cluster.ctl_until("reload", Output::is_success);
    assert!(!health_says(cluster, "node 1 (voter)").stdout.contains("certificate"));
}
