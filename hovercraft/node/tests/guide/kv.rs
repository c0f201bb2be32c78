//! docs/guide/kv.md. The tests of the crate `hovercraft-c` run its Python program.

use hovercraft_testkit::os::{Signal, wait_until};
use testing::Page;

use super::{Terminal, lines};

#[test]
fn the_commands_do_what_the_page_says() {
    let page = Page::read("docs/guide/kv.md");
    let terminal = Terminal::new(&["kvctl"]);
    terminal.init("hovercraft-ctl init db1 db2 db3");
    terminal.start_nodes();

    // The watches must not see the keys of the other sections.
    watch(&terminal, &page);
    use_keys(&terminal, &page);
    transfer(&terminal, &page);
    use_a_lease(&terminal, &page);
    lock(&terminal, &page);
    page.assert_covered();
}

fn use_keys(terminal: &Terminal, page: &Page) {
    let [put, put_file, get, get_prefix, get_json, delete] =
        lines(page.commands("Using the key-value store", 0));
    terminal.write("logo.svg", "<svg/>");
    terminal.run(put).succeeds();
    terminal.run(put_file).succeeds();
    assert_eq!(terminal.output(get), "blue\n");
    assert_eq!(terminal.output(get_prefix), "config/color\nblue\nconfig/logo\n<svg/>\n");
    let key = terminal.run(get_json).succeeds().json();
    assert!(key["mod_revision"].as_u64() > Some(0) && key["lease"] == 0, "{key}");
    assert_eq!(terminal.output(delete), "2\n");
    terminal.run(get).exits(1);
}

fn transfer(terminal: &Terminal, page: &Page) {
    let block = page.commands("Change several keys atomically", 0);
    let balances = "balance/alice\n90\nbalance/bob\n110\n";
    terminal.run(block).succeeds().prints("SUCCESS");
    assert_eq!(terminal.output("kvctl get balance/ --prefix"), balances);

    let transaction = &block[block.find("kvctl txn").unwrap()..];
    terminal.run(transaction).exits(1).prints("FAILURE").prints(balances);
}

fn use_a_lease(terminal: &Terminal, page: &Page) {
    let output = terminal.run(page.commands("Let keys expire", 0)).succeeds();
    output.prints("keys([workers/7])").prints("renewed").prints("found 1 leases").prints("revoked");
    terminal.run("kvctl get workers/7").exits(1);
}

fn watch(terminal: &Terminal, page: &Page) {
    let [from_now, from_revision] = lines(page.commands("Watch for changes", 0));
    terminal.run("for number in 1 2 3; do kvctl put workers/$number old; done").succeeds();
    let second = terminal.run("kvctl get workers/2 -w json").succeeds().json();
    let expected = "PUT\nworkers/2\nold\nPUT\nworkers/3\nold\n";
    let script = format!("REVISION={}\n{from_revision}", second["mod_revision"]);
    let _history = terminal.spawn("history", &script);
    wait_until("the earlier changes", || terminal.cluster.log("history").len() >= expected.len());
    assert_eq!(terminal.cluster.log("history"), expected);

    // The watch does not report when it has started.
    let _news = terminal.spawn("news", from_now);
    wait_until("a new change", || {
        terminal.run("kvctl put other new; kvctl put workers/new new").succeeds();
        terminal.cluster.log("news").contains("PUT\nworkers/new\nnew\n")
    });
    terminal.run("kvctl del workers/new").succeeds();
    wait_until("the deletion", || {
        terminal.cluster.log("news").ends_with("DELETE\nworkers/new\n\n")
    });
    let news = terminal.cluster.log("news");
    assert!(!news.contains("old") && !news.contains("other"), "{news}");
}

fn lock(terminal: &Terminal, page: &Page) {
    const HEADING: &str = "Run a command under a lock";
    let [wait_forever, wait_briefly, show_holder] = lines(page.commands(HEADING, 0));
    let script =
        r#"printf '#!/bin/sh\necho $KVCTL_LOCK_TOKEN "$@"\n' >report.sh; chmod +x report.sh"#;
    terminal.run(script).succeeds();
    let first: u64 =
        terminal.output(wait_forever).strip_suffix(" --all\n").unwrap().parse().unwrap();
    let second: u64 = terminal.output(wait_briefly).trim().parse().unwrap();
    assert!(first < second, "the tokens are {first} and {second}");

    let holder =
        "kvctl lock nightly-report -- sh -c 'echo with token $KVCTL_LOCK_TOKEN; exec sleep 600'";
    let mut holder = terminal.spawn("holder", holder);
    let token = terminal.cluster.wait_for_log("holder", "with token");
    terminal.run(show_holder).succeeds().prints("lease").prints(&token);
    terminal.run(&wait_briefly.replace("--wait 30", "--wait 0")).exits(1);
    holder.signal(Signal::TERM);
    holder.exit_code();
    terminal.run(show_holder).exits(1);

    terminal.run(page.commands(HEADING, 1)).succeeds().prints("SUCCESS");
    assert_eq!(terminal.output("kvctl get jobs/next"), "42\n");
}
