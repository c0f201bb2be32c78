//! Notes about the installed Redis program, and about a pending `hovercraft-ctl redis switch`.

use std::collections::BTreeMap;

use hovercraft_engine::admin_client::names;
use hovercraft_engine::admin_client::responses::RedisProgram;
use hovercraft_health::facts::Facts;

#[cfg(feature = "services")]
pub(super) fn report() -> Option<RedisProgram> {
    let (found, mut report) = (redis_service::Installation::of_node()?, RedisProgram::default());
    report.running = found.running;
    report.install_problem = found.installed.clone().err();
    report.installed = found.installed.ok();
    report.differs = found.differs;
    report.is_same_series = found.is_same_series;
    report.copy_problem = found.copy_problem;
    Some(report)
}

#[cfg(not(feature = "services"))]
pub(super) fn report() -> Option<RedisProgram> {
    None
}

/// One note for all nodes that have the same text.
pub(super) fn notes(facts: &Facts) -> Vec<String> {
    let mut nodes = BTreeMap::<String, Vec<u8>>::new();
    for member in &facts.members {
        let program = member.noticed.iter().flat_map(|it| &it.redis_program);
        for text in program.flat_map(|it| texts(it, facts.file.is_on_disk)) {
            nodes.entry(text).or_default().push(member.id);
        }
    }
    nodes.into_iter().map(|(text, ids)| format!("on {}, {text}", names(&ids))).collect()
}

fn texts(program: &RedisProgram, is_on_disk: bool) -> Vec<String> {
    let RedisProgram { running, installed, install_problem, copy_problem, .. } = program;
    let pending = installed.as_ref().filter(|_| program.differs).map(|installed| {
        let what = if installed == running { "another build of " } else { "" };
        let remedy = if program.is_same_series {
            "When all hosts have it, run `hovercraft-ctl redis switch`"
        } else {
            "That change needs a new cluster (docs/reference/redis-servers.md)"
        };
        let risk = if is_on_disk || installed == running {
            ""
        } else {
            ". Until then, such a node cannot restart, because it has no data directory"
        };
        format!(
            "{what}{installed} is installed, and the server still runs {running}. {remedy}{risk}"
        )
    });
    let unusable =
        install_problem.iter().map(|why| format!("the installed server is unusable: {why}"));
    let no_copy = copy_problem.iter().map(|why| {
        format!(
            "the data directory has no working copy of {running}, which a restart needs after a package upgrade: \
             {why}. Then restart the node"
        )
    });
    pending.into_iter().chain(unusable).chain(no_copy).collect()
}
