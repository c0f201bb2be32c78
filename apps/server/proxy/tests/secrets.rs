//! Who can see a server's arguments and environment.

use std::fs;

use hovercraft_testkit::os::{Output, built};

use crate::images::{make_image, shell};
use crate::support::*;

/// Every secret begins with `hunter`.
const SECTION: &str = r#"command: ["/only-in-image/shell", ": hunter1", ":"], ports: [7000],
    environment: {"INLINE": "hunter2"}, environment_file: "server.env""#;

fn under(nodes: &TestCluster, key: &str, line: &str) -> Output {
    run(nodes.command(built("hovercraft-ctl"), line).env("HOVERCRAFT_KEY", key))
}

#[track_caller]
fn assert_no_secret(text: &str) {
    assert!(!text.contains("hunter"), "{text}");
}

#[test]
fn only_an_operator_who_asks_sees_the_secrets() {
    testing::needs!("curl");
    let nodes = &serving_an_image(SECTION).steady().create();
    let keys =
        ["write", "operate"].map(|may| format!("(name: {may:?}, may: {may}, file: {may:?})"));
    nodes.edit("authentication: off", &format!("clients: (keys: [{}])", keys.join(", ")));
    on_host(
        nodes,
        "umask 077; for key in write operate; do echo $key | sha256sum | cut -c-64 >$key; done
        echo TOKEN=hunter3 >server.env",
    );
    nodes.start_all();
    make_image(nodes, "one");
    nodes.ctl_until("health", Output::is_success);
    under(nodes, "operate", "--timeout 30s server start --image one.image").succeeds();

    // A changed file takes effect like any other setting.
    let differs = |key| under(nodes, key, "health").stdout.contains("settings in force differ");
    assert!(!differs("operate") && !differs("write"));
    on_host(nodes, "echo TOKEN=hunter4 >server.env");
    wait_until("the note", || differs("operate"));
    under(nodes, "operate", "settings apply").succeeds();
    under(nodes, "operate", "settings show").prints("hunter1").prints("hunter4");
    under(nodes, "operate", "--timeout 30s server restart --yes --signal INT").succeeds();

    // Clients do not need the file.
    on_host(nodes, "rm server.env");
    let (proxy, address) = proxy(nodes, "proxy");
    assert_eq!(shell(address, "echo $INLINE $TOKEN"), "hunter2 hunter4");
    let limits = fs::read_to_string(format!("/proc/{}/limits", proxy.id())).unwrap();
    let core = limits.lines().find_map(|line| line.strip_prefix("Max core file size")).unwrap();
    let core = Vec::from_iter(core.split_whitespace());
    assert!(matches!(core[..], ["1", ..] | ["0", "0", ..]), "{core:?}");
    under(nodes, "operate", "settings apply").exits(2).warns("server.environment_file");
    assert!(!differs("operate"));

    on_host(nodes, "touch report; chmod 644 report");
    for key in ["write", "operate"] {
        assert_no_secret(&under(nodes, key, "config").succeeds().prints("<hidden>").text());
        assert_no_secret(&under(nodes, key, "server status").prints("shell <hidden>").text());
        under(nodes, key, "report --output report").succeeds();
        assert_no_secret(&fs::read_to_string(nodes.path("report")).unwrap());
    }
    assert_eq!(on_host(nodes, "stat -c %a report"), "600");
    under(nodes, "operate", "config --show-secrets").succeeds().prints("hunter1").prints("hunter2");
    assert_no_secret(&under(nodes, "write", "config --show-secrets").exits(1).text());
    on_host(nodes, "umask 077; touch server.env");
    let shown = under(nodes, "write", "settings show --json").succeeds().json();
    assert_eq!(shown["in_force"], "<hidden>");

    // A password grants only reads, whichever key it is from.
    let password = under(nodes, "operate", "clients password").succeeds().stdout;
    let browse = |path: &str| {
        let url = format!("http://{}{path}", nodes.admin(1));
        on_host(nodes, &format!("curl -s --noproxy '*' -u any:{} '{url}'", password.trim()))
    };
    for path in ["/config", "/service", "/noticed"] {
        let answer = browse(path);
        assert!(answer.contains("<hidden>"), "{path}: {answer}");
        assert_no_secret(&answer);
    }
    assert_no_secret(&browse("/config?secrets"));
    (1..=3).for_each(|id| assert_no_secret(&nodes.log(id)));
}
