//! The services that run another program: `redis` and `server`.

use std::panic::resume_unwind;
use std::path::Path;
use std::sync::Arc;

use hovercraft_config::Group;
use hovercraft_engine::storage::recovery::{NoInstance, is_for_backup};
use hovercraft_engine::{DataDirs, Services};
use hovercraft_machine::Runtime;
use hovercraft_storage::Name;
use hovercraft_types::steps::Arbiter;
use redis_service::{Programs, SwitchingMachine};
use server_service::{Server, Storage};

pub(super) fn add_to(services: Services) -> Services {
    services
        .with("redis", make_redis)
        .with_isolated_trials(
            |group, obstacle| match SwitchingMachine::start(redis_programs(group), Some(obstacle)) {
                Ok(spare) => Ok(Box::new(spare)),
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

fn redis_programs(group: &Group) -> Programs {
    Programs::of_node(group.redis_program.as_deref())
}

/// If the server of a backup cannot start, the backup fails and the node continues.
fn make_redis(group: &Group, data_dirs: &DataDirs) -> Runtime<SwitchingMachine> {
    let programs = redis_programs(group);
    if is_for_backup() {
        return SwitchingMachine::start(programs, Some(Arc::default()))
            .unwrap_or_else(|error| resume_unwind(Box::new(NoInstance::new(error.to_string()))));
    }
    SwitchingMachine::start_or_end(match data_dirs {
        DataDirs::Own(path) => programs.storing(path, has_log(path)),
        DataDirs::Recovered(paths) => paths.iter().fold(programs, |all, path| all.reading(path)),
        _ => programs,
    })
}

/// An unreadable directory may have one.
fn has_log(data_dir: &Path) -> bool {
    let is_other = |it: std::fs::DirEntry| it.file_name().to_str().and_then(Name::parse).is_none();
    !data_dir.read_dir().is_ok_and(|mut all| all.all(|it| it.is_ok_and(is_other)))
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
