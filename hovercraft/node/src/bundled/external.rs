//! The services that run another program: `redis` and `server`.

use std::panic::resume_unwind;
use std::sync::Arc;

use hovercraft_config::Group;
use hovercraft_engine::storage::recovery::{NoInstance, is_for_backup};
use hovercraft_engine::{DataDirs, Services};
use hovercraft_machine::Runtime;
use hovercraft_storage::Name;
use hovercraft_types::steps::Arbiter;
use redis_service::Redis;
use server_service::{Server, Storage};

pub(super) fn add_to(services: Services) -> Services {
    services
        .with("redis", |_, _| make_redis().into_machine())
        .with_isolated_trials(
            |_, obstacle| match Redis::start_spare(obstacle) {
                Ok(spare) => Ok(Box::new(spare.into_machine())),
                Err(error) => Err(error.to_string()),
            },
            |_| std::env::temp_dir(),
        )
        .with_steps(server_service::NAME, server_service::STEPS_FROM, make_server)
        .with_isolated_trials(
            |group, obstacle| Ok(Box::new(Runtime::new(Server::spare(group, obstacle)))),
            server_service::work_dir,
        )
}

/// The installed server may have changed since the node started. A backup then fails, and the node continues.
fn make_redis() -> Redis {
    if !is_for_backup() {
        return Redis::start_or_end();
    }
    Redis::start_spare(Arc::default())
        .unwrap_or_else(|error| resume_unwind(Box::new(NoInstance::new(error.to_string()))))
}

fn make_server(group: &Group, data_dirs: &DataDirs, arbiter: Arc<dyn Arbiter>) -> Runtime<Server> {
    // `rm DIR/*` leaves the subdirectory, whose hashes would stop the next cluster at their index.
    let is_ignored =
        |it: std::fs::DirEntry| it.file_name().to_str().and_then(Name::parse).is_none();
    if let DataDirs::Own(path) = data_dirs
        && path.read_dir().is_ok_and(|mut all| all.all(|it| it.is_ok_and(is_ignored)))
    {
        Storage::clear(path);
    }
    let storage = match data_dirs {
        DataDirs::Own(path) => Storage::new(path.clone(), |name| match Name::parse(name)? {
            Name::Snapshot(point) => Some(point.index.to_wire()),
            _ => None,
        }),
        DataDirs::Recovered(paths) => Storage::read_only(paths),
        _ => Storage::default(),
    };
    Runtime::new(Server::with_storage(group, storage).under(arbiter))
}
