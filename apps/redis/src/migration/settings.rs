//! `--redis-conf`: translates the directives of a redis.conf into commands, proxy options and remarks.

use std::path::Path;

use anyhow::{Context, Result, bail};
use redis_machine::resp;
use stdio::{eprintln, println};

use super::conf::{self, Directive};
use super::source::Source;
use super::{MigrationOptions, apply};
use crate::{rdb, users};

/// Settings whose value is a number, possibly with a unit. In these lists, a final `*` stands for any suffix.
const NUMBERS: &str = "maxmemory maxmemory-samples maxmemory-eviction-tenacity lfu-log-factor lfu-decay-time hash-max-* set-max-* zset-max-* \
    list-max-listpack-size list-compress-depth stream-node-max-* hll-sparse-max-bytes slowlog-log-slower-than slowlog-max-len \
    busy-reply-threshold acllog-max-len tracking-table-max-keys";
/// The other settings that `CONFIG SET` accepts.
const WORDS: &str = "maxmemory-policy notify-keyspace-events lazyfree-* acl-pubsub-default";

/// Directives, and the proxy options that take the same value.
const OPTIONS: [(&str, &str); 6] = [
    ("unixsocket", "--unix-socket"),
    ("unixsocketperm", "--unix-socket-mode"),
    ("tls-cert-file", "--tls-cert-file"),
    ("tls-key-file", "--tls-key-file"),
    ("tls-ca-cert-file", "--tls-ca-cert-file"),
    ("tls-auth-clients", "--tls-auth-clients"),
];

const OBSOLETE: &str = "list-max-ziplist-entries list-max-ziplist-value";

/// Why directives are ignored.
const IGNORED: [(&str, &str); 11] = [
    (OBSOLETE, "Redis ignores it too"),
    (
        "rename-command",
        "WARNING: the command is available under its own name. Deny it with an ACL rule",
    ),
    ("loadmodule", "WARNING: the cluster runs no modules"),
    ("maxmemory-clients client-*-limit", "the proxy has fixed limits for the buffers of clients"),
    ("databases", "the cluster has 16 databases"),
    (
        "save append* aof-* auto-aof-* no-appendfsync-* rdb* dbfilename dir stop-writes-on-bgsave-error",
        "`durability` in cluster.ron decides about persistence",
    ),
    (
        "repl* slave* master* min-replicas-* min-slaves-* tls-replication",
        "the nodes replicate the data",
    ),
    ("cluster-* tls-cluster", "Redis Cluster is not supported"),
    (
        "daemonize supervised pidfile log* syslog-* always-show-logo *-proc-title proc-title-*",
        "the nodes run the servers",
    ),
    ("tls-*", "the proxy has no such TLS option"),
    ("*", "the cluster has no such setting"),
];

fn is_among(name: &str, list: &str) -> bool {
    list.split(' ').any(|pattern| redis_machine::glob::matches(pattern.as_bytes(), name.as_bytes()))
}

/// A command that applies a directive.
pub(super) struct Change {
    pub(super) place: String,
    pub(super) words: Vec<Vec<u8>>,
}

#[derive(Default)]
struct Plan {
    changes: Vec<Change>,
    options: Vec<String>,
    ignored: Vec<String>,
}

/// A number with one of the units of redis.conf.
fn amount(text: &str) -> Option<i64> {
    let text = text.to_lowercase();
    let digits = text.trim_end_matches(char::is_alphabetic);
    let unit = match &text[digits.len()..] {
        "" | "b" => 1,
        "k" => 1_000,
        "kb" => 1 << 10,
        "m" => 1_000_000,
        "mb" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" => 1 << 30,
        _ => return None,
    };
    digits.parse::<i64>().ok()?.checked_mul(unit)
}

impl Plan {
    fn of(mut all: Vec<Directive>) -> Result<Self> {
        for one in all.iter_mut().filter(|one| !is_among(&one.name, OBSOLETE)) {
            one.name = one
                .name
                .replace("ziplist", "listpack")
                .replace("lua-time-limit", "busy-reply-threshold");
        }
        let last = |name: &str| all.iter().rfind(|one| one.name == name);
        if let Some(Directive { place, .. }) = last("sentinel") {
            bail!(
                "{place}: this is the file of a Sentinel. Use the master's redis.conf. For Sentinel clients, start the \
                 proxies with --sentinel-listen, --sentinel-name and --sentinel-password-file"
            );
        }
        let mut plan = Self::default();
        for one in &all {
            let Directive { place, name, .. } = one;
            let is_last = last(name).is_some_and(|last| std::ptr::eq(last, one));
            if is_among(name, NUMBERS) || is_among(name, WORDS) {
                let mut value = one.value()?;
                if is_among(name, NUMBERS) {
                    let advice = || {
                        format!(
                            "{place}: {name} is \"{value}\". Expected a whole number, such as 100 or 2gb"
                        )
                    };
                    value = amount(&value).with_context(advice)?.to_string();
                }
                if is_last {
                    plan.add(place, &["config", "set", name, &value], &[]);
                }
            } else if let Some((_, option)) = OPTIONS.iter().find(|(known, _)| known == name) {
                plan.options.extend(
                    is_last.then_some(format!("{option} {}", quoted(one.value()?.as_bytes()))),
                );
            } else if name == "tls-protocols" {
                let has_older = one.value()?.to_lowercase().split(' ').any(|it| it != "tlsv1.3");
                let version = if has_older { "1.2" } else { "1.3" };
                plan.options.extend(is_last.then_some(format!("--tls-min-version {version}")));
            } else if !is_among(name, "user requirepass aclfile bind port tls-port protected-mode")
            {
                let why = IGNORED
                    .iter()
                    .find(|(names, _)| is_among(name, names))
                    .map_or("", |(_, why)| why);
                plan.ignored.push(format!("{name} ({place}): {why}"));
            }
        }
        plan.add_addresses(&all)?;
        plan.add_users(&all)?;
        // With a password the directive has no effect, and the proxy should fail closed if the cluster loses its users.
        let protected_mode = last("protected-mode").map(Directive::value).transpose()?;
        if protected_mode.is_some_and(|mode| mode.eq_ignore_ascii_case("no"))
            && !plan.requires_login()
        {
            plan.options.push("--no-password".to_owned());
        }
        Ok(plan)
    }

    fn add(&mut self, place: &str, front: &[&str], rest: &[Vec<u8>]) {
        let words = front.iter().map(|word| word.as_bytes().to_vec()).chain(rest.iter().cloned());
        self.changes.push(Change { place: place.to_owned(), words: words.collect() });
    }

    /// Whether the changes leave the user `default` off, or with a password.
    fn requires_login(&self) -> bool {
        let users = self.changes.iter().filter(|change| change.words[0] == b"acl");
        let lines = users.map(|change| change.hashed()[2..].join(&b' '));
        users::admission::requires_login(&Vec::from_iter(lines))
    }

    fn add_addresses(&mut self, all: &[Directive]) -> Result<()> {
        let last = |name: &str| all.iter().rfind(|one| one.name == name);
        let bind = last("bind");
        let host = bind.map(|bind| String::from_utf8_lossy(&bind.arguments[0]));
        let host = match host.as_deref().map(|host| host.trim_start_matches('-')) {
            // Without `bind`, only protected mode keeps remote clients from a server that has no password.
            None => "127.0.0.1".to_owned(),
            Some("*") => "0.0.0.0".to_owned(),
            Some("::*") => "[::]".to_owned(),
            Some(host) if host.contains(':') => format!("[{host}]"),
            Some(host) => host.to_owned(),
        };
        if let Some(Directive { place, .. }) = bind.filter(|bind| bind.arguments.len() > 1) {
            self.ignored.push(format!(
                "bind ({place}): a proxy has one address, so only the first one is used"
            ));
        }
        for (name, option, default) in
            [("tls-port", "--tls-listen", 0), ("port", "--listen", 6_379)]
        {
            let port = match last(name) {
                Some(one) => (one.value()?.parse::<u16>()).with_context(|| {
                    format!("{}: {name} must be a number up to 65535", one.place)
                })?,
                None => default,
            };
            if port != 0 {
                self.options.insert(0, format!("{option} {host}:{port}"));
            }
        }
        Ok(())
    }

    fn add_users(&mut self, all: &[Directive]) -> Result<()> {
        let last = |name: &str| all.iter().rfind(|one| one.name == name);
        let mut users: Vec<Directive> =
            all.iter().filter(|one| one.name == "user").cloned().collect();
        if let Some(file) = last("aclfile").filter(|file| file.arguments != [b""]) {
            users.extend(conf::read_users(file, all)?);
            self.options.push(format!("--acl-file {}", quoted(file.value()?.as_bytes())));
        }
        // New rules for `default` can forbid the commands after them.
        users.sort_by_key(|user| user.arguments.first().is_some_and(|name| name == b"default"));
        let has_default =
            users.iter().any(|user| user.arguments.starts_with(&[b"default".to_vec()]));
        for Directive { place, arguments, .. } in &users {
            let (name, rules) = arguments
                .split_first()
                .with_context(|| format!("{place}: the user has no name"))?;
            self.add(
                place,
                &["acl", "setuser"],
                &[&[name.clone(), b"reset".to_vec()], rules].concat(),
            );
        }
        if let Some(one @ Directive { place, arguments, .. }) = last("requirepass") {
            if has_default {
                self.ignored.push(format!(
                    "requirepass ({place}): the rules of the user `default` replace it"
                ));
            } else if !one.value()?.is_empty() {
                let rules = [b"resetpass".to_vec(), [b">", &arguments[0][..]].concat()];
                self.add(place, &["acl", "setuser", "default"], &rules);
            }
        }
        Ok(())
    }
}

/// A word as a shell needs it.
#[expect(clippy::expect_used, reason = "the quoter refuses only NUL")]
fn quoted(word: &[u8]) -> String {
    let text = String::from_utf8_lossy(word);
    let quoter = shlex::Quoter::new().allow_nul(true);
    quoter.quote(&text).expect("only NUL is an error, and it is allowed").into_owned()
}

impl Change {
    /// The command with hashes in place of its passwords.
    fn hashed(&self) -> Vec<Vec<u8>> {
        let words = Vec::from_iter(self.words.iter().map(Vec::as_slice));
        users::without_passwords(&words).unwrap_or_else(|| self.words.clone())
    }

    /// The command without its passwords.
    fn shown(&self) -> String {
        let word = |word: &Vec<u8>| match word.first() {
            Some(&sign @ (b'>' | b'<' | b'#' | b'!')) => format!("{}(hidden)", char::from(sign)),
            _ => quoted(word),
        };
        self.words.iter().map(word).collect::<Vec<_>>().join(" ")
    }
}

pub(super) fn run(file: &Path, options: &MigrationOptions) -> Result<()> {
    let plan = Plan::of(conf::read(file)?)?;
    plan.changes.iter().for_each(|change| println!("command: {}", change.shown()));
    plan.options.iter().for_each(|option| println!("proxy option: {option}"));
    plan.ignored.iter().for_each(|remark| println!("ignored: {remark}"));
    let is_limit =
        |words: &[Vec<u8>]| words[1] == b"set" && words[2] == b"maxmemory" && words[3] != b"0";
    if plan.changes.iter().any(|change| is_limit(&change.words)) {
        eprintln!(
            "hovercraft-redis: warning: small keys count several times as much toward maxmemory as in Redis"
        );
    }
    let connect = |address| Source::new(address, options)?.connect();
    if let Some(address) = options.apply_to.as_deref() {
        apply::check(&mut connect(address)?, &plan.changes, options.allow_eviction)
            .context("nothing was applied")?;
    }
    let mut setup = Vec::new();
    plan.changes.iter().for_each(|change| resp::put_strings(&mut setup, &change.hashed()));
    if let [dump, prepared] = &options.prepare_rdb[..] {
        rdb::prepare(dump, prepared, &setup)?;
    } else if let Some(path) = &options.settings_rdb {
        rdb::write_empty(path, &setup)?;
    }
    if let Some(address) = options.apply_to.as_deref() {
        apply::run(&mut connect(address)?, &plan.changes)?;
        println!("applied {} commands", plan.changes.len());
    }
    Ok(())
}
