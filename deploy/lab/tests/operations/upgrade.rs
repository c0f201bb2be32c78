//! Upgrades a cluster node by node as docs/operations/upgrading.md says, and rotates its key, while clients of both
//! releases write.
//!
//! Each test begins with one form of the earlier release's cluster.ron, which clients and earlier nodes keep. A new node
//! gets a copy, whose only changes are those that its refusal asks for.

use std::fs;
use std::path::Path;

use super::*;

const AUTHENTICATION: &str = "authentication: off";
const ENCRYPTION: &str = "encryption: off";
const DURABILITY: &str = "durability: memory";
const REQUIRE_DATA_DIR: &str = "require_data_dir";

const KEY_FILE: &str = r#"key_file: "cluster.key","#;
const KEYS: &str =
    r#"key_file: "cluster.key", clients: (keys: [(name: "app", may: write, file: "write.key")]),"#;
const IN_MEMORY: &str = "durability: memory,";
const ON_DISK: &str = r#"durability: disk, data_dir: "data/{id}","#;

/// A shared machine often stalls for longer than the default election timeout.
const PATIENT: &str =
    r#"idle: sleep, timing: (heartbeat: "20ms", election_min: "600ms", election_max: "800ms"),"#;

/// A cluster of the earlier release.
struct Upgrade {
    cluster: TestCluster,
    earlier: PathBuf,
    new: PathBuf,
    /// The settings that a new node's refusal must name.
    refused: &'static [&'static str],
}

impl Upgrade {
    fn with_files(is_on_disk: bool, refused: &'static [&'static str]) -> Self {
        let mut builder = nodes().client_keys();
        if is_on_disk {
            builder = builder.simulated_disks(program("hovercraft-lab")).unwrap();
        }
        Self { cluster: builder.create(), earlier: earlier(), new: programs(), refused }
    }

    /// `top` and `group` are the fields of cluster.ron that distinguish this form.
    fn new(top: &str, group: &str, refused: &'static [&'static str]) -> Self {
        let upgrade = Self::with_files(group.contains(ON_DISK), refused);
        let members = upgrade.cluster.entries(&[1, 2, 3]);
        let multicast = upgrade.cluster.group().multicast.unwrap();
        let text = format!(
            r#"({top} groups: [(members: [{members}], multicast: "{multicast}", {group} {PATIENT})])"#
        );
        replace_config(&upgrade.cluster, &text);
        upgrade
    }

    fn is_on_disk(&self) -> bool {
        self.cluster.group().durability == hovercraft_config::Durability::Disk
    }

    fn has_key(&self) -> bool {
        self.cluster.config().key_file.is_some()
    }

    fn kvctl(&self, release: &Path, line: &str) -> Output {
        run(&mut self.cluster.command(release.join("kvctl"), &format!("--timeout 20 {line}")))
    }

    /// Starts a new node with the old file. Writes new.ron with the changes that its refusal names.
    fn follow_refusal(&self, id: u8) {
        let mut changes = Vec::new();
        if !self.refused.is_empty() {
            let logged = self.cluster.log(id).len();
            self.cluster.start(id);
            assert_eq!(self.cluster.exit_code(id), Some(2));
            let refusal = self.cluster.log(id).split_off(logged);
            let mut named = vec![AUTHENTICATION, ENCRYPTION, DURABILITY, REQUIRE_DATA_DIR];
            named.retain(|setting| refusal.contains(setting));
            assert_eq!(named, self.refused, "{refusal}");
            changes.extend(named.into_iter().map(|setting| match setting {
                REQUIRE_DATA_DIR => ("require_data_dir: true,", String::new()),
                DURABILITY => ("members:", format!("{setting}, members:")),
                _ => ("groups:", format!("{setting}, groups:")),
            }));
        }
        let changes = Vec::from_iter(changes.iter().map(|(from, to)| (*from, to.as_str())));
        self.cluster.variant("new.ron", &changes);
    }

    /// Starts a node that is not running.
    fn start(&self, id: u8, release: &Path, arguments: &str) {
        self.cluster.set_program(id, release.join("hovercraft-node"));
        if release == self.earlier {
            self.cluster.start_with(id, arguments);
        } else {
            self.follow_refusal(id);
            self.cluster.start_with(id, &format!("--config new.ron {arguments}"));
        }
    }

    fn start_all(&self, release: &Path, arguments: &str) {
        (1..=3).for_each(|id| self.start(id, release, arguments));
        self.cluster.leader();
    }

    /// Replaces a node with that release, and waits for a healthy cluster.
    fn replace(&self, id: u8, release: &Path) {
        self.cluster.stop(id);
        self.start(id, release, "");
        healthy(&self.cluster);
    }

    /// Each release leads for a while, and one node is downgraded.
    fn roll(&self) {
        self.replace(1, &self.new);
        for leader in [1, 2, 1] {
            self.cluster.ctl(&format!("transfer --to {leader}")).succeeds();
            sleep(Duration::from_secs(1));
        }
        self.replace(2, &self.new);
        self.replace(1, &self.earlier);
        self.rotate_key();
        self.replace(1, &self.new);
        self.replace(3, &self.new);
        self.cluster.ctl("upgrade").succeeds();
        sleep(Duration::from_secs(1));
        healthy(&self.cluster);
        self.rotate_key();
    }

    fn rotate_key(&self) {
        if self.has_key() {
            self.cluster
                .ctl("--timeout 20s keys rotate")
                .succeeds()
                .prints("starting a new rotation");
            healthy(&self.cluster);
        }
    }

    /// With no other node to get the state from, each has to read what both releases wrote. Only the data directories
    /// have the rotated key.
    fn cut_power(&self, old_key: &[u8]) {
        let key_file = self.cluster.path("cluster.key");
        self.cluster.leader();
        self.cluster.cut_power(&[1, 2, 3]).unwrap();
        let new_key = fs::read(&key_file).unwrap();
        fs::write(&key_file, old_key).unwrap();
        self.start_all(&self.new, "");
        fs::write(&key_file, new_key).unwrap();
        healthy(&self.cluster);
    }

    fn run(&self) {
        let Self { cluster, earlier, new, .. } = self;
        let old_key = fs::read(cluster.path("cluster.key")).unwrap();
        self.start_all(earlier, "");
        self.kvctl(earlier, "put saved yes").succeeds();
        run(&mut cluster.command(earlier.join("hovercraft-ctl"), "snapshot save backup"))
            .succeeds();
        let mut by_earlier = 0;
        let mut by_new = 0;
        let add = |release, key: &str| {
            u64::from(self.kvctl(release, &format!("incr {key}")).is_success())
        };
        meanwhile(
            || by_earlier += add(earlier, "earlier"),
            || meanwhile(|| by_new += add(new, "new"), || self.roll()),
        );
        assert_eq!(fs::read(cluster.path("cluster.key")).unwrap() != old_key, self.has_key());
        cluster.ctl("compare").succeeds();
        if self.is_on_disk() {
            self.cut_power(&old_key);
        }
        for (key, acknowledged) in [("earlier", by_earlier), ("new", by_new)] {
            let found = number(self.kvctl(new, &format!("get {key}")));
            println!("{key} client: {acknowledged} writes acknowledged, {found} there");
            assert!(0 < acknowledged && acknowledged <= found);
        }
        cluster.kill_all();

        if self.is_on_disk() {
            run(cluster.command("sh", "-ec").arg("rm -r data/1/* data/2/* data/3/*")).succeeds();
        }
        let clients = if cluster.config().clients.is_some() { "--restore-clients app" } else { "" };
        self.start_all(new, &format!("--restore backup {clients}"));
        assert_eq!(self.kvctl(new, "get saved").succeeds().stdout, "yes\n");
        self.kvctl(new, "get new").exits(1);
    }
}

#[test]
#[ignore = "deploy/tests/upgrade.sh runs it"]
fn memory_without_keys_or_durability() {
    Upgrade::new("", "", &[AUTHENTICATION, DURABILITY]).run();
}

#[test]
#[ignore = "deploy/tests/upgrade.sh runs it"]
fn memory_with_only_a_key_file() {
    Upgrade::new(KEY_FILE, IN_MEMORY, &[AUTHENTICATION, ENCRYPTION]).run();
}

#[test]
#[ignore = "deploy/tests/upgrade.sh runs it"]
fn memory_with_keys_but_without_encryption_or_durability() {
    Upgrade::new(KEYS, "", &[ENCRYPTION, DURABILITY]).run();
}

#[test]
#[ignore = "deploy/tests/upgrade.sh runs it"]
fn disk_without_keys() {
    Upgrade::new("", ON_DISK, &[AUTHENTICATION]).run();
}

#[test]
#[ignore = "deploy/tests/upgrade.sh runs it"]
fn disk_with_require_data_dir() {
    let group = format!("{ON_DISK} require_data_dir: true,");
    let upgrade = Upgrade::new(KEYS, &group, &[ENCRYPTION, REQUIRE_DATA_DIR]);
    (1..=3).for_each(|id| fs::create_dir_all(upgrade.cluster.path(format!("data/{id}"))).unwrap());
    upgrade.run();
}

#[test]
#[ignore = "deploy/tests/upgrade.sh runs it"]
fn disk_from_init() {
    let upgrade = Upgrade::with_files(true, &[]);
    let cluster = &upgrade.cluster;
    let hosts = [1, 2, 3].map(|id| cluster.data(id).ip().to_string()).join(" ");
    let init = format!("init --directory written {hosts}");
    run(&mut cluster.command(upgrade.earlier.join("hovercraft-ctl"), &init)).succeeds();
    run(cluster.command("sh", "-ec").arg("mv written/* .")).succeeds();
    cluster.edit("durability:", &format!("{PATIENT} durability:"));
    upgrade.run();
}
