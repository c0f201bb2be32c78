//! docs/guide/redis.md, on its cluster for one machine. The test starts the command lines of the systemd units itself.

use std::fs;

use hovercraft_testkit::os::{Output, wait_until};
use testing::Page;

use super::{NEEDS_SYSTEMD, Terminal, exec_start, lines, listings};

const PAGE: &str = "docs/guide/redis.md";

#[test]
fn the_commands_do_what_the_page_says() {
    testing::needs!("redis-server", "redis-cli", "openssl");
    let page = Page::read(PAGE);
    write_files_for_three_machines(&page);

    let terminal = Terminal::new(&["hovercraft-redis"]);
    // The nodes find this copy, which the test can replace.
    terminal.run(r#"mkdir bin; cp "$(command -v redis-server)" bin"#).succeeds();
    let (init, start) = page.commands("Try a cluster on one machine", 0).split_once('\n').unwrap();
    terminal.init(init);
    // With the test's long election timeout, the proxy could give up before the cluster has formed.
    let (nodes, proxy) = start.trim_end().rsplit_once('\n').unwrap();
    let start_jobs = |name, script| terminal.cluster.spawn(name, &mut terminal.shell(script));
    assert_eq!(start_jobs("nodes", nodes).exit_code(), Some(0));
    terminal.wait_for_nodes();
    assert_eq!(start_jobs("proxy", proxy).exit_code(), Some(0));
    terminal.cluster.wait_for_log("proxy", "listening");
    let log_in = page.commands("Try a cluster on one machine", 1);
    assert_eq!(terminal.output(log_in), "PONG\n");

    let [_systemctl, export, set, get] = lines(page.commands("Connect", 0));
    let proxy = terminal.start_redis_unit();
    terminal.run(get).says("NOAUTH");
    terminal.log_in_to_redis(export);
    assert_eq!([set, get].map(|line| terminal.output(line)), ["OK\n", "hello\n"]);
    assert_eq!(terminal.output("redis-cli -p 6400 set shop:cart full"), "OK\n");
    limit_the_memory(&terminal, &page);
    create_users(&terminal, &page);
    monitor(&terminal, &page);
    regain_access(&terminal, &page);
    drop(proxy);
    let [with_tls, with_sentinel] = listings(PAGE, "ini");
    serve_tls(&terminal, &page, exec_start(&with_tls));
    fail_over(&terminal, exec_start(&with_sentinel));
    install_a_patch_release(&terminal, &page);
    page.assert_covered();
}

/// Follows the page's instruction for the commands after "Create users".
#[track_caller]
fn as_admin(terminal: &Terminal, line: &str) -> Output {
    let login = "redis-cli --user admin --askpass <<<admin-password";
    terminal.run(&line.replace("redis-cli", login)).succeeds()
}

fn write_files_for_three_machines(page: &Page) {
    const HEADING: &str = "Start a cluster";
    page.leave_out(HEADING, 0, "changes the host's packages and services");
    let terminal = Terminal::new(&[]);
    terminal.init(page.commands(HEADING, 1));
    let files = "app.key\ncluster.key\ncluster.ron\noperator.key\nredis.password\n";
    assert_eq!(terminal.output("ls"), files);
    assert_eq!(terminal.output("stat -c %a redis.password"), "600\n");
    let file = terminal.read("cluster.ron");
    for setting in ["encryption: required", "durability: disk", ".3:8000", ".3:9000"] {
        assert!(file.contains(setting), "{file}");
    }
    page.leave_out(HEADING, 2, NEEDS_SYSTEMD);
}

fn limit_the_memory(terminal: &Terminal, page: &Page) {
    let [queue, cache] = lines(page.commands("Limit the memory", 0));
    for (line, policy) in [(queue, "noeviction"), (cache, "allkeys-lru")] {
        assert_eq!(terminal.output(line), "OK\n");
        let memory = terminal.run("redis-cli -p 6400 info memory");
        memory.prints("maxmemory:2147483648").prints(&format!("maxmemory_policy:{policy}"));
    }
}

fn create_users(terminal: &Terminal, page: &Page) {
    let block = page.commands("Create users", 0);
    let output = terminal.output(&format!("exec <<<shop-password\n{block}"));
    assert!(output.starts_with("OK\nOK\nOK\n") && output.ends_with("full\n"), "{output}");
    terminal.run("redis-cli --user shop --askpass get greeting <<<shop-password").says("NOPERM");
    wait_until("the users at the other proxy", || {
        terminal.run("redis-cli -p 6400 get greeting").text().contains("NOAUTH")
    });
}

fn regain_access(terminal: &Terminal, page: &Page) {
    as_admin(terminal, "redis-cli acl setuser admin resetpass '>forgotten'").prints("OK");
    as_admin(terminal, "redis-cli get greeting").says("WRONGPASS");
    let users = "user default off\nuser admin on >admin-password ~* &* +@all\n";
    terminal.write("users.acl", users);
    terminal.output("chmod 600 users.acl");
    let _proxy = terminal.spawn("replace", page.commands("Create users", 1));
    terminal.cluster.wait_for_log("replace", "listening");
    wait_until("the users of the file", || {
        as_admin(terminal, "redis-cli acl users").stdout.ends_with("admin\ndefault\n")
    });
}

fn monitor(terminal: &Terminal, page: &Page) {
    let [health, info, slow_log] = lines(page.commands("Monitor the cluster", 0));
    // A busy machine can cause a warning, such as a slow disk.
    wait_until("a cluster that serves", || {
        let health = terminal.run(health);
        matches!(health.code, Some(0 | 1)) && health.stdout.contains("node 3 (voter)")
    });
    as_admin(terminal, info).prints("hovercraft_clock_ahead_ms:").prints("db0:keys=2");
    as_admin(terminal, "redis-cli config set slowlog-log-slower-than 0").prints("OK");
    as_admin(terminal, "redis-cli -p 6400 set greeting logged").prints("OK");
    wait_until("the other proxy's command", || {
        as_admin(terminal, slow_log).stdout.contains("logged")
    });
}

fn serve_tls(terminal: &Terminal, page: &Page, command_line: &str) {
    const HEADING: &str = "Serve clients over TLS";
    // The files are already in the cluster's directory.
    let (create, _install) = page.commands(HEADING, 0).split_once("sudo install").unwrap();
    terminal.run(create).succeeds();
    let [_systemctl, ping] = lines(page.commands(HEADING, 1));
    let _proxy = terminal.serve("tls", command_line, 1, 6_380);
    as_admin(terminal, ping).prints("PONG");
    terminal.run(&ping.replace("--cert client.crt --key client.key", "")).exits(1);
    terminal.run("redis-cli ping").exits(1).warns("Connection refused");
}

/// Asks what the page's Python client asks. The long step `redis-clients` runs that library.
fn fail_over(terminal: &Terminal, command_line: &str) {
    let start = |host: u8| {
        let line = command_line.replace("0.0.0.0", &terminal.host(host).to_string());
        terminal.serve(&format!("sentinel{host}"), &line, host, 26_379)
    };
    let master_at = |host: u8| {
        let question = "sentinel get-master-addr-by-name mymaster";
        terminal.run(&format!("redis-cli -h {} -p 26379 {question}", terminal.host(host))).stdout
    };
    let address = |host: u8| format!("{}\n6379\n", terminal.host(host));
    let first = start(1);
    wait_until("the first master", || master_at(1) == address(1));
    let _second = start(2);
    wait_until("the proxies' agreement", || master_at(2) == master_at(1));
    drop(first);
    wait_until("the second master", || master_at(2) == address(2));
    as_admin(terminal, &format!("redis-cli -h {} get shop:cart", terminal.host(2))).prints("full");
}

fn install_a_patch_release(terminal: &Terminal, page: &Page) {
    let [status, check, switch] = lines(page.commands("Install a patch release of Redis", 0));
    let version = terminal.output("redis-server --version");
    let old = version.split(' ').find_map(|word| word.strip_prefix("v=")).unwrap();
    let new = crate::redis_switch::other(old, old.len() - 1);
    let mut program = fs::read(terminal.cluster.path("bin/redis-server")).unwrap();
    crate::redis_switch::replace_bytes(&mut program, old, &new);
    fs::write(terminal.cluster.path("patched"), program).unwrap();
    terminal.run("chmod +x patched; mv patched bin/redis-server").succeeds();

    wait_until("the installed release", || terminal.run(status).stdout.matches(&new).count() >= 3);
    let running = || as_admin(terminal, "redis-cli -p 6400 eval 'return redis.REDIS_VERSION' 0");
    // On a busy machine, the expected pause can exceed the limit.
    let repeat = |line| wait_until(line, || terminal.run(line).is_success());
    repeat(check);
    running().prints(old);
    repeat(switch);
    running().prints(&new);
    as_admin(terminal, "redis-cli -p 6400 get shop:cart").prints("full");
}
