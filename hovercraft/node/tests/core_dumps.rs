//! Programs with the cluster key write no core dump, unless the operator asks for one.

use rustix::process::{Resource, getrlimit};

use crate::support::*;

/// The soft limit, as /proc shows it.
fn core_limit(process: &str) -> String {
    let limits = fs::read_to_string(format!("/proc/{process}/limits")).unwrap();
    let line = limits.lines().find_map(|line| line.strip_prefix("Max core file size"));
    line.unwrap().split_whitespace().next().unwrap().to_owned()
}

#[test]
fn a_node_and_the_tool_lower_their_core_limit_unless_the_operator_keeps_it() {
    if getrlimit(Resource::Core).maximum == Some(0) {
        return testing::skip("the hard limit of core files is 0");
    }
    let cluster = &nodes(1).start();
    cluster.leader();
    assert_eq!(core_limit(&cluster.pid(1).to_string()), "1");
    let tool =
        Process::logged(&mut cluster.command(CTL, "status --watch"), cluster.path("ctl.log"));
    wait_until("the tool's limit", || core_limit(&tool.id().to_string()) == "1");

    cluster.kill(1);
    let mut command = cluster.node_command(1, "");
    command.env("HOVERCRAFT_CORE_DUMPS", "1");
    cluster.adopt(1, Process::logged(&mut command, cluster.path("dumping.log")));
    cluster.leader();
    assert_eq!(core_limit(&cluster.pid(1).to_string()), core_limit("self"));
}
