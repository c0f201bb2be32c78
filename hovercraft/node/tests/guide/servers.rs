//! docs/guide/servers.md. The cluster runs memcached, and then Redis, whose scripts can compute forever.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};

use hovercraft_testkit::PATIENCE;
use hovercraft_testkit::os::{Signal, wait_until};
use testing::Page;

use super::{Terminal, is_long_run, lines, listings};

const PAGE: &str = "docs/guide/servers.md";
const PORT: u16 = 11_211;
const SET: &str = "set greeting 0 0 5\r\nhello";

#[test]
fn the_commands_do_what_the_page_says() {
    testing::needs!("memcached", "redis-server", "redis-cli", "redis-benchmark");
    let page = Page::read(PAGE);
    let terminal = Terminal::new(&["hovercraft-proxy", "hovercraft-host"]);
    terminal.init(page.commands("Create the cluster", 0));
    terminal.cluster.edit("ports:", &format!("work_dir: {:?}, ports:", terminal.cluster.path("")));
    terminal.cluster.start_all();
    let trial = terminal.run(page.commands("Try a server", 0));
    trial.succeeds().says("requests per second").prints("The server was deterministic");
    make_an_image(&terminal, &page);

    terminal.wait_for_nodes();
    let [start, status] = lines(page.commands("Start the server", 0));
    terminal.run(start).succeeds().says("listens");
    wait_until("three servers", || terminal.run(status).stdout.matches("listening").count() == 3);
    let _proxy = terminal.serve("proxy", page.commands("Start a proxy", 0), 1, PORT);
    let client = connect((terminal.host(1), PORT).into());
    assert_eq!(ask(&client, SET), "STORED\r\n");

    limit_resources(&terminal, &page);
    terminal.write("nginx.conf", "daemon off;\n");
    let change = terminal.run(page.commands("Change a file", 0));
    change.succeeds().says("created").says("has got the signal");
    assert_eq!(ask(&client, "touch greeting 0"), "TOUCHED\r\n");

    terminal.run(page.commands("Back up and export the data", 0)).succeeds();
    for directory in ["current", "old"] {
        assert_eq!(terminal.read(&format!("{directory}/nginx.conf")), "daemon off;\n");
    }

    if is_long_run() {
        upgrade_to_redis(&terminal, &page);
        assert_eq!(ask(&client, "touch greeting 0"), "", "a restart closes all connections");
        abort(&terminal, &page);
    } else {
        for heading in ["Restart or upgrade the server", "Abort a slow entry"] {
            page.leave_out(heading, 0, "slow, so this test runs it in the long step `full-node`");
        }
    }
    page.assert_covered();
}

fn connect(address: SocketAddr) -> TcpStream {
    let client = TcpStream::connect(address).unwrap();
    client.set_read_timeout(Some(PATIENCE)).unwrap();
    client
}

/// Returns a reply of one line, which is empty if the connection has ended.
fn ask(mut client: &TcpStream, request: &str) -> String {
    let mut reply = String::new();
    let sent = client.write_all(format!("{request}\r\n").as_bytes());
    let _closed = sent.and_then(|()| BufReader::new(client).read_line(&mut reply));
    reply
}

fn make_an_image(terminal: &Terminal, page: &Page) {
    let mut trial = terminal.spawn("trial", page.commands("Make an image", 0));
    let line = terminal.cluster.wait_for_log("trial", "listening at");
    let address = line.split(' ').find_map(|word| word.parse().ok()).unwrap();
    assert_eq!(ask(&connect(address), SET), "STORED\r\n");
    terminal.cluster.wait_for_log("trial", "Ctrl-C");
    trial.signal(Signal::INT);
    assert_eq!(trial.exit_code(), Some(0));
    terminal.cluster.wait_for_log("trial", "The server was deterministic");
}

/// The fields that a listing of the section `server` adds to those of `init`.
fn added_fields(listing: &str) -> &str {
    listing
        .split_once("ports: ")
        .unwrap()
        .1
        .split_once("], ")
        .unwrap()
        .1
        .strip_suffix(")\n")
        .unwrap()
}

/// Also declares the secrets and the scratch directories, which the next restart applies.
fn limit_resources(terminal: &Terminal, page: &Page) {
    let [secrets, limits, scratch] = listings(PAGE, "ron");
    let add = |listing: &str| {
        terminal.cluster.edit("ports:", &format!("{}, ports:", added_fields(listing)));
    };
    terminal.run(page.commands("Keep secrets out of cluster.ron", 0)).succeeds();
    add(&secrets);
    add(&limits);
    terminal.run(page.commands("Limit memory and disk space", 0)).succeeds();
    wait_until("the limits", || {
        let status = terminal.run("hovercraft-ctl server status --json").json();
        status[0]["memory_max"] == 4_u64 << 30 && status[0]["disk_max"] == 50_u64 << 30
    });
    terminal.run("hovercraft-ctl settings show").prints("API_TOKEN");
    add(&scratch);
}

/// The test has no terminal at which to confirm a command.
fn confirmed(command: &str) -> String {
    format!("{} --yes", command.trim_end())
}

fn upgrade_to_redis(terminal: &Terminal, page: &Page) {
    terminal
        .run("hovercraft-ctl server image --output new.image --program redis-server")
        .succeeds();
    terminal.cluster.edit(r#""memcached", "-p""#, r#""redis-server", "--port""#);
    terminal.run("hovercraft-ctl settings apply").succeeds();
    terminal.run(&confirmed(page.commands("Restart or upgrade the server", 0))).succeeds();
    assert_eq!(terminal.output("redis-cli -p 11211 set count 1"), "OK\n");
}

fn abort(terminal: &Terminal, page: &Page) {
    let writes = "redis-cli -p 11211 save; redis-cli -p 11211 set count 2";
    assert_eq!(terminal.output(writes), "OK\nOK\n");
    let mut client = terminal.spawn("endless", "redis-cli -p 11211 eval 'while true do end' 0");
    terminal.cluster.ctl_until("server status", |status| status.stdout.contains("busy with entry"));
    terminal.cluster.ctl_until("health", |health| health.stdout.contains("cluster: entry:"));
    // On a busy machine, the entry can take longer to use the CPU time that an abort requires.
    let command = &confirmed(page.commands("Abort a slow entry", 0));
    wait_until("the abort", || terminal.run(command).text().contains("was aborted"));
    assert_eq!(client.exit_code(), Some(1));
    wait_until("the saved data", || terminal.run("redis-cli -p 11211 get count").stdout == "1\n");
}
