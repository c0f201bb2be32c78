//! The proxy's program with TLS and Unix sockets. `openssl` makes the certificates.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use hovercraft_client::test_server::TestServer;
use hovercraft_testkit::os::{Process, Signal, run};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion,
};
use tempfile::TempDir;

use crate::support::{Client, encoded, server};

const PATIENCE: Duration = Duration::from_secs(30);
pub(crate) const TLS: &str =
    "--tls-listen 127.0.0.1:0 --tls-cert-file server.crt --tls-key-file server.key";
const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

pub(crate) type TlsClient = Client<StreamOwned<ClientConnection, TcpStream>>;

/// A server, and a directory with its cluster.ron, a CA `ca`, and the certificates `server` and `client`.
pub(crate) struct Setup {
    directory: TempDir,
    pub(crate) server: TestServer,
}

impl Setup {
    pub(crate) fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let server = server();
        let config = server.config(&[]).replace("mode:", "service: redis, mode:");
        fs::write(directory.path().join("cluster.ron"), config).unwrap();
        let setup = Self { directory, server };
        setup.authority("ca");
        setup.issue("server", "ca");
        setup.issue("client", "ca");
        setup
    }

    fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("bash");
        command.args(["-ec", script]).current_dir(&self.directory);
        command
    }

    pub(crate) fn run(&self, script: &str) {
        run(&mut self.shell(script)).succeeds();
    }

    fn authority(&self, name: &str) {
        self.run(&format!(
            "openssl req -x509 {NEW_KEY} -subj /CN={name} -keyout {name}.key -out {name}.crt"
        ));
    }

    fn issue(&self, name: &str, ca: &str) {
        self.run(&format!(
            "openssl req {NEW_KEY} -subj /CN={name} -keyout {name}.key -out {name}.csr
             openssl x509 -req -in {name}.csr -CA {ca}.crt -CAkey {ca}.key -set_serial 1 \
             -out {name}.crt -extfile <(echo subjectAltName=DNS:localhost)"
        ));
    }

    fn command(&self, before: &str, options: &str) -> Command {
        let program = env!("CARGO_BIN_EXE_hovercraft-redis");
        self.shell(&format!("{before}\nexec '{program}' --config cluster.ron {options}"))
    }

    /// `before` is a shell command that runs first, in the proxy's process.
    pub(crate) fn start(&self, before: &str, options: &str) -> Proxy {
        let mut child = Process::spawn(self.command(before, options).stderr(Stdio::piped()));
        let (lines, (sender, log)) =
            (BufReader::new(child.stderr.take().unwrap()).lines(), mpsc::channel());
        thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Proxy { child, log }
    }

    /// The exit status and the message of a proxy that does not start.
    pub(crate) fn refusal(&self, options: &str) -> (i32, String) {
        let output = run(&mut self.command("", options));
        (output.code.unwrap(), output.stderr)
    }

    fn client_with(
        &self,
        address: &str,
        ca: &str,
        identity: Option<&str>,
        version: &'static SupportedProtocolVersion,
    ) -> TlsClient {
        let file = |name: &str, kind: &str| self.directory.path().join(format!("{name}.{kind}"));
        let certificate = |name| CertificateDer::from_pem_file(file(name, "crt")).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(certificate(ca)).unwrap();
        #[allow(deprecated, reason = "it selects ring, the proxy's provider")]
        let builder =
            ClientConfig::builder_with_protocol_versions(&[version]).with_root_certificates(roots);
        let config = match identity {
            Some(name) => {
                let key = PrivateKeyDer::from_pem_file(file(name, "key")).unwrap();
                builder.with_client_auth_cert(vec![certificate(name)], key).unwrap()
            }
            None => builder.with_no_client_auth(),
        };
        let tls = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
        Client(StreamOwned::new(tls, connect(address)), Vec::new())
    }

    pub(crate) fn client(&self, address: &str, ca: &str, identity: Option<&str>) -> TlsClient {
        self.client_with(address, ca, identity, &TLS13)
    }
}

pub(crate) struct Proxy {
    pub(crate) child: Process,
    log: Receiver<String>,
}

impl Proxy {
    /// Waits for a log line that contains `part`, and returns the rest of the line.
    pub(crate) fn logs(&self, part: &str) -> String {
        let mut seen = Vec::new();
        while let Ok(line) = self.log.recv_timeout(PATIENCE) {
            if let Some((_, rest)) = line.split_once(part) {
                return rest.to_owned();
            }
            seen.push(line);
        }
        panic!("no line has {part:?}: {seen:#?}");
    }

    pub(crate) fn next_address(&self) -> String {
        self.logs("listening at ").trim_end_matches(" (TLS)").to_owned()
    }
}

pub(crate) fn connect(address: &str) -> TcpStream {
    let socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.set_nodelay(true).unwrap();
    socket
}

fn is_served(mut client: TlsClient) -> bool {
    let mut reply = [0; 7];
    client.0.write_all(b"PING\r\n").and_then(|()| client.0.read_exact(&mut reply)).is_ok()
        && reply == *b"+PONG\r\n"
}

#[test]
fn plain_tls_and_unix_clients_share_the_data() {
    testing::needs!("redis-server", "openssl");
    let setup = Setup::new();
    let options = format!("{TLS} --tls-ca-cert-file ca.crt --listen 127.0.0.1:0 --unix-socket s");
    let proxy = setup.start("", &options);
    let [plain, tls, unix] = [(); 3].map(|()| proxy.next_address());
    let mut plain = Client(connect(&plain), Vec::new());
    let mut unix =
        Client(UnixStream::connect(setup.directory.path().join(unix)).unwrap(), Vec::new());
    assert_eq!(plain.ask("INCR n"), ":1");
    assert_eq!(unix.ask("INCR n"), ":2");
    assert!(unix.ask("CLIENT INFO").contains(" addr=s:0 laddr=s:0 "));
    for version in [&TLS12, &TLS13] {
        let mut client = setup.client_with(&tls, "ca", Some("client"), version);
        client.send("BLPOP list 0");
        assert_eq!(unix.ask("RPUSH list a"), ":1");
        assert_eq!(client.reply(), "*[list a]");
        assert_eq!(client.ask("GET n; QUIT"), "2; +OK");
        // Without the proxy's close_notify, this read fails.
        assert_eq!(client.reply(), "closed");
    }
}

#[test]
fn tls_delivers_everything_to_a_client_that_reads_late_and_has_stopped_sending() {
    testing::needs!("redis-server", "openssl");
    let setup = Setup::new();
    let proxy = setup.start("", &format!("{TLS} --tls-auth-clients no"));
    let mut client = setup.client(&proxy.next_address(), "ca", None);
    // The replies exceed the buffers of both sockets.
    let value: String = (0..40_000).map(|n| format!("{n:05}")).collect();
    for _ in 0..60 {
        client.send(&format!("ECHO {value}"));
    }
    client.0.conn.send_close_notify();
    client.0.flush().unwrap();
    client.0.sock.shutdown(Shutdown::Write).unwrap();
    let mut replies = String::new();
    client.0.read_to_string(&mut replies).unwrap();
    assert!(replies == format!("$200000\r\n{value}\r\n").repeat(60), "{} bytes", replies.len());
}

#[test]
fn commands_that_arrive_with_the_end_of_the_handshake_are_executed() {
    testing::needs!("redis-server", "openssl");
    let setup = Setup::new();
    let proxy = setup.start("", &format!("{TLS} --tls-auth-clients no"));
    let address = proxy.next_address();
    let mut client = setup.client(&address, "ca", None);
    client.0.conn.writer().write_all(&encoded("INCR n")).unwrap();
    assert_eq!(client.reply(), ":1");

    // An invalid record closes only its own connection.
    client.0.sock.write_all(&[23, 3, 3, 0, 2, 0, 0]).unwrap();
    assert!(!is_served(client));
    assert!(is_served(setup.client(&address, "ca", None)));
}

#[test]
fn client_certificates_are_required_optional_or_ignored() {
    testing::needs!("redis-server", "openssl");
    let setup = Setup::new();
    setup.authority("other-ca");
    setup.issue("other", "other-ca");
    for (mode, expected) in [
        ("", [true, false, false]),
        ("--tls-auth-clients optional", [true, true, false]),
        ("--tls-auth-clients no", [true, true, true]),
    ] {
        let proxy = setup.start("", &format!("{TLS} --tls-ca-cert-file ca.crt {mode}"));
        let address = proxy.next_address();
        for version in [&TLS12, &TLS13] {
            let served = [Some("client"), None, Some("other")]
                .map(|identity| is_served(setup.client_with(&address, "ca", identity, version)));
            assert_eq!(served, expected, "{mode}");
        }
        if mode.is_empty() {
            proxy.logs("Give the client a certificate");
        }
    }
    let proxy = setup.start("", &format!("{TLS} --tls-auth-clients no --tls-min-version 1.3"));
    let address = proxy.next_address();
    let served = [&TLS12, &TLS13].map(|it| is_served(setup.client_with(&address, "ca", None, it)));
    assert_eq!(served, [false, true]);
}

#[test]
fn sighup_replaces_all_certificates_or_none() {
    testing::needs!("redis-server", "openssl");
    let setup = Setup::new();
    setup.run("cp ca.crt trusted.crt");
    let proxy = setup.start("", &format!("{TLS} --tls-ca-cert-file trusted.crt"));
    let address = proxy.next_address();
    let mut old = setup.client(&address, "ca", Some("client"));
    assert_eq!(old.ask("INCR n"), ":1");
    assert!(old.ask("CONFIG SET tls-cert-file new.crt").contains("SIGHUP makes it reload"));
    setup.authority("new-ca");
    setup.issue("new", "new-ca");
    let expired = "openssl x509 -req -in new.csr -CA new-ca.crt -CAkey new-ca.key -set_serial 2 \
                   -days 0 -extfile <(echo subjectAltName=DNS:localhost) -out server.crt; sleep 1.1";
    for (change, cause) in [
        ("cp new-ca.crt trusted.crt; cp new.crt server.crt", "does not belong to a certificate"),
        ("head -n 2 new.key >server.key", "server.key: PEM block 1: it has no -----END line"),
        (&format!("cp new.key server.key; {expired}"), "server.crt: the certificate has expired"),
    ] {
        setup.run(change);
        proxy.child.signal(Signal::HUP);
        let message = proxy.logs("the previous TLS certificates stay in use");
        assert!(message.contains(cause), "{message}");
        assert!(is_served(setup.client(&address, "ca", Some("client"))));
    }
    setup.run("cp new.crt server.crt");
    proxy.child.signal(Signal::HUP);
    proxy.logs("reloaded the TLS certificates");
    assert!(is_served(setup.client(&address, "new-ca", Some("new"))));
    assert!(!is_served(setup.client(&address, "new-ca", Some("client"))));
    assert_eq!(old.ask("INCR n"), ":2");
}

#[test]
fn stalled_handshakes_do_not_use_up_the_descriptors() {
    testing::needs!("redis-server", "openssl");
    let setup = Setup::new();
    let proxy =
        setup.start("ulimit -n 160", &format!("{TLS} --tls-auth-clients no --listen 127.0.0.1:0"));
    let [plain, tls] = [(); 2].map(|()| proxy.next_address());
    let mut unencrypted = connect(&tls);
    unencrypted.write_all(b"PING\r\n").unwrap();
    assert_eq!(unencrypted.read(&mut [0]).unwrap_or(0), 0);
    proxy.logs("the client does not use TLS");

    // The limit is 40 handshakes, so 120 descriptors remain.
    let mut stalled: Vec<_> = (0..70).map(|_| connect(&tls)).collect();
    stalled.iter_mut().step_by(2).for_each(|socket| socket.write_all(&[22, 3, 1, 1]).unwrap());
    let mut others: Vec<_> = (0..100).map(|_| Client(connect(&plain), Vec::new())).collect();
    assert!(others.iter_mut().all(|client| client.ask("PING") == "+PONG"));
    assert!(is_served(setup.client(&tls, "ca", None)));
    proxy.logs("the oldest of too many unfinished handshakes");
    assert_eq!(stalled[0].read(&mut [0]).unwrap(), 0);
}

#[test]
fn the_proxy_raises_its_limit_of_open_files_and_survives_sighup_without_tls() {
    testing::needs!("redis-server", "openssl");
    let setup = Setup::new();
    let proxy = setup.start("ulimit -Sn 32", "--listen 127.0.0.1:0");
    let address = proxy.next_address();
    proxy.child.signal(Signal::HUP);
    proxy.logs("nothing to reload");
    let mut clients: Vec<_> = (0..100).map(|_| Client(connect(&address), Vec::new())).collect();
    assert!(clients.iter_mut().all(|client| client.ask("PING") == "+PONG"));
}

#[test]
fn certificates_are_read_in_the_forms_that_people_save() {
    testing::needs!("redis-server", "openssl");
    let setup = Setup::new();
    for form in [
        r"printf '\xef\xbb\xbf'; sed 's/$/\r/' $1",
        "iconv -t UTF-16 $1",
        "echo 'value: |'; sed 's/^/    /' $1",
        r"tr '\n' ' ' <$1",
        r"sed -z 's/\n/\\n/g' $1",
        "grep -v -e ----- $1 | base64 -d",
        r"openssl ecparam -name P-256; cat ca.crt; openssl ec -in server.key; cat server.crt",
    ] {
        let proxy = setup.start(
            &format!("umask 077; f() {{ {form}; }}; f server.crt >c; f server.key >k"),
            "--tls-listen 127.0.0.1:0 --tls-cert-file c --tls-key-file k --tls-auth-clients no",
        );
        assert!(is_served(setup.client(&proxy.next_address(), "ca", None)), "{form}");
    }
}

#[test]
fn an_unusable_file_is_named_with_a_remedy_that_works() {
    testing::needs!("redis-server", "openssl");
    let setup = Setup::new();
    setup.run(
        "openssl pkey -in server.key -aes256 -passout pass:secret -out locked
         openssl ec -in server.key -aes256 -passout pass:secret -out legacy
         openssl pkcs12 -export -in server.crt -inkey server.key -passout pass:secret -out bundle
         openssl crl2pkcs7 -nocrl -certfile server.crt -out p7b
         openssl x509 -in server.crt -addtrust serverAuth -out trusted
         openssl ecparam -name P-521 -genkey -out p521
         sed 3d server.crt >damaged; touch empty",
    );
    let options = |certificate, key| {
        format!(
            "--tls-listen 127.0.0.1:0 --tls-auth-clients no --tls-cert-file {certificate} \
             --tls-key-file {key}"
        )
    };
    for (certificate, key, expected) in [
        ("missing", "server.key", "certificate file missing: No such file"),
        ("empty", "server.key", "certificate file empty: it is empty"),
        ("cluster.ron", "server.key", "it is not in PEM or DER format"),
        ("damaged", "server.key", "damaged: PEM block 1: it is not a valid certificate"),
        ("server.csr", "server.key", "no certificate, but a block `CERTIFICATE REQUEST`"),
        ("server.crt", "server.crt", "no private key, but a block `CERTIFICATE`"),
        ("server.crt", "client.key", "the key in client.key does not belong"),
        ("server.crt", "p521", "key file p521: the key is damaged or of an unsupported type"),
    ] {
        let (status, message) = setup.refusal(&options(certificate, key));
        assert!(status == 2 && message.contains(expected), "{status}: {message}");
    }
    assert!(setup.refusal(TLS).1.contains("Add --tls-ca-cert-file FILE, or --tls-auth-clients no"));
    for (certificate, key, file, passphrase) in [
        ("server.crt", "locked", "locked", "-passin pass:secret"),
        ("server.crt", "legacy", "legacy", "-passin pass:secret"),
        ("bundle", "bundle", "bundle", "-passin pass:secret"),
        ("p7b", "server.key", "p7b", ""),
        ("trusted", "server.key", "trusted", ""),
    ] {
        let (_, message) = setup.refusal(&options(certificate, key));
        let remedy = message.split('`').nth(1).expect(&message).replace("FILE", file);
        let proxy = setup
            .start(&format!("{remedy} {passphrase}; mv NEW {file}"), &options(certificate, key));
        assert!(is_served(setup.client(&proxy.next_address(), "ca", None)), "{remedy}");
    }
}

#[test]
fn a_unix_socket_replaces_only_a_stale_socket_and_is_removed_at_exit() {
    testing::needs!("redis-server", "openssl");
    let setup = Setup::new();
    let path = setup.directory.path().join("s");
    let mode = || fs::metadata(&path).unwrap().permissions().mode() & 0o777;
    let ping = || Client(UnixStream::connect(&path).unwrap(), Vec::new()).ask("PING");
    let first = setup.start("umask 0", "--unix-socket s");
    // No TCP port is announced before it.
    assert_eq!(first.next_address(), "s");
    assert_eq!(mode(), 0o600);
    for (path, expected) in [
        ("s", "another process listens there"),
        ("ca.crt", "it exists and is not a socket"),
        ("missing/s", "its directory must exist"),
        (&"s".repeat(108), "at most 107 bytes"),
    ] {
        let (status, message) = setup.refusal(&format!("--unix-socket {path}"));
        assert!(status == 1 && message.contains(expected), "{status}: {message}");
    }
    assert_eq!(ping(), "+PONG");
    drop(first);

    assert!(path.exists());
    let mut second = setup.start("umask 77", "--unix-socket s --unix-socket-mode 660");
    second.next_address();
    assert_eq!((mode(), ping()), (0o660, "+PONG".to_owned()));
    second.child.signal(Signal::TERM);
    assert_eq!(second.child.exit_code(), Some(0));
    assert!(!path.exists());
}
