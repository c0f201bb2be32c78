//! Upgrades of each service with its stored data: data directories, a backup, client keys and an observer.

mod data;
mod site;

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use hovercraft_testkit::processes::OBSERVER;

use self::site::Site;
use super::*;

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/upgrade/samples");

/// The first version of the service `server` that runs images.
const IMAGES_FROM: u64 = 4;

/// Nodes, clients and observers of both releases serve in one cluster.
fn roll(site: &mut Site, earlier: &Path, new: &Path) {
    site.start_cluster(earlier, "--config outdated.ron");
    site.start_observer(new);
    site.await_observer();
    site.replace_empty(1, new);
    site.serve(2, new);
    site.stop_observer();
    // Release 0.2.0 cannot read a converted directory.
    site.shell("rm -r stored/observer");
    // Its observer also names no address, so the record would report this one as missing.
    site.cluster.ctl(&format!("observers remove {}", site.cluster.admin(OBSERVER)));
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
    site.start_cluster(earlier, "--config outdated.ron");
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
    site.compare();
    // The load changes the state of `synthetic`.
    if site.service != "synthetic" {
        site.check();
    }
    site.crash_all();
}

/// Moves a running server of the earlier release to an image, as docs/reference/upgrade-notes.md describes.
fn move_to_image(site: &mut Site, earlier: &Path, new: &Path) {
    site.start_cluster(earlier, "--config outdated.ron");
    (1..=3).for_each(|id| site.replace(id, new));
    site.use_clients(new);
    site.cluster.variant("operator.ron", &[("may: write", "may: operate")]);
    site.ctl("--config operator.ron clients apply").succeeds();
    site.ctl("server image --output server.image --program memcached").succeeds();
    // Release 0.2.0 does not know which files its server has written.
    let restart = "server restart --yes --image server.image --discard /";
    let service: Value = serde_json::from_str(&site.cluster.get(1, "/service")).unwrap();
    if service["version"].as_u64().unwrap() < IMAGES_FROM {
        site.ctl(restart).exits(1).warns("hovercraft-ctl upgrade");
    }
    site.ctl("upgrade").succeeds();
    site.check();
    site.ctl(restart).succeeds();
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
        if service == "server" {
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

/// The data of `redis` and `server` depends on the installed server, so they have no samples.
#[test]
#[ignore = "deploy/tests/upgrade-samples.sh runs it"]
fn samples_are_opened() {
    let list = |directory: &Path| fs::read_dir(directory).unwrap().map(|it| it.unwrap().path());
    let samples = Vec::from_iter(list(SAMPLES.as_ref()).flat_map(|release| list(&release)));
    assert!(samples.len() >= 3, "{samples:?}");
    for sample in samples {
        println!("{}", sample.display());
        let mut site = Site::new(sample.file_prefix().unwrap().to_str().unwrap(), 1);
        run(site.cluster.command("tar", "--no-same-owner -xmf").arg(sample)).succeeds();
        site.open_stored(&programs());
    }
}

#[test]
#[ignore = "deploy/tests/upgrade-samples.sh runs it for a release"]
fn samples_are_recorded() {
    let version =
        run(std::process::Command::new(program("hovercraft-ctl")).arg("--version")).stdout;
    let directory = Path::new(SAMPLES).join(version.split_whitespace().nth(1).unwrap());
    fs::create_dir(&directory).expect("the samples of a release are written only once");
    for service in ["kv", "synthetic", "book"] {
        let mut site = Site::new(service, 1);
        site.store(&programs());
        site.shell("tar --sort=name --owner=0 --group=0 --numeric-owner -cf sample stored; gzip -9n sample");
        fs::copy(site.cluster.path("sample.gz"), directory.join(format!("{service}.tar.gz")))
            .unwrap();
    }
}
