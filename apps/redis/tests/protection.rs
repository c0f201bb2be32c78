//! What the proxy's program does by default: protected mode (D5), the password file, its timeout and core dumps.

use std::net::TcpStream;
use std::process::Command;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use std::{env, fs};

use hovercraft_testkit::os::run;

use crate::connecting::{Proxy, Setup, TLS, connect};
use crate::support::{Client, eventually};

const PROTECTED: &str = "-DENIED the proxy is in protected mode";
const NO_LOGIN: &str = "-NOAUTH Authentication required.";

/// An address of the test's own network namespace. A client that connects to it has it as its source.
const OTHER_HOST: &str = "192.0.2.1";

/// Runs the test of this name again in a new network namespace. Returns true in that run.
fn is_in_namespace(test: &str) -> bool {
    const VARIABLE: &str = "HOVERCRAFT_TEST_NAMESPACE";
    if env::var_os(VARIABLE).is_some() {
        return true;
    }
    let unshare = |script: &str| {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "sh", "-ec", script, "sh"]);
        command
    };
    if !run(&mut unshare("true")).is_success() {
        testing::skip("this user cannot create a network namespace");
        return false;
    }
    let script = format!(r#"ip link set lo up; ip address add {OTHER_HOST} dev lo; exec "$@""#);
    let mut again = unshare(&script);
    again.arg(env::current_exe().unwrap()).args(["--exact", test]).env(VARIABLE, "1");
    run(&mut again).succeeds().prints("1 passed");
    false
}

fn next_port(proxy: &Proxy) -> String {
    proxy.next_address().rsplit_once(':').unwrap().1.to_owned()
}

fn client(host: &str, port: &str) -> Client<TcpStream> {
    Client(connect(&format!("{host}:{port}")), Vec::new())
}

#[test]
fn d5_other_hosts_are_denied_whenever_default_needs_no_password() {
    testing::needs!("redis-server", "openssl", "unshare", "ip");
    if !is_in_namespace("protection::d5_other_hosts_are_denied_whenever_default_needs_no_password")
    {
        return;
    }
    let setup = Setup::new();
    let options = "--listen [::]:0 --tls-listen 0.0.0.0:0 --tls-ca-cert-file ca.crt --tls-auth-clients optional";
    let certificate = TLS.strip_prefix("--tls-listen 127.0.0.1:0").unwrap();
    let proxy = setup.start("set -f", &format!("--timeout 30s {options}{certificate}"));
    let [port, tls_port] = [(); 2].map(|()| next_port(&proxy));
    let remote = || client(OTHER_HOST, &port);
    let is_denied = |commands| {
        let told = remote().ask(commands);
        told.starts_with(PROTECTED) && told.ends_with("; closed")
    };
    assert!(
        is_denied("set k v; ping") && is_denied("auth default any; config set requirepass mine")
    );
    let mut local = client("127.0.0.1", &port);
    assert_eq!(local.ask("dbsize"), ":0");
    let tls =
        |identity| setup.client(&format!("{OTHER_HOST}:{tls_port}"), "ca", identity).ask("ping");
    assert!(tls(None).starts_with(PROTECTED));
    assert_eq!(tls(Some("client")), "+PONG");

    // The three remedies that the error names.
    let open = setup.start("", "--timeout 30s --listen 0.0.0.0:0 --no-password");
    assert_eq!(client(OTHER_HOST, &next_port(&open)).ask("ping"), "+PONG");
    let guarded = setup.start(
        "umask 77; echo file >password",
        "--timeout 30s --listen 0.0.0.0:0 --password-file password",
    );
    let told = client(OTHER_HOST, &next_port(&guarded)).ask("ping; auth file; ping");
    assert_eq!(told, format!("{NO_LOGIN}; +OK; +PONG"));
    assert_eq!(local.ask("config set requirepass secret"), "+OK");
    eventually(|| (remote().ask("ping") == NO_LOGIN).then_some(()));
    let mut logged_in = remote();
    assert_eq!(logged_in.ask("auth secret; ping"), "+OK; +PONG");

    let mut waiting = remote();
    assert_eq!(waiting.ask("ping"), NO_LOGIN);
    assert_eq!(local.ask("acl setuser default nopass"), "+OK");
    assert!(is_denied("ping; ping"));
    assert!(waiting.ask("auth default any").starts_with("-WRONGPASS"));
    assert!(logged_in.ask("reset; ping").starts_with(&format!("+RESET; {PROTECTED}")));
}

#[test]
fn the_password_file_of_the_configuration_is_used_or_refused() {
    testing::needs!("redis-server", "openssl");
    let setup = Setup::new();
    let ask = |options: &str, commands| {
        let proxy = setup.start("", &format!("--timeout 30s --listen 127.0.0.1:0 {options}"));
        client("127.0.0.1", &next_port(&proxy)).ask(commands)
    };
    setup.run(r#"sed -i 's/service:/redis: (password_file: "redis.password"), &/' cluster.ron"#);
    setup.run("echo beside >redis.password; echo named >other; chmod 644 redis.password other");
    for option in ["", "--password-file other"] {
        let (code, why) = setup.refusal(&format!("--listen 127.0.0.1:0 {option}"));
        assert_eq!(code, 2, "{why}");
        setup.run(why.split('`').nth(1).unwrap());
    }
    assert_eq!(ask("", "ping; auth beside; ping"), format!("{NO_LOGIN}; +OK; +PONG"));
    assert!(ask("--password-file other", "auth named; auth beside").starts_with("+OK; -WRONGPASS"));
    assert_eq!(ask("--no-password", "ping"), "+PONG");
    for damage in [": >redis.password", "rm redis.password"] {
        setup.run(damage);
        let (code, why) = setup.refusal("--listen 127.0.0.1:0");
        assert!(code == 2 && why.contains("redis.password"), "{why}");
    }
}

#[test]
fn a_write_fails_before_common_libraries_would_send_it_again() {
    /// The read timeout of go-redis 9.7.
    const SHORTEST_RETRY: Duration = Duration::from_secs(3);
    testing::needs!("redis-server", "openssl");
    let setup = Setup::new();
    let proxy = setup.start("", "--listen 127.0.0.1:0");
    let mut client = client("127.0.0.1", &next_port(&proxy));
    assert_eq!(client.ask("incr n"), ":1");
    setup.server.faults().silent.store(true, Relaxed);
    let began = Instant::now();
    let told = client.ask("incr n");
    testing::timely!(began.elapsed() < SHORTEST_RETRY, "the error took {:?}", began.elapsed());
    assert!(told.starts_with("-INDOUBT the cluster has not answered for 2.5s"), "{told}");
}

#[test]
fn the_proxy_writes_no_core_dump() {
    testing::needs!("redis-server", "openssl");
    let setup = Setup::new();
    if rustix::process::getrlimit(rustix::process::Resource::Core).maximum == Some(0) {
        return testing::skip("the hard limit of core files is 0");
    }
    let proxy = setup.start("ulimit -c hard", "--listen 127.0.0.1:0");
    proxy.next_address();
    let limits = fs::read_to_string(format!("/proc/{}/limits", proxy.child.id())).unwrap();
    let line = limits.lines().find_map(|line| line.strip_prefix("Max core file size")).unwrap();
    assert_eq!(line.split_whitespace().next(), Some("1"));
}
