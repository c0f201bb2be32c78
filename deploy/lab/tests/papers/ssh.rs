//! `figures --hosts` against ssh servers in network namespaces, with keys and settings of their own.

use std::fs::{self, File};
use std::net::TcpStream;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use hovercraft_lab::ffi;
use hovercraft_lab::network::{Namespaces, Network};
use hovercraft_lab::process::{Identity, find_by_environment};

use super::{LAB, Scratch, has_namespaces, is_empty, number, run, wait_until};
use crate::support::{self, Process, alone};

const SSHD: &str = "/usr/sbin/sshd";

/// The variable that marks the processes of ssh sessions.
const MARK: &str = "HOVERCRAFT_TEST_SESSION";

/// The hosts' directory has a name that a shell would misread without quotes.
const REMOTE: &str = "it's $(remote) *";

struct Hosts {
    namespaces: Namespaces,
    children: Vec<Process>,
    scratch: Scratch,
}

impl Hosts {
    /// One server for each role, and a hosts file that lists them.
    fn start(roles: &[&str]) -> Option<Self> {
        if !has_namespaces() {
            return None;
        }
        if !Path::new(SSHD).exists() {
            testing::skip("sshd is not installed (Debian: openssh-server)");
            return None;
        }
        let scratch = Scratch::new();
        write_settings(&scratch, roles);
        let count = u8::try_from(roles.len()).unwrap();
        let log = File::create(scratch.0.path().join("holder.log")).unwrap();
        let mark = ("HOVERCRAFT_TEST_HOLDER", scratch.0.path().as_os_str());
        let (namespaces, holder) =
            Namespaces::create(Path::new(LAB), count, Network::Namespaces, mark, log, true)
                .unwrap();
        let mut hosts = Self { namespaces, children: vec![holder.into()], scratch };
        // sshd needs /run/sshd and a root account that is not locked. `doctor` needs the /sys of the namespace.
        let script = format!(
            "mount -t tmpfs none /run && mkdir /run/sshd && mount -t sysfs none /sys && \
             mount --bind \"${{0%/*}}/shadow\" /etc/shadow && exec {SSHD} -D -e -f \"$0\""
        );
        for host in 1..=count {
            let mut sshd = Command::new("unshare");
            sshd.args(["--mount", "sh", "-c", &script])
                .arg(hosts.scratch.0.path().join("sshd_config"));
            ffi::prepare(&mut sshd, Some(hosts.namespaces.node(host).unwrap()), true);
            hosts.children.push(Process::spawn(sshd.stdin(Stdio::null())));
        }
        let clients = hosts.namespaces.clients().unwrap();
        let wait = std::thread::spawn(move || {
            ffi::enter_network(clients.as_fd()).unwrap();
            let listens =
                |host| TcpStream::connect((Network::Namespaces.data(host).ip(), 22)).is_ok();
            wait_until("all ssh servers listen", || (1..=count).all(listens));
        });
        wait.join().unwrap();
        Some(hosts)
    }

    fn figures(&self, arguments: &str, programs: &Path) -> Command {
        let mut command = self.scratch.figures(&format!("--hosts hosts.ron --quick {arguments}"));
        command.arg("--programs").arg(programs);
        ffi::prepare(&mut command, Some(self.namespaces.clients().unwrap()), true);
        command
    }

    fn remote(&self) -> PathBuf {
        self.scratch.0.path().join(REMOTE)
    }

    fn wait_until_clean(&self) {
        wait_until("the hosts have no processes and files", || {
            find_by_environment(MARK, self.scratch.0.path()).unwrap().is_empty()
                && is_empty(&self.remote())
        });
    }
}

fn write_settings(scratch: &Scratch, roles: &[&str]) {
    let home = scratch.0.path().display();
    for key in ["host_key", "client_key"] {
        let mut keygen = Command::new("ssh-keygen");
        keygen.args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(scratch.0.path().join(key));
        assert!(keygen.status().unwrap().success());
    }
    let server = format!(
        "HostKey {home}/host_key\nAuthorizedKeysFile {home}/client_key.pub\nStrictModes no\nPidFile none\n\
         AuthenticationMethods publickey\nPermitUserRC no\nLogLevel FATAL\nSetEnv {MARK}={home} HOME={home}\n"
    );
    // The default key exchange would take most of the test's CPU time.
    let client = format!(
        "IdentityFile {home}/client_key\nIdentitiesOnly yes\nIdentityAgent none\nGlobalKnownHostsFile none\n\
         UserKnownHostsFile {home}/known_hosts\nKexAlgorithms curve25519-sha256\nCiphers aes128-gcm@openssh.com\n"
    );
    let entry = |(host, role)| {
        let address = Network::Namespaces.data(host).ip();
        format!("(ssh: \"{address}\", role: {role}, data: \"{address}\"),\n")
    };
    let entries: String = (1..).zip(roles).map(entry).collect();
    // The limit and the timeouts allow for a machine that stalls.
    let hosts = format!(
        "(ssh_options: [\"-F\", \"ssh_config\"], directory: \"{home}/{REMOTE}\", slo: \"1s\",\n\
         lancet_options: [\"--idle\", \"sleep\"], hosts: [\n{entries}])"
    );
    let known = format!("* {}", scratch.read("host_key.pub"));
    let files = [
        ("sshd_config", server),
        ("shadow", "root:*:19000:0:99999:7:::\n".to_owned()),
        ("ssh_config", client),
        ("known_hosts", known),
        ("hosts.ron", hosts),
    ];
    for (name, text) in files {
        fs::write(scratch.0.path().join(name), text).unwrap();
    }
    fs::create_dir(scratch.0.path().join(REMOTE)).unwrap();
}

#[test]
fn a_figure_is_measured_over_ssh() {
    let _alone = alone();
    let Some(hosts) = Hosts::start(&["node", "client"]) else { return };
    let arguments = "--only hovercraft-10 --setting shipped";
    run(&mut hosts.figures(arguments, &support::programs())).succeeds();
    let rows = hosts.scratch.rows("hovercraft-10", "measured");
    assert_eq!(rows.len(), 3, "{rows:?}");
    let has_latency = |row: &super::Row| row["p50_us"].parse().is_ok_and(|us: f64| us > 0.0);
    assert!(rows.iter().all(has_latency), "{rows:?}");
    assert!(rows[0]["method"].contains("ssh. Nodes: kernel UDP"), "{rows:?}");
    let skipped = hosts.scratch.rows("hovercraft-10", "skipped");
    assert_eq!(skipped[1]["note"], "it needs 5 nodes, and the hosts file has 1");
    assert!(hosts.scratch.read("figures/doctor-1.txt").contains("10.71.0.1"));
    hosts.wait_until_clean();
}

#[test]
fn agents_measure_a_leader_failure_over_ssh() {
    if !support::in_full() {
        return testing::skip("figure 12 over ssh runs with --long");
    }
    let _alone = alone();
    let roles = ["node", "node", "node", "switch", "client", "client"];
    let Some(hosts) = Hosts::start(&roles) else { return };
    let arguments = "--only hovercraft-12 --setting paper";
    run(&mut hosts.figures(arguments, &support::programs())).succeeds();
    let rows = hosts.scratch.rows("hovercraft-12", "measured");
    let replies = |side: f64| {
        let rows = rows.iter().filter(|row| number(row, "seconds") * side > 0.0);
        rows.map(|row| number(row, "achieved_rps")).sum::<f64>()
    };
    assert!(replies(-1.0) > 0.0, "{rows:?}");
    assert!(replies(1.0) > 0.0, "{rows:?}");
    assert!(
        rows[0]["method"].contains("Aggregator: hovercraft-switch with kernel UDP"),
        "{rows:?}"
    );
    hosts.wait_until_clean();
}

#[test]
fn transactions_are_measured_over_ssh() {
    if !support::in_full() {
        return testing::skip("Electrode's figure 7 over ssh runs with --long");
    }
    let _alone = alone();
    let Some(hosts) = Hosts::start(&["node", "node", "node", "client"]) else { return };
    let arguments = "--only electrode-7 --setting paper";
    let text = run(&mut hosts.figures(arguments, &support::programs())).text();
    // The other series needs a kernel with the offloads.
    let mut rows = hosts.scratch.rows("electrode-7", "measured");
    rows.retain(|row| row["series"] == "3 nodes, Linux");
    assert_eq!(rows.len(), 9, "one row for each power of two from 1 to 256 clients: {text}");
    assert!(rows.iter().all(|row| number(row, "achieved_rps") > 0.0), "{rows:?}");
    hosts.wait_until_clean();
}

#[test]
fn hosts_are_left_clean_after_a_failure_and_after_a_kill() {
    let Some(hosts) = Hosts::start(&["node", "client"]) else { return };
    let scratch = &hosts.scratch;
    for program in ["hovercraft-switch", "hovercraft-ctl", "hovercraft-redis"] {
        scratch.script(program, "true");
    }
    scratch.script("lancet", "echo listening on a port >&2; exec sleep 600");
    let figures = || hosts.figures("--only hovercraft-13 --setting paper", scratch.0.path());
    for (node, message) in [
        ("echo no huge pages; exit 1", "no huge pages"),
        ("[ $1 = doctor ] || { echo no memory >&2; exit 1; }", "no memory"),
    ] {
        scratch.script("hovercraft-node", node);
        run(&mut figures()).exits(1).says(message).says("10.71.0.1");
        hosts.wait_until_clean();
    }
    // This node ignores the signals that ask it to exit, and has a child.
    let node = "[ $1 = doctor ] || { trap '' TERM INT; echo yes >$HOME/started; sleep 600; }";
    scratch.script("hovercraft-node", node);
    let mut lab = figures().stderr(Stdio::null()).spawn().unwrap();
    wait_until("the node runs", || !scratch.read("started").is_empty());
    assert!(
        !is_empty(&hosts.remote())
            && !find_by_environment(MARK, scratch.0.path()).unwrap().is_empty()
    );
    Identity::of(lab.id()).unwrap().signal(libc::SIGKILL).unwrap();
    lab.wait().unwrap();
    hosts.wait_until_clean();
}
