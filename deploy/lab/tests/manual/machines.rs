//! The machines of the manual's examples, in the namespaces of a [`TestCluster`].
//!
//! Machine N has the address 10.0.0.N, and its own /etc, /usr and /var/lib, so commands need no other paths. They run as
//! an ordinary user. The scripts in deploy/tests/manual create a machine, and stand in for apt, sudo and systemd.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::os::unix::fs::{MetadataExt as _, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;
use std::{fs, thread};

use hovercraft_testkit::TestCluster;
use hovercraft_testkit::os::run;
use hovercraft_testkit::processes::Network;

use super::{for_member, page, substitute};
use crate::support::{Output, Process, program, programs};

pub(super) const MEMBERS: [u8; 3] = [1, 2, 3];
/// The machine for a new member, an observer or a switch.
pub(super) const SPARE: u8 = 4;
pub(super) const CLIENT: u8 = Network::CLIENT;

/// The file that `deploy/package.sh` writes.
pub(super) const PACKAGE: &str = concat!("hovercraft_", env!("CARGO_PKG_VERSION"), "_amd64.deb");

const HOME: &str = "/run/home";
const CONFIG: &str = "/etc/hovercraft/cluster.ron";
const GROUP: &str = "groups: [(\n";
const BOOTSTRAP: &str = "Bootstrapping the first cluster";

/// The pages expect no election, even if this machine stalls.
const TIMING: &str = r#"timing: (heartbeat: "50ms", election_min: "1500ms", election_max: "2s"),"#;

/// The commands of `hovercraft-ctl` that change nothing. They exit with 3 for a silent node, and 4 without a leader.
const QUESTIONS: [&str; 7] =
    ["status", "top", "trace", "members list", "limits show", "clients list", "observers list"];

pub(super) struct Machines {
    /// The processes that keep the machines' files alive.
    holders: BTreeMap<u8, Process>,
    /// Its nodes never start. It provides the network, and ends all processes with the test.
    pub(super) kit: TestCluster,
    /// Whether the first programs have `bootstrap` and `allow_tmpfs`, which releases before 0.5.0 lack.
    has_bootstrap: bool,
}

/// Makes a script that ends at the first command that fails. Like an operator, it repeats `bootstrap`, `health`
/// and `drain` until they pass, and a question while a node or the leader is missing.
fn checked(commands: &str) -> String {
    let joined = commands.replace("\\\n", "").replace("&&\n", "&& ");
    let check = |command: &str| {
        let runs = |name: &str| command.contains(&format!("hovercraft-ctl {name}"));
        if runs("bootstrap") || runs("health") || runs("drain") {
            let (repeated, rest) = command.split_once(" && ").unwrap_or((command, ":"));
            format!("until {repeated}\ndo sleep 0.2; done; {{ {rest}\n}} || exit\n")
        } else if QUESTIONS.into_iter().any(runs) {
            format!(
                "while output=$({command}\n); code=$?; [ $code = 3 ] || [ $code = 4 ]; do sleep 0.2; done
                 printf '%s\\n' \"$output\"; [ $code = 0 ] || exit $code\n"
            )
        } else {
            format!("{{ {command}\n}} || exit\n")
        }
    };
    joined.lines().map(check).collect()
}

/// Calls `action` for all these machines at the same time.
fn on_each(hosts: &[u8], action: impl Fn(u8) + Sync) {
    let action = &action;
    thread::scope(|scope| {
        for &host in hosts {
            scope.spawn(move || action(host));
        }
    });
}

impl Machines {
    /// Machines that have the package, and no cluster yet. Without root, this reports a skip.
    pub(super) fn new() -> Option<Self> {
        Self::with_programs(&programs())
    }

    /// Like [`Self::new`], with the programs in this directory.
    pub(super) fn with_programs(directory: &Path) -> Option<Self> {
        ["setpriv", "ss", "useradd"].into_iter().all(testing::has).then_some(())?;
        let builder = TestCluster::processes(program("hovercraft-node")).nodes(SPARE);
        let kit = builder.namespaces().map_err(testing::skip).ok()?.create();
        let hosts = [1, 2, 3, SPARE, CLIENT];
        let boot = |host| {
            let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/manual/boot.sh");
            let mut command = kit.command_on(host, script, "");
            (host, Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped())))
        };
        let mut holders = BTreeMap::from(hosts.map(boot));
        for holder in holders.values_mut() {
            let ready = holder.stdout.as_mut().unwrap().read_exact(&mut [0]);
            ready.map_err(|_| testing::skip("cannot mount an overlay file system")).ok()?;
        }
        let help = run(Command::new(directory.join("hovercraft-ctl")).args(["help", "bootstrap"]));
        let machines = Self { holders, kit, has_bootstrap: help.is_success() };
        let install = page("installing").commands("Installing the packages", 0).to_owned();
        on_each(&hosts, |host| {
            let address =
                format!("ip address flush eth0; ip address add 10.0.0.{host}/24 dev eth0");
            machines.kit.network().run(host, &format!("{address}; ip route add default dev eth0"));
            machines.put_package(host, PACKAGE, directory);
            machines.follow(host, &install);
        });
        Some(machines)
    }

    /// Three members that were installed as installing.md says, and have the key `greeting` with the value `hello`.
    pub(super) fn serving() -> Option<Self> {
        let machines = Self::new()?;
        machines.init();
        machines.bootstrap();
        Some(machines)
    }

    /// Writes the cluster's files on machine 1, and installs them.
    pub(super) fn init(&self) -> Output {
        let printed = self.follow(1, page("installing").commands(BOOTSTRAP, 0));
        self.install_files();
        printed
    }

    /// Installs the files that `init` has written on machine 1. The client gets only its two, in its home directory.
    pub(super) fn install_files(&self) {
        let written = self.read(1, "cluster.ron");
        // A machine keeps its files in memory.
        let tmpfs = if self.has_bootstrap { "allow_tmpfs: true," } else { "" };
        let steady = substitute(&written, GROUP, &format!("{GROUP}{TIMING}{tmpfs}\n"));
        fs::write(self.path(1, "cluster.ron"), steady).unwrap();
        let install = page("installing").commands(BOOTSTRAP, 1).to_owned();
        for file in ["cluster.ron", "cluster.key", "app.key", "operator.key"] {
            self.copy(1, file, &[2, 3, SPARE]);
        }
        self.copy(1, "cluster.ron", &[CLIENT]);
        self.copy(1, "app.key", &[CLIENT]);
        on_each(&[1, 2, 3, SPARE], |host| drop(self.follow(host, &install)));
    }

    /// Starts the members, and returns the output of the first commands that installing.md tries.
    pub(super) fn bootstrap(&self) -> Output {
        let installing = page("installing");
        let start = installing.commands(BOOTSTRAP, 2);
        on_each(&MEMBERS, |id| drop(self.follow(id, &for_member(start, id))));
        if self.has_bootstrap {
            self.follow(1, installing.commands(BOOTSTRAP, 3));
        }
        self.healthy();
        self.follow(1, installing.commands(BOOTSTRAP, 4))
    }

    /// The path under which the test reaches a machine's file. A relative name is in the home directory.
    pub(super) fn path(&self, host: u8, name: &str) -> PathBuf {
        let inside = Path::new(HOME).join(name);
        format!("/proc/{}/root{}", self.holders[&host].id(), inside.display()).into()
    }

    #[track_caller]
    pub(super) fn read(&self, host: u8, name: &str) -> String {
        fs::read_to_string(self.path(host, name)).unwrap()
    }

    /// Copies a file to the home directory of other machines, where the operator owns it.
    #[track_caller]
    pub(super) fn copy(&self, from: u8, name: &str, to: &[u8]) {
        for &host in to {
            let copy = self.path(host, name.rsplit('/').next().unwrap());
            fs::copy(self.path(from, name), &copy).unwrap();
            chown(copy, Some(self.path(host, HOME).metadata().unwrap().uid()), None).unwrap();
        }
    }

    /// Puts a package with the programs of a directory into the home directory, in place of an earlier one.
    pub(super) fn put_package(&self, host: u8, name: &str, directory: &Path) {
        let _absent = fs::remove_file(self.path(host, name));
        symlink(directory, self.path(host, name)).unwrap();
    }

    /// Replaces text in the cluster.ron that a machine uses.
    #[track_caller]
    pub(super) fn edit(&self, host: u8, from: &str, to: &str) {
        let name = if host == CLIENT { "cluster.ron" } else { CONFIG };
        fs::write(self.path(host, name), substitute(&self.read(host, name), from, to)).unwrap();
    }

    /// Adds settings to the group in the cluster.ron of these machines.
    #[track_caller]
    pub(super) fn add_to_group(&self, hosts: &[u8], settings: &str) {
        for &host in hosts {
            self.edit(host, GROUP, &format!("{GROUP}{settings}"));
        }
    }

    fn shell(&self, host: u8, script: &str) -> Command {
        let line = format!(
            "--target {} --mount --net timeout --foreground 120 setpriv --reuid nobody --regid 65534 \
             --clear-groups --inh-caps=+setuid,+setgid --ambient-caps=+setuid,+setgid \
             env -i -C {HOME} PATH=/run/machine/bin:/usr/sbin:/usr/bin sh -c",
            self.holders[&host].id()
        );
        let mut command = self.kit.command("nsenter", &line);
        command.arg(script);
        command
    }

    /// Runs a script on a machine, whatever its result.
    pub(super) fn attempt(&self, host: u8, script: &str) -> Output {
        let began = Instant::now();
        let output = run(&mut self.shell(host, script));
        println!("machine {host}, {:.1?}: {script}\n{}", began.elapsed(), output.text());
        output
    }

    /// Runs commands on a machine, and asserts that each succeeds.
    #[track_caller]
    pub(super) fn follow(&self, host: u8, commands: &str) -> Output {
        self.attempt(host, &checked(commands)).succeeds()
    }

    /// Starts a command that keeps running. Its output goes to the kit's log with this name.
    pub(super) fn spawn(&self, host: u8, log: &str, command: &str) -> Process {
        self.kit.spawn(log, &mut self.shell(host, &format!("exec {command}")))
    }

    /// Runs `hovercraft-ctl` on machine 1, and asserts that it succeeds.
    #[track_caller]
    pub(super) fn ctl(&self, line: &str) -> Output {
        self.follow(1, &format!("sudo hovercraft-ctl {line}"))
    }

    /// Waits until `health` finds nothing.
    #[track_caller]
    pub(super) fn healthy(&self) -> Output {
        self.ctl("health")
    }

    /// Runs `kvctl` on the client's machine, and returns its output.
    #[track_caller]
    pub(super) fn kvctl(&self, line: &str) -> String {
        self.follow(CLIENT, &format!("kvctl --config cluster.ron --timeout 30s {line}")).stdout
    }

    /// Asserts that a client reads the value that was written after the bootstrap.
    #[track_caller]
    pub(super) fn assert_greeting(&self) {
        assert_eq!(self.kvctl("get greeting"), "hello\n");
    }

    /// Restarts the members one at a time, as operating.md says.
    pub(super) fn restart_members(&self) {
        let operating = page("operating");
        let restart = operating.commands("Restarting nodes", 0);
        for id in MEMBERS {
            self.follow(id, &substitute(restart, "2", &id.to_string()));
        }
    }

    /// The log of all runs of a member.
    pub(super) fn journal(&self, id: u8) -> String {
        self.read(id, &format!("/run/machine/units/hovercraft-node@{id}.log"))
    }
}

impl Drop for Machines {
    /// The kit shows the logs in its directory if the test has failed.
    fn drop(&mut self) {
        for &host in self.holders.keys() {
            let files = fs::read_dir(self.path(host, "/run/machine/units")).into_iter().flatten();
            for file in files.flatten() {
                let name = format!("{host}-{}", file.file_name().to_string_lossy());
                let _gone = fs::copy(file.path(), self.kit.path(name));
            }
        }
    }
}
