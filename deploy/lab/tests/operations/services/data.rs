//! The data of each service, in numbered batches. The checks must keep passing on the committed samples.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::json;

use super::site::{Site, crash};
use super::*;

/// The words that a command prints, on one line.
#[track_caller]
fn words(output: Output) -> String {
    Vec::from_iter(output.succeeds().stdout.split_whitespace()).join(" ")
}

impl Site {
    /// Writes the next batch.
    pub(super) fn write(&self) {
        let n = self.kept("batches").parse::<u64>().unwrap() + 1;
        match &*self.service {
            "kv" => self.write_kv(n),
            "synthetic" => self.write_synthetic(),
            "redis" => self.write_redis(n),
            "server" => self
                .keep(&format!("line{n}"), self.append_line(&format!("value{n}")).pop().unwrap()),
            "memcached" => {
                let value = format!("value{n}");
                assert_eq!(
                    self.memcached(&format!("add key{n} {n} 0 {}\r\n{value}", value.len())),
                    "STORED"
                );
            }
            _ => {
                self.offer(n, 100);
                assert_eq!(
                    self.book(&format!("--trader 2 place buy 30 --id {n} --price {}", 100 - n)),
                    "filled"
                );
            }
        }
        self.keep("batches", n);
    }

    /// Checks every batch.
    pub(super) fn check(&self) {
        let batches = self.kept("batches").parse().unwrap();
        match &*self.service {
            "kv" => self.check_kv(batches),
            "synthetic" => assert_eq!(self.synthetic_state(), self.kept("state")),
            "redis" => self.check_redis(batches),
            "server" => {
                let mut lines = self.append_line("");
                lines.retain(|line| line.starts_with("value"));
                assert_eq!(
                    lines,
                    Vec::from_iter((1..=batches).map(|n| self.kept(&format!("line{n}"))))
                );
            }
            "memcached" => (1..=batches).for_each(|n| {
                let value = format!("value{n}");
                assert_eq!(
                    self.memcached(&format!("get key{n}")),
                    format!("VALUE key{n} {n} {} {value} END", value.len())
                );
            }),
            _ => self.check_book(batches),
        }
    }

    /// Checks every batch in a cluster from a backup. Since release 0.5.0, a backup has no watch history.
    pub(super) fn check_restored(&self) {
        if self.service != "kv" || self.is_basic {
            return self.check();
        }
        let batches = self.kept("batches").parse().unwrap();
        let changes = self.check_kv_state(batches);
        let history = self.watch_history(batches);
        assert!(history == changes || history.contains("are compacted"), "{history}");
    }

    /// Sends write `n` of a continuous load. It fails if an earlier write was lost or repeated.
    pub(super) fn load(&self, n: u64) {
        match &*self.service {
            "kv" => assert_eq!(number(self.kv("incr load")), n),
            // Its replies reveal no state, so only the comparison of the members checks these writes.
            "synthetic" => self.load_synthetic(),
            "redis" => assert_eq!(number(self.redis("incr load")), n),
            "server" => {
                let lines = self.append_line("load");
                assert_eq!(lines.iter().filter(|line| line.starts_with("load")).count() as u64, n);
            }
            "memcached" => assert_eq!(
                self.memcached("add load 0 0 1 noreply\r\n0\r\nincr load 1"),
                n.to_string()
            ),
            _ => {
                let order =
                    format!("--trader 3 place sell 10 --id {n} --price 1000 --ttl-ms 86400000");
                assert_eq!(self.book(&order), "10 resting");
                assert!(
                    n == 1 || self.book(&format!("--trader 3 cancel {}", n - 1)) == "10 cancelled"
                );
            }
        }
    }

    pub(super) fn does_proxy_answer(&self) -> bool {
        match &*self.service {
            "redis" => self.redis("ping").is_success(),
            "server" => !self.exchange("\n").is_empty(),
            _ => !self.memcached("version").is_empty(),
        }
    }

    #[track_caller]
    fn kv(&self, line: &str) -> Output {
        run(&mut self.tool("kvctl", &format!("--timeout 20 {line}"))).succeeds()
    }

    fn transaction(&self, text: &str) -> String {
        fs::write(self.cluster.path("transaction"), format!("{text}\n")).unwrap();
        let input = fs::File::open(self.cluster.path("transaction")).unwrap();
        words(run(self.tool("kvctl", "--timeout 20 txn").stdin(input)))
    }

    fn revisions(&self, n: u64) -> String {
        let key = self.kv(&format!("get key/{n} -w json")).json();
        json!([key["value"], key["create_revision"], key["mod_revision"], key["lease"]]).to_string()
    }

    fn write_kv(&self, n: u64) {
        if self.is_basic {
            self.kv(&format!("put key/{n} value{n}"));
            self.kv("incr counter");
            return;
        }
        let granted = self.kv("lease grant 86400").stdout;
        let lease = granted.split(' ').nth(1).unwrap();
        self.keep(&format!("lease{n}"), lease);
        self.kv(&format!("put key/{n} first"));
        self.kv(&format!("put key/{n} value{n} --lease {lease}"));
        self.kv(&format!("put deleted/{n} value"));
        self.transaction(&format!("value(\"key/{n}\") = \"value{n}\"\n\ndel deleted/{n}"));
        self.kv("incr counter");
        self.keep(&format!("revisions{n}"), self.revisions(n));
        // A killed holder keeps the lock until its lease expires.
        let mut holder = self.tool("kvctl", &format!("lock lock{n} --ttl 86400 -- sh -c"));
        holder.arg(format!(
            "echo $KVCTL_LOCK_TOKEN >stored/token{n}; exec tail --pid=$PPID -f /dev/null"
        ));
        let holder = self.cluster.spawn("holder", &mut holder);
        wait_until("the lock", || !self.kept(&format!("token{n}")).is_empty());
        crash(holder);
    }

    fn check_kv(&self, batches: u64) {
        let changes = self.check_kv_state(batches);
        if !self.is_basic {
            assert_eq!(self.watch_history(batches), changes, "the retained changes");
        }
    }

    /// Returns the changes that have led to this state, as a watch prints them.
    fn check_kv_state(&self, batches: u64) -> String {
        assert_eq!(number(self.kv("get counter")), batches);
        for n in 1..=batches {
            assert_eq!(self.kv(&format!("get key/{n}")).stdout, format!("value{n}\n"));
        }
        let mut changes = String::new();
        if self.is_basic {
            return changes;
        }
        for n in 1..=batches {
            let kept = |name| self.kept(&format!("{name}{n}"));
            assert_eq!(self.revisions(n), kept("revisions"));
            let lease =
                self.kv(&format!("lease timetolive {} --keys -w json", kept("lease"))).json();
            assert!(
                lease["keys"][0]["key"] == format!("key/{n}") && lease["keys"][1].is_null(),
                "{lease}"
            );
            assert_eq!(
                self.transaction(&format!(r#"lock("lock{n}") = "{}""#, kept("token"))),
                "SUCCESS"
            );
            assert_eq!(self.transaction(&format!(r#"create("deleted/{n}") = "0""#)), "SUCCESS");
            changes += &format!("PUT\nkey/{n}\nfirst\nPUT\nkey/{n}\nvalue{n}\n");
        }
        changes
    }

    /// The output of a watch from the start, up to the last batch or its failure.
    fn watch_history(&self, batches: u64) -> String {
        self.shell("rm -f watch.log");
        let _watch =
            self.cluster.spawn("watch", &mut self.tool("kvctl", "watch key/ --prefix --rev 2"));
        wait_until("the history", || {
            let log = self.cluster.log("watch");
            log.contains(&format!("value{batches}\n")) || log.contains("are compacted")
        });
        self.cluster.log("watch")
    }

    /// The state is a count and a hash of all writes, which no request returns.
    fn synthetic_state(&self) -> String {
        self.compare()["states"][0]["state_hash"].as_str().unwrap().to_owned()
    }

    fn load_synthetic(&self) {
        let load = "--quiet --workload stss_0_8_8 --rate 100 --duration 200ms --timeout 20s";
        run(&mut self.tool("lancet", load)).succeeds();
    }

    fn write_synthetic(&self) {
        let before = self.synthetic_state();
        self.load_synthetic();
        self.keep("state", self.synthetic_state());
        assert_ne!(self.kept("state"), before);
    }

    fn redis(&self, line: &str) -> Output {
        let (ip, port) = (self.proxy_address().ip(), self.proxy_address().port());
        run(&mut self
            .cluster
            .command("timeout", &format!("30 redis-cli -e -h {ip} -p {port} {line}")))
    }

    fn write_redis(&self, n: u64) {
        // The cluster's date follows the proxy's clock, so a sample's keys must outlive the project.
        let commands = format!(
            "incr counter; set string{n} value{n} ex 3000000000; rpush list {n}; hset hash {n} value{n}; zadd ranking {n} {n};
             sadd set member{n}; xadd stream {n}-1 field value{n}"
        );
        commands.split(';').for_each(|command| drop(self.redis(command).succeeds()));
        self.keep(&format!("expiry{n}"), words(self.redis(&format!("pexpiretime string{n}"))));
        self.keep(&format!("script{n}"), words(self.redis(&format!("script load return({n})"))));
        if !self.is_basic {
            self.redis(&format!("acl setuser user{n} on >password{n} ~string{n} +get")).succeeds();
        }
    }

    fn check_redis(&self, batches: u64) {
        let is = |command: &str, expected: &str| {
            assert_eq!(words(self.redis(command)), expected, "{command}")
        };
        let numbers = Vec::from_iter((1..=batches).map(|n| n.to_string())).join(" ");
        is("get counter", &batches.to_string());
        is("lrange list 0 -1", &numbers);
        is("zrange ranking 0 -1", &numbers);
        for n in 1..=batches {
            is(&format!("get string{n}"), &format!("value{n}"));
            is(&format!("pexpiretime string{n}"), &self.kept(&format!("expiry{n}")));
            is(&format!("hget hash {n}"), &format!("value{n}"));
            is(&format!("sismember set member{n}"), "1");
            is(&format!("xrange stream {n} {n}"), &format!("{n}-1 field value{n}"));
            is(&format!("evalsha {} 0", self.kept(&format!("script{n}"))), &n.to_string());
            if !self.is_basic {
                is(&format!("auth user{n} password{n}"), "OK");
            }
        }
    }

    /// Sends a request to the proxy, and returns all that arrives until the connection ends.
    fn exchange(&self, request: &str) -> String {
        let mut replies = String::new();
        let _ = TcpStream::connect(self.proxy_address()).and_then(|mut socket| {
            socket.set_read_timeout(Some(Duration::from_secs(30)))?;
            socket.write_all(request.as_bytes())?;
            socket.read_to_string(&mut replies)
        });
        replies
    }

    /// memcached's replies on one line, which is empty if there are none.
    fn memcached(&self, request: &str) -> String {
        Vec::from_iter(self.exchange(&format!("{request}\r\nquit\r\n")).lines()).join(" ")
    }

    /// Sends a line to server.c. Returns all its lines, which must be the same in its memory and in its file.
    fn append_line(&self, line: &str) -> Vec<String> {
        let reply = self.exchange(&format!("{line}\n"));
        let mut lines = Vec::from_iter(reply.lines().map(str::to_owned));
        assert_eq!(lines.pop().as_deref(), Some("end"), "{reply}");
        let in_file = lines.split_off(lines.len() / 2);
        assert_eq!(lines, in_file);
        lines
    }

    #[track_caller]
    fn book(&self, line: &str) -> String {
        let client = self.tool("order-book-client", "");
        words(run(self
            .cluster
            .command("timeout", "30")
            .arg(client.get_program())
            .args(line.split(' '))))
    }

    /// Each batch offers a lower price, so the buyer takes from the newest order.
    fn offer(&self, n: u64, quantity: u32) {
        let order = format!("place sell {quantity} --id {n} --price {} --ttl-ms 86400000", 100 - n);
        assert_eq!(self.book(&order), format!("{quantity} resting"));
    }

    fn check_book(&self, batches: u64) {
        for n in 1..=batches {
            // The book has no query, so cancel the order and place it again.
            assert_eq!(self.book(&format!("cancel {n}")), "70 cancelled");
            self.offer(n, 70);
        }
        let fills =
            Vec::from_iter((1..=batches).map(|n| format!("order {n}: 30 filled at {}", 100 - n)));
        assert_eq!(
            self.book(&format!("watch --count {batches}")),
            fills.join(" "),
            "the retained events"
        );
    }
}
