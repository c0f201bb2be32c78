//! The commands of a connection to the Sentinel port.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use redis_machine::peers::DOWN_AFTER;
use redis_machine::resp::{self, OK};
use redis_machine::{glob, rules};

use super::{Announcement, Change, Event, Peer, Sentinel, is_loopback};
use crate::conversation::House;
use crate::hello::{self, HelloOption};
use crate::users::{WRONG_PASSWORD, is_password};

/// Limits on a connection's channels, on its patterns, and on the length of each.
const SUBSCRIPTIONS_MAX: usize = 256;
const CHANNEL_MAX: usize = 256;

const HELP: [&str; 8] = [
    "SENTINEL <subcommand> [<name>]. The master is one of the proxies. Subcommands are:",
    "GET-MASTER-ADDR-BY-NAME <name>: the host and port for commands.",
    "MASTERS: a list with the master's state.",
    "MASTER <name>: the master's state.",
    "REPLICAS <name>: an empty list, because every proxy accepts writes.",
    "SENTINELS <name>: the other proxies that have a Sentinel port.",
    "CKQUORUM <name>: whether this proxy reaches the cluster.",
    "MYID: this proxy's random ID.",
];

fn lower(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(64)]).to_lowercase()
}

/// A connection to the Sentinel port.
#[derive(Debug)]
pub(crate) struct Session {
    id: u64,
    /// The address at which the client reached the proxy.
    local_ip: IpAddr,
    resp3: bool,
    is_authenticated: bool,
    name: Vec<u8>,
    /// Channels, then patterns.
    subscriptions: [BTreeSet<Vec<u8>>; 2],
    _counted: Arc<()>,
}

impl Session {
    pub(crate) fn new(sentinel: &Sentinel, id: u64, local_ip: IpAddr) -> Self {
        Self {
            id,
            local_ip: local_ip.to_canonical(),
            resp3: false,
            is_authenticated: sentinel.password.is_none(),
            name: Vec::new(),
            subscriptions: Default::default(),
            _counted: Arc::clone(&sentinel.sessions),
        }
    }

    pub(crate) fn is_subscribed(&self) -> bool {
        self.subscriptions.iter().any(|set| !set.is_empty())
    }

    /// Answers a command. Returns whether the connection stays open.
    pub(crate) fn answer(&mut self, words: &[&[u8]], house: &House, out: &mut Vec<u8>) -> bool {
        let Some(sentinel) = &house.sentinel else { return false };
        let (name, words) = (lower(words[0]), &words[1..]);
        let subcommand = words.first().map(|word| lower(word)).unwrap_or_default();
        let is_diagnostic = matches!(
            (name.as_str(), subcommand.as_str()),
            ("auth" | "info", _) | ("sentinel", "ckquorum" | "myid")
        );
        if house.rules >= rules::OF_VERSION_1
            && !is_diagnostic
            && !sentinel.is_in_contact(Instant::now())
        {
            return false; // V1
        }
        let done = match (name.as_str(), words) {
            ("quit", _) => Ok(OK),
            ("auth", [password] | [_, password]) => {
                self.authenticate(sentinel, password).map(|()| OK)
            }
            ("hello", _) => self.hello(sentinel, words, house, out).map(|()| &[][..]),
            _ if !self.is_authenticated => Err("NOAUTH Authentication required.".to_owned()),
            ("sentinel", _) if house.rules < rules::OF_VERSION_1 => {
                Err(rules::needs_upgrade("Sentinel discovery"))
            }
            ("sentinel", [_, rest @ ..]) => {
                self.sentinel(sentinel, &subcommand, rest, out).map(|()| &[][..])
            }
            ("client", [_, name]) if subcommand == "setname" => {
                self.name = name[..name.len().min(CHANNEL_MAX)].to_vec();
                Ok(OK)
            }
            ("client", [_, _, _]) if subcommand == "setinfo" => Ok(OK),
            _ => self.other(sentinel, (&name, &subcommand), words, house, out).map(|()| &[][..]),
        };
        match done {
            Ok(reply) => out.extend_from_slice(reply),
            Err(error) => resp::put_error(out, &error),
        }
        name != "quit"
    }

    fn other(
        &mut self,
        sentinel: &Sentinel,
        name: (&str, &str),
        words: &[&[u8]],
        house: &House,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        match (name, words) {
            (("ping", _), [] | [_]) if self.is_subscribed() && !self.resp3 => {
                resp::put_strings(out, &[b"pong", words.first().copied().unwrap_or_default()]);
            }
            (("ping", _), []) => out.extend_from_slice(b"+PONG\r\n"),
            (("ping", _), [text]) => resp::put_string(out, text),
            (("info", _), _) => resp::put_text(out, &self.info(sentinel, words, house), self.resp3),
            (("role", _), []) => {
                resp::put_number(out, b'*', 2);
                resp::put_string(out, b"sentinel");
                resp::put_strings(out, &[&sentinel.own.master_name]);
            }
            (("client", "id"), [_]) => resp::put_number(out, b':', self.id),
            (("client", "getname"), [_]) if self.name.is_empty() => {
                resp::put_null(out, b'$', self.resp3);
            }
            (("client", "getname"), [_]) => resp::put_string(out, &self.name),
            (("subscribe" | "psubscribe", _), [_, ..])
            | (("unsubscribe" | "punsubscribe", _), _) => {
                self.subscribe(name.0, words, out)?;
            }
            (("client", other), [_, ..]) => {
                return Err(format!("ERR unknown subcommand '{other}' on the Sentinel port"));
            }
            (
                ("auth" | "client" | "ping" | "psubscribe" | "role" | "sentinel" | "subscribe", _),
                _,
            ) => {
                return Err(format!("ERR wrong number of arguments for '{}' command", name.0));
            }
            ((other, _), _) => {
                let port = sentinel.own.master.1;
                return Err(format!(
                    "ERR unknown command '{other}' on the Sentinel port. Send it to port {port}"
                ));
            }
        }
        Ok(())
    }

    /// Any user name is accepted. Without a password so is any password, because some clients send the master's.
    fn authenticate(&mut self, sentinel: &Sentinel, given: &[u8]) -> Result<(), String> {
        if sentinel.password.as_ref().is_some_and(|password| !is_password(given, password)) {
            return Err(WRONG_PASSWORD.to_owned());
        }
        self.is_authenticated = true;
        Ok(())
    }

    fn hello(
        &mut self,
        sentinel: &Sentinel,
        mut words: &[&[u8]],
        house: &House,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let resp3 = hello::take_version(&mut words)?.unwrap_or(self.resp3);
        let mut name = None;
        while let Some(option) = hello::take_option(&mut words)? {
            match option {
                HelloOption::Auth { password, .. } => self.authenticate(sentinel, password)?,
                HelloOption::Name(given) => name = Some(given),
            }
        }
        if !self.is_authenticated {
            return Err(hello::NEEDS_AUTH.to_owned());
        }
        if let Some(name) = name {
            self.name = name[..name.len().min(CHANNEL_MAX)].to_vec();
        }
        self.resp3 = resp3;
        hello::put_reply(out, resp3, &house.commands.version, self.id, &["mode", "sentinel"]);
        Ok(())
    }

    fn begin_map(&self, pairs: usize, out: &mut Vec<u8>) {
        if self.resp3 {
            resp::put_number(out, b'%', pairs)
        } else {
            resp::put_number(out, b'*', 2 * pairs)
        }
    }

    /// Whether the client has reached a wildcard through another network than the one that the proxies announce. It may
    /// have no route to their addresses.
    fn is_on_other_network(&self, sentinel: &Sentinel) -> bool {
        sentinel.follows_client && self.local_ip.to_string() != sentinel.own.master.0
    }

    /// Where this client sends its commands.
    fn master(&self, sentinel: &Sentinel) -> (String, u16) {
        if self.is_on_other_network(sentinel) {
            (self.local_ip.to_string(), sentinel.own.master.1)
        } else {
            sentinel.master().master.clone()
        }
    }

    fn can_reach(&self, peer: &Announcement) -> bool {
        self.local_ip.is_loopback() || !is_loopback(&peer.sentinel.0)
    }

    fn peers<'a>(&self, sentinel: &'a Sentinel) -> Vec<&'a Peer> {
        sentinel.peers.iter().filter(|peer| self.can_reach(&peer.said)).collect()
    }

    fn sentinel(
        &self,
        sentinel: &Sentinel,
        subcommand: &str,
        words: &[&[u8]],
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let own_name = &sentinel.own.master_name;
        let is_other = words.first().is_some_and(|name| *name != own_name.as_bytes());
        let of_master =
            ["master", "replicas", "slaves", "sentinels", "ckquorum"].contains(&subcommand);
        match (subcommand, words.len()) {
            ("get-master-addr-by-name", 1) if is_other => resp::put_null(out, b'*', self.resp3),
            ("get-master-addr-by-name", 1) => {
                let (host, port) = self.master(sentinel);
                resp::put_strings(out, &[host, port.to_string()]);
            }
            (_, 1) if of_master && is_other => {
                return Err(format!(
                    "ERR No such master with that name. This proxy's --sentinel-name is {own_name}"
                ));
            }
            ("masters", 0) => {
                resp::put_number(out, b'*', 1);
                self.put_master(sentinel, out);
            }
            ("master", 1) => self.put_master(sentinel, out),
            ("replicas" | "slaves", 1) => resp::put_number(out, b'*', 0),
            ("sentinels", 1) => {
                let peers = self.peers(sentinel);
                resp::put_number(out, b'*', peers.len());
                for Peer { said: peer, is_down, .. } in peers {
                    let flags = if *is_down { "s_down,sentinel" } else { "sentinel" };
                    let more = [
                        ("last-hello-message", "0"),
                        ("voted-leader", "?"),
                        ("voted-leader-epoch", "0"),
                    ];
                    self.put_instance([&peer.id, &peer.id, flags], &peer.sentinel, &more, out);
                }
            }
            ("ckquorum", 1) if sentinel.is_in_contact(Instant::now()) => {
                let usable = self.peers(sentinel).iter().filter(|peer| !peer.is_down).count() + 1;
                out.extend(
                    format!("+OK {usable} usable Sentinels. The cluster responds\r\n").bytes(),
                );
            }
            ("ckquorum", 1) => {
                return Err(format!(
                    "NOQUORUM the cluster has not answered this proxy for {DOWN_AFTER:?}. Check the network, and \
                     that a majority of the nodes is running"
                ));
            }
            ("myid", 0) => resp::put_string(out, sentinel.own.id.as_bytes()),
            ("help", 0) => resp::put_strings(out, &HELP),
            _ if of_master
                || ["get-master-addr-by-name", "masters", "myid", "help"].contains(&subcommand) =>
            {
                return Err(format!(
                    "ERR wrong number of arguments for 'sentinel|{subcommand}' command"
                ));
            }
            _ => {
                return Err(format!(
                    "ERR unknown subcommand '{subcommand}'. The proxy only answers discovery commands, because the \
                     cluster fails over by itself. Try SENTINEL HELP."
                ));
            }
        }
        Ok(())
    }

    fn put_master(&self, sentinel: &Sentinel, out: &mut Vec<u8>) {
        let named =
            if self.is_on_other_network(sentinel) { &sentinel.own } else { sentinel.master() };
        let others = self.peers(sentinel).len().to_string();
        let age = sentinel.since.elapsed().as_millis().to_string();
        let more = [
            ("info-refresh", "0"),
            ("role-reported", "master"),
            ("role-reported-time", &age),
            ("config-epoch", "0"),
            ("num-slaves", "0"),
            ("num-other-sentinels", &others),
            ("quorum", "1"),
            ("failover-timeout", "0"),
            ("parallel-syncs", "1"),
        ];
        self.put_instance(
            [&named.master_name, &named.id, "master"],
            &self.master(sentinel),
            &more,
            out,
        );
    }

    /// Writes the fields that masters and Sentinels have in common, and then `more`.
    fn put_instance(
        &self,
        [name, id, flags]: [&str; 3],
        (host, port): &(String, u16),
        more: &[(&str, &str)],
        out: &mut Vec<u8>,
    ) {
        let (port, down_after) = (port.to_string(), DOWN_AFTER.as_millis().to_string());
        let common = [
            ("name", name),
            ("ip", host),
            ("port", &port),
            ("runid", id),
            ("flags", flags),
            ("link-pending-commands", "0"),
            ("link-refcount", "1"),
            ("last-ping-sent", "0"),
            ("last-ok-ping-reply", "0"),
            ("last-ping-reply", "0"),
            ("down-after-milliseconds", &down_after),
        ];
        self.begin_map(common.len() + more.len(), out);
        for (field, value) in common.iter().chain(more) {
            resp::put_string(out, field.as_bytes());
            resp::put_string(out, value.as_bytes());
        }
    }

    fn info(&self, sentinel: &Sentinel, wanted: &[&[u8]], house: &House) -> String {
        let (own, (host, port)) = (&sentinel.own, self.master(sentinel));
        let status = if sentinel.is_in_contact(Instant::now()) { "ok" } else { "sdown" };
        let sections = [
            format!(
                "# Server\r\nredis_version:{}\r\nredis_mode:sentinel\r\nrun_id:{}\r\ntcp_port:{}\r\n\
                 uptime_in_seconds:{}\r\n",
                house.commands.version,
                own.id,
                own.sentinel.1,
                sentinel.since.elapsed().as_secs()
            ),
            format!("# Clients\r\nconnected_clients:{}\r\n", sentinel.sessions()),
            format!(
                "# Sentinel\r\nsentinel_masters:1\r\nsentinel_tilt:0\r\nsentinel_running_scripts:0\r\n\
                 sentinel_scripts_queue_length:0\r\n\
                 master0:name={},status={status},address={host}:{port},slaves=0,sentinels={}\r\n",
                own.master_name,
                self.peers(sentinel).len() + 1
            ),
        ];
        let is_wanted = |name: &str| {
            let mut wanted = wanted.iter().map(|word| lower(word)).peekable();
            wanted.peek().is_none()
                || wanted.any(|word| [name, "all", "default", "everything"].contains(&&*word))
        };
        let named = ["server", "clients", "sentinel"].into_iter().zip(sections);
        named
            .filter(|(name, _)| is_wanted(name))
            .map(|(_, text)| text)
            .collect::<Vec<_>>()
            .join("\r\n")
    }

    fn subscribe(
        &mut self,
        name: &str,
        channels: &[&[u8]],
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let (kind, adds) = (usize::from(name.starts_with('p')), !name.contains("un"));
        let set = &self.subscriptions[kind];
        let new = channels.iter().filter(|channel| !set.contains(**channel)).count();
        if adds
            && (set.len() + new > SUBSCRIPTIONS_MAX
                || channels.iter().any(|one| one.len() > CHANNEL_MAX))
        {
            return Err(format!(
                "ERR the Sentinel port allows {SUBSCRIPTIONS_MAX} subscriptions of at most {CHANNEL_MAX} bytes"
            ));
        }
        let mut channels: Vec<_> = channels.iter().map(|channel| Some(channel.to_vec())).collect();
        if channels.is_empty() {
            channels.extend(set.iter().cloned().map(Some).chain(set.is_empty().then_some(None)));
        }
        for channel in channels {
            resp::put_number(out, self.push_kind(), 3);
            resp::put_string(out, name.as_bytes());
            if let Some(channel) = channel {
                resp::put_string(out, &channel);
                let set = &mut self.subscriptions[kind];
                if adds {
                    set.insert(channel)
                } else {
                    set.remove(&channel)
                };
            } else {
                resp::put_null(out, b'$', self.resp3);
            }
            resp::put_number(
                out,
                b':',
                self.subscriptions.iter().map(BTreeSet::len).sum::<usize>(),
            );
        }
        Ok(())
    }

    fn push_kind(&self) -> u8 {
        if self.resp3 { b'>' } else { b'*' }
    }

    /// Sends the events for a change that the client has subscribed to (V2).
    pub(crate) fn notify(&self, sentinel: &Sentinel, change: &Change, out: &mut Vec<u8>) {
        let Change(event, peer) = change;
        if !self.can_reach(peer) {
            return;
        }
        let (name, (host, port)) = (&peer.master_name, self.master(sentinel));
        let (peer_host, peer_port) = &peer.sentinel;
        let about = format!("sentinel {} {peer_host} {peer_port} @ {name} {host} {port}", peer.id);
        match event {
            Event::Joined => self.publish("+sentinel", &about, out),
            Event::Down => self.publish("+sdown", &about, out),
            Event::Returned => self.publish("-sdown", &about, out),
            Event::Replaced => {}
        }
        // Without an agreement, any proxy may have named itself to this client.
        let is_agreed = peer.agrees_with(&sentinel.own) && !self.is_on_other_network(sentinel);
        if *event == if is_agreed { Event::Replaced } else { Event::Down } {
            let (old_host, old_port) = &peer.master;
            self.publish(
                "+switch-master",
                &format!("{name} {old_host} {old_port} {host} {port}"),
                out,
            );
        }
    }

    fn publish(&self, channel: &str, text: &str, out: &mut Vec<u8>) {
        let ([channels, patterns], channel, text) =
            (&self.subscriptions, channel.as_bytes(), text.as_bytes());
        let mut push = |words: &[&[u8]]| {
            resp::put_number(out, self.push_kind(), words.len());
            words.iter().for_each(|word| resp::put_string(out, word));
        };
        if channels.contains(channel) {
            push(&[b"message", channel, text]);
        }
        for pattern in patterns.iter().filter(|pattern| glob::matches(pattern, channel)) {
            push(&[b"pmessage", pattern, channel, text]);
        }
    }
}
