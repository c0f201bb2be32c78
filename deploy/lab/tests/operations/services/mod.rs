//! Upgrades of each service with its stored data: data directories, a backup, client keys and an observer.

mod data;
mod site;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use self::site::Site;
use super::*;
use crate::support::has_namespaces;

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/upgrade/samples");

/// The services that have samples. `orders` is a typed service.
const SAMPLED: [&str; 6] = ["kv", "synthetic", "book", "orders", "redis", "server"];

/// Whether a release's cluster on disk begins only with `hovercraft-ctl bootstrap`. That holds from 0.5.0 on.
fn has_bootstrap(release: &Path) -> bool {
    run(Command::new(release.join("hovercraft-ctl")).args(["bootstrap", "--help"])).is_success()
}

fn version(release: &Path) -> String {
    let printed = run(Command::new(release.join("hovercraft-ctl")).arg("--version")).stdout;
    printed.split_whitespace().nth(1).unwrap().to_owned()
}

/// Nodes, clients and observers of both releases serve in one cluster.
fn roll(site: &mut Site, earlier: &Path, new: &Path) {
    site.start_cluster(earlier);
    site.start_observer(new);
    site.await_observer();
    site.replace_empty(1, new);
    site.serve(2, new);
    site.stop_observer();
    site.start_observer(earlier);
    site.replace(2, new);
    site.serve(1, earlier);
    // The earlier release reads a snapshot and a data directory of the new one.
    site.replace_empty(3, earlier);
    site.replace(1, earlier);
    site.serve(3, earlier);
    site.replace(1, new);
    site.replace(3, new);
    site.await_observer();
    site.stop_observer();
    site.start_observer(new);
    site.cluster.ctl("upgrade").succeeds();
    site.serve(1, new);
    site.ctl("snapshot save stored/backup").succeeds();
    site.crash_all();
}

/// A client of the earlier release keeps writing.
fn roll_under_load(site: &mut Site, earlier: &Path, new: &Path) {
    site.start_cluster(earlier);
    site.use_clients(earlier);
    let done = AtomicU64::new(0);
    let load = || {
        site.load(done.load(Relaxed) + 1);
        done.fetch_add(1, Relaxed);
    };
    let await_load = || {
        let before = done.load(Relaxed);
        wait_until("the load", || done.load(Relaxed) > before + 5);
    };
    meanwhile(load, || {
        for id in 1..=3 {
            await_load();
            site.replace(id, new);
        }
        site.cluster.ctl("upgrade").succeeds();
        await_load();
    });
    if site.service == "orders" {
        // Only a cluster that has stored its description names the argument.
        site.cluster.ctl("call place {}").exits(1).says("the argument `order` lacks the field");
    }
    site.compare();
    // The load changes the state of `synthetic`.
    if site.service != "synthetic" {
        site.check();
    }
    site.crash_all();
}

/// Moves a running server of the earlier release to an image, as docs/reference/upgrade-notes.md describes.
fn move_to_image(site: &mut Site, earlier: &Path, new: &Path) {
    site.start_cluster(earlier);
    (1..=3).for_each(|id| site.replace(id, new));
    site.use_clients(new);
    site.cluster.variant("operator.ron", &[("may: write", "may: operate")]);
    site.ctl("--config operator.ron clients apply").succeeds();
    site.ctl("server image --output server.image --program memcached").succeeds();
    site.ctl("upgrade").succeeds();
    site.check();
    site.ctl("server restart --yes --image server.image").succeeds();
    site.replace_empty(1, new);
    site.compare();
    assert!(site.ctl("server status --json").succeeds().json()[0]["image"].is_string());
    site.ctl("server export moved").succeeds();
    site.shell("test $(wc -l <moved/starts) = 2");
    site.crash_all();
}

#[test]
#[ignore = "deploy/tests/upgrade-services.sh runs it"]
fn with_an_earlier_release() {
    let (earlier, new) = (&earlier(), &programs());
    for service in argument("SERVICES").split(' ') {
        let mut site = Site::new(service, 3);
        site.store(earlier);
        site.shell("cp -a stored original");
        if service == "memcached" {
            move_to_image(&mut site, earlier, new);
            site.shell("rm -r stored; cp -a original stored");
        }
        site.open_stored(new);
        site.shell("rm -r stored; cp -a original stored");
        roll_under_load(&mut site, earlier, new);
        site.shell("rm -r stored; mv original stored");
        roll(&mut site, earlier, new);
        // The directories now hold what both releases wrote.
        site.open_stored(new);
        println!("{service}: passed");
    }
}

/// Releases before the last one need not serve beside this one, but their data must open.
#[test]
#[ignore = "deploy/tests/upgrade-stored.sh runs it"]
fn stored_by_an_earlier_release() {
    let earlier = &earlier();
    let new = &programs();
    for service in argument("SERVICES").split(' ') {
        let mut site = Site::new(service, 3);
        site.store(earlier);
        site.shell("cp -a stored original");
        site.open_stored(new);
        site.shell("rm -r stored; mv original stored");
        site.diverge_logs(earlier);
        site.start_cluster(new);
        site.use_clients(new);
        site.check();
        site.load(2);
        site.compare();
        site.crash_all();
        println!("{service}: passed");
    }
}

/// Such as `v=7.0.15`. A cluster's data belongs to one version of Redis.
fn redis_version() -> String {
    let printed = run(Command::new("redis-server").arg("--version")).succeeds().stdout;
    printed.split(' ').find(|word| word.starts_with("v=")).unwrap().to_owned()
}

/// Whether this machine can open the site's sample. If not, this reports a skip.
fn can_open(site: &Site) -> bool {
    match &*site.service {
        "redis" | "server" if !cfg!(target_arch = "x86_64") => {
            testing::skip(format_args!("the sample of {} needs x86-64", site.service));
            false
        }
        "redis" if !testing::has("redis-server") => false,
        "redis" if redis_version() != site.kept("redis-version") => {
            testing::skip(format_args!(
                "a sample needs redis-server {}",
                site.kept("redis-version")
            ));
            false
        }
        "server" => has_namespaces(),
        _ => true,
    }
}

#[test]
#[ignore = "deploy/tests/upgrade-samples.sh runs it"]
fn samples_are_opened() {
    let list =
        |directory: &Path| fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let releases = Vec::from_iter(list(SAMPLES.as_ref()));
    for service in SAMPLED {
        let samples = releases.iter().flat_map(|release| list(release));
        let samples =
            Vec::from_iter(samples.filter(|sample| sample.file_prefix().unwrap() == service));
        assert!(!samples.is_empty(), "{service} has no sample");
        for sample in samples {
            println!("{}", sample.display());
            let mut site = Site::new(service, 1);
            run(site.cluster.command("tar", "--no-same-owner -xmf").arg(sample)).succeeds();
            if can_open(&site) {
                site.open_stored(&programs());
            }
        }
    }
}

#[test]
#[ignore = "deploy/tests/upgrade-samples.sh runs it for a release"]
fn samples_are_recorded() {
    let directory = Path::new(SAMPLES).join(version(&programs()));
    fs::create_dir(&directory).expect("the samples of a release are written only once");
    for service in SAMPLED {
        let mut site = Site::new(service, 1);
        site.store(&programs());
        if service == "redis" {
            site.keep("redis-version", redis_version());
            // These directories hold the nodes' copies of redis-server.
            site.shell("rm -r stored/*/redis");
        }
        site.shell(
            "tar --sort=name --owner=0 --group=0 --numeric-owner -cf sample stored; xz sample",
        );
        fs::copy(site.cluster.path("sample.xz"), directory.join(format!("{service}.tar.xz")))
            .unwrap();
    }
}
