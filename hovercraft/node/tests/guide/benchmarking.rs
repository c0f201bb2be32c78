//! The commands of `lancet` in docs/guide/benchmarking.md.
//!
//! They take minutes, so only `deploy/test.sh --long` runs them as written. Other runs lower the rates and durations.

use hovercraft_testkit::os::wait_for;
use serde_json::Value;
use testing::Page;

use super::{Terminal, is_long_run, lines};

#[test]
fn the_commands_measure_what_the_page_says() {
    testing::needs!("redis-server", "redis-cli", "memcached", "openssl");
    let page = Page::read("docs/guide/benchmarking.md");
    let terminal = Terminal::new(&["lancet"]);
    terminal.init("hovercraft-ctl init db1 db2 db3");
    terminal.start_nodes();

    let [open_loop, closed_loop] = lines(page.commands("Measure one rate", 0));
    assert!(measure(&terminal, open_loop)["open"].is_null());
    assert_eq!(measure(&terminal, closed_loop)["open"], 64);
    choose_workloads(&terminal, &page);
    draw_a_curve(&terminal, &page);
    use_agents(&terminal, &page);

    let lab =
        "builds release programs, and takes many minutes. The lab's tests run shorter forms in";
    page.leave_out("Compare modes and systems on one machine", 0, &format!("{lab} `bench::`"));
    page.leave_out("Reproduce the papers", 0, &format!("{lab} `papers::`"));
    let publish =
        "needs idle cores, and rewrites the manual. `benchmark-archive` tests it on a mock";
    page.leave_out("Update the published results", 0, publish);
    page.assert_covered();
}

/// Runs a command of `lancet`, and returns its JSON report. Some of its requests must get replies.
#[track_caller]
fn measure(terminal: &Terminal, command: &str) -> Value {
    let mut command = command.split(" #").next().unwrap().trim_end().to_owned();
    if !is_long_run() {
        command = command.replace("--duration 10s", "").replace("50k", "1000").replace("5k", "500");
        command += " --duration 200ms";
        if command.contains("--slo") {
            command += " --max-duration 200ms --precision 50%";
        }
    }
    if !command.contains("--json") {
        command += " --json measured.json";
    }
    let file = command.split("--json ").nth(1).unwrap().split(' ').next().unwrap();
    // A stall of the machine can outlast such a short run, which then sends nothing.
    wait_for("a run with an answered request", || {
        let output = terminal.run(&command);
        if output.stderr.contains("nothing was answered") {
            return None;
        }
        // A busy machine can miss the objective at every rate.
        let is_missed = command.contains("--slo") && output.code == Some(3);
        assert!(output.is_success() || is_missed, "{output}");
        output.prints(if command.contains("--slo") { "SLO p99" } else { "p99" });
        let report: Value = serde_json::from_str(&terminal.read(file)).unwrap();
        let points = report["points"].as_array().unwrap();
        points.iter().any(|point| point["answered"].as_u64() > Some(0)).then_some(report)
    })
}

fn choose_workloads(terminal: &Terminal, page: &Page) {
    const HEADING: &str = "Choose a workload";
    let [writes, ycsb] = lines(page.commands(HEADING, 0));
    measure(terminal, writes);
    measure(terminal, ycsb);

    let [to_redis, to_memcached] = lines(page.commands(HEADING, 1));
    let host = terminal.host(5);
    let _redis =
        terminal.serve("redis", &format!("redis-server --bind {host} --save ''"), 5, 6_379);
    measure(terminal, to_redis);
    assert_eq!(terminal.output(&format!("redis-cli -h {host} dbsize")), "1000\n");
    let _memcached =
        terminal.serve("memcached", &format!("memcached -u root -l {host}"), 5, 11_211);
    measure(terminal, to_memcached);
}

fn draw_a_curve(terminal: &Terminal, page: &Page) {
    let [sweep, search, report] = lines(page.commands("Draw a latency-throughput curve", 0));
    let curve = measure(terminal, sweep);
    assert!(curve["points"].as_array().unwrap().len() > 1, "{curve}");
    measure(terminal, search);
    terminal.run(report).succeeds();
    let html = terminal.read("report.html");
    assert!(html.contains("<svg") && html.contains("--sweep") && html.contains("--slo"), "{html}");
}

fn use_agents(terminal: &Terminal, page: &Page) {
    const HEADING: &str = "Send load from several machines";
    let [create_key, agent] = lines(page.commands(HEADING, 0));
    terminal.run(create_key).succeeds();
    let _agents = [11, 12].map(|host| {
        let line = agent.replace(".11:", &format!(".{host}:"));
        terminal.serve(&format!("agent{host}"), &line, host, 7_700)
    });
    measure(terminal, page.commands(HEADING, 1));
}
