//! `hovercraft-ctl members add HOST` on the cluster that `init` writes, with the commands that it prints.

use std::process::Command;

use hovercraft_config::Cluster;

use crate::support::*;

/// The files of `init` in the directory `site`, for three nodes on one loopback address.
struct Site {
    /// It never starts, and provides a directory and unused addresses.
    base: TestCluster,
    host: String,
}

impl Site {
    fn new() -> Self {
        let base = nodes(1).create();
        let host = base.data(1).ip().to_string();
        base.ctl(&format!("init {host} {host} {host} --directory site")).succeeds();
        Self { base, host }
    }

    fn command(&self, program: &str, line: &str) -> Command {
        let mut command = self.base.command(program, line);
        command.env("HOVERCRAFT_CONFIG", self.base.path("site/cluster.ron"));
        command
    }

    fn start(&self, id: u8) -> Process {
        self.base.spawn(id, &mut self.command(NODE, &format!("--udp -- --id {id}")))
    }

    fn ctl(&self, line: &str) -> Output {
        run(&mut self.command(CTL, line))
    }

    /// Runs the commands that `members add` prints, and returns the node that they start.
    fn set_up(&self, arguments: &str) -> Process {
        let said = self.ctl(&format!("members add {arguments} --no-wait --json")).exits(1).json();
        let command = |index: usize| said["setup"][0]["commands"][index].as_str().unwrap();
        run(self.command("sh", "-c").arg(command(0))).succeeds();
        let start = format!("exec {}", command(1).trim_end_matches('&'));
        Process::spawn(self.command("sh", "-c").arg(start))
    }

    fn all_vote(&self, ids: &[u8]) -> Value {
        all_vote(&self.base, "--config site/cluster.ron", ids)
    }

    fn client(&self) -> Client {
        let mut config = Cluster::load(&self.base.path("site/cluster.ron")).unwrap();
        config.own_key = Some("app".to_owned());
        patient(&config).connect().unwrap()
    }
}

#[test]
fn a_host_joins_under_load_and_no_other_file_changes() {
    let site = Site::new();
    let mut nodes = Vec::from(ALL.map(|id| site.start(id)));
    site.ctl("bootstrap").succeeds();
    site.all_vote(&ALL);
    let first_file = fs::read(site.base.path("site/cluster.ron")).unwrap();
    let (mut client, mut written) = (site.client(), 0);
    let add = format!("members add {}", site.host);
    let write = || written += increment(&mut client, b"n", 20).len();
    meanwhile(write, || {
        // An interrupted wait, here for a mistyped port, leaves nothing in the cluster.
        let mistyped = site.base.spawn("mistyped", &mut site.command(CTL, &format!("{add}:8030")));
        site.base.wait_for_log("mistyped", "waiting for node 4");
        drop(mistyped);
        assert!(site.all_vote(&ALL)["wish"].is_null());

        nodes.push(site.set_up(&site.host));
        let admin = format!("{}:9003", site.host);
        wait_until("node 4", || std::net::TcpStream::connect(&admin).is_ok());
        assert_eq!(interrupt_ctl(&site.base, &format!("--config site/cluster.ron {add}")), Some(0));
        site.ctl(&add).succeeds().prints("node 4 at").prints("node 4 votes");
        assert_eq!(site.all_vote(&[1, 2, 3, 4])["members"][3]["admin"], admin);

        // This command waits while its node starts. It has only the operator's key.
        let host = site.base.data(5).ip().to_string();
        let mut command = site.command(CTL, &format!("members add {host}"));
        let mut waiting = site.base.spawn("waiting", command.env("HOVERCRAFT_KEY", "operator"));
        site.base.wait_for_log("waiting", "waiting for node 5");
        nodes.push(site.set_up(&host));
        site.base.wait_for_log("waiting", "node 5 votes");
        assert_eq!(waiting.exit_code(), Some(0));
    });

    // The first nodes restart with their old file. Each majority now has a node that this file lacks.
    site.base.ctl_until("--config site/cluster.ron transfer --to 4", Output::is_success);
    nodes.drain(..3);
    nodes.push(site.start(1));
    written += increment(&mut client, b"n", 20).len();
    assert_eq!(increment_once(&mut site.client(), b"n"), i64::try_from(written).unwrap() + 1);
    nodes.extend([2, 3].map(|id| site.start(id)));
    site.all_vote(&[1, 2, 3, 4, 5]);
    assert_eq!(fs::read(site.base.path("site/cluster.ron")).unwrap(), first_file);
}

#[test]
fn a_node_that_cannot_join_is_refused_with_a_remedy() {
    let site = Site::new();
    let _nodes = ALL.map(|id| site.start(id));
    site.ctl("bootstrap").succeeds();
    site.all_vote(&ALL);
    let [first, second] = [4, 5].map(|host| site.base.data(host).ip().to_string());
    let add = |host: &str| site.ctl(&format!("members add {host}"));

    // A host that was prepared before the first one joined has the same ID.
    let node = site.set_up(&first);
    add(&first).succeeds();
    let text = fs::read_to_string(site.base.path("site/node4.ron")).unwrap();
    let text = text.replace(&format!("{first}:"), &format!("{second}:")).replace("data/", "twin/");
    fs::write(site.base.path("site/twin.ron"), text).unwrap();
    let line = "--udp -- --id 4 --config site/twin.ron";
    let twin = site.base.spawn("twin", &mut site.command(NODE, line));
    add(&second).exits(1).warns("has the ID of another member");
    drop(twin);

    drop(node);
    add(&first).exits(1).warns("is already a member, but does not respond");
    let node = site
        .base
        .spawn("again", &mut site.command(NODE, "--udp -- --id 4 --config site/node4.ron"));
    site.all_vote(&[1, 2, 3, 4]);

    site.ctl("members remove --id 4").succeeds();
    add(&first).exits(1).warns("move its data directory aside");
    drop(node);
    site.all_vote(&ALL);
    fs::rename(site.base.path("site/data/4"), site.base.path("site/aside")).unwrap();
    let _node = site.set_up(&first);
    add(&first).succeeds();
    site.all_vote(&[1, 2, 3, 4]);
}
