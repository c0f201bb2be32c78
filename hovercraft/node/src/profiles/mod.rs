//! What a node and `hovercraft-ctl health` do differently for the bundled services.
//!
//! A profile follows from the service's name and needs no Cargo feature, because a user's program may register a
//! bundled service itself through this crate.

mod memory;
mod redis;
mod redis_program;
mod server;
mod store;

use hovercraft_engine::admin_client::responses::Noticed;
use hovercraft_engine::service::profile::{Counts, Profile, TrialRestores};

/// The profile for the name that `service` has in cluster.ron.
pub(crate) fn of(service: &str) -> Profile {
    let mut profile = Profile::default();
    profile.report = report;
    profile.health = store::health;
    profile.has_complete_snapshot = matches!(service, "kv" | "redis" | "server");
    profile.trial_restores = match service {
        "kv" => TrialRestores::Sampled,
        // An ordinary instance ends the node if its process fails. `bundled` registers isolated ones.
        "redis" | "server" => TrialRestores::Never,
        _ => TrialRestores::Always,
    };
    match service {
        "redis" => {
            profile.directory = Some("redis");
            profile.health = redis::health;
            profile.backup_users = redis::backup_users;
        }
        "server" => {
            profile.runs_a_server = true;
            profile.directory = Some("server");
            profile.wrong_state_metric = Some("server_state_wrong");
            profile.health = server::health;
        }
        _ => {}
    }
    profile
}

/// A service that exports the metrics of a report gets that report, whatever its name is.
fn report(count: Counts<'_>, noticed: &mut Noticed) {
    noticed.memory = memory::report(count);
    noticed.redis = redis::report(count);
    noticed.redis_program = noticed.redis.and_then(|_| redis_program::report());
    noticed.server = server::report(count);
    noticed.store = store::report(count);
}
