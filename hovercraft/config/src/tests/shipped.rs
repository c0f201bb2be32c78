//! The cluster.ron files that users deploy or copy: a node accepts them, and they are safe.

use std::fs;
use std::path::{Path, PathBuf};

use crate::{Cluster, Durability, Encryption};

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(name)
}

fn source(name: &str) -> String {
    fs::read_to_string(path(name)).unwrap()
}

/// The part of a source file after the first `start`, up to the next `end` or the end of the file.
fn part(name: &str, start: &str, end: &str) -> String {
    let text = source(name);
    text.split_once(start).unwrap().1.split(end).next().unwrap().to_owned()
}

/// Reads a file as a node does. Addresses replace the host names, which resolve only in their containers.
#[track_caller]
fn accepted(name: &str, text: &str) -> Cluster {
    let text = text.replace("\"node", "\"10.0.0.").replace("\"hovercraft-", "\"10.0.0.1");
    let cluster = Cluster::from_str_at(Path::new(name), &text.replace(".hovercraft:", ":"));
    let cluster = cluster.unwrap_or_else(|error| panic!("{error}"));
    cluster.check_explicit().unwrap_or_else(|error| panic!("{error}"));
    cluster
}

#[test]
fn examples_have_keys_encryption_and_a_log_on_disk() {
    let compose = "deploy/containers/cluster.ron";
    let manifests = ["deploy/kubernetes/hovercraft.yaml", "deploy/kubernetes/sriov/config.yaml"];
    let pages = ["docs/reference/configuration.md", "docs/reference/authentication.md"];
    let examples = [(compose, source(compose))]
        .into_iter()
        .chain(manifests.map(|name| (name, part(name, "cluster.ron: |\n", "---"))))
        .chain(pages.map(|name| (name, part(name, "```ron\n", "```"))));
    for (name, text) in examples {
        let cluster = accepted(name, &text);
        // This setting needs a cluster key and client keys, and admits nobody without one.
        assert_eq!(cluster.encryption, Encryption::Required, "{name}");
        let group = &cluster.groups[0];
        assert_eq!(group.durability, Durability::Disk, "{name}");
        // Clusters from the same example would share the address.
        assert_eq!(group.multicast, None, "{name}");
    }
}

#[test]
fn benchmarks_without_keys_publish_no_port() {
    for nodes in [3, 5, 7] {
        let name = format!("deploy/containers/{nodes}.ron");
        let group = &accepted(&name, &source(&name)).groups[0];
        assert_eq!(group.members.len(), nodes);
        // Their Compose files have no step for a bootstrap.
        assert_eq!(group.durability, Durability::Memory, "{name}");
        let compose = source(&format!("deploy/containers/{nodes}.yml"));
        assert!(!compose.contains("ports:") && !compose.contains("network_mode:"), "{compose}");
    }
}
