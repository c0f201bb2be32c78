//! The metrics from which `health` judges an import.

use r2p2::service::Service;

use super::support::{Standalone, Target};
use crate::support::{SharedRedis, eventually};

#[test]
fn the_metrics_show_an_abandoned_and_a_failed_import() {
    testing::needs!("redis-server");
    let (redis, server) = SharedRedis::serve();
    redis.lock().upgrade();
    let (source, target) = (Standalone::start("databases 32"), Target::of(server));
    let raised = || {
        let mut names = Vec::new();
        redis.lock().export_metrics(&mut |it| {
            names.extend(it.name.strip_prefix("redis_import_").filter(|_| it.value > 0.0));
        });
        names
    };
    drop(target.follow(&source, ""));
    eventually(|| (raised() == ["idle_seconds"]).then_some(()));
    let follower = target.follow(&source, "");
    eventually(|| raised().is_empty().then_some(()));
    source.client().ask("select 20; set k v");
    follower.ends(1, "databases 0 to 15");
    eventually(|| (raised() == ["failed", "idle_seconds"]).then_some(()));
    target.files.run("--stop-following", 1, "add --allow-incomplete");
    assert_eq!(raised(), ["failed", "idle_seconds"]);
    target.files.run("--stop-following --allow-incomplete", 0, "accepts writes. Any key of");
    assert!(raised().is_empty());
}
