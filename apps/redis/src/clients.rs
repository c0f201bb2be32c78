//! The `CLIENT` commands that concern other connections: their filters, and their effect on one proxy.
//! [`crate::door`] asks the other proxies.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::os::fd::{AsFd, AsRawFd};

use redis_machine::peers::ID_BLOCK;
use redis_machine::resp::integer;
use rustix::event::epoll::EventFlags;

use crate::connection::{Connection, Connections};

const SYNTAX: &str = "ERR syntax error";

/// The longest filters that are sent to other proxies, in bytes.
const FILTERS_MAX: usize = 64 << 10;

/// The fields of a client's line that only the nodes know, as they are for a client without subscriptions.
pub(crate) const NO_SUBSCRIPTIONS: &str = "sub=0 psub=0 ssub=0";

/// `CLIENT INFO`, `LIST` or `KILL` of one client.
#[derive(Debug, Default)]
pub(crate) struct Question {
    /// The subcommand and its arguments. Empty once the proxy has begun to answer.
    words: Vec<String>,
    /// The command's length, which Redis counts as part of the query buffer.
    bytes: usize,
}

impl Question {
    pub(crate) fn new(words: &[&[u8]]) -> Self {
        let encoded = |word: &&[u8]| word.len() + word.len().to_string().len() + 5;
        Self {
            words: words.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect(),
            bytes: b"*2\r\n$6\r\nclient\r\n".len() + words.iter().map(encoded).sum::<usize>(),
        }
    }

    /// Returns the words the first time.
    pub(crate) fn take_words(&mut self) -> Option<Vec<String>> {
        Some(core::mem::take(&mut self.words)).filter(|words| !words.is_empty())
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Action {
    List,
    Kill,
    /// The old form of `CLIENT KILL`, which replies OK or an error.
    KillAddress,
}

#[derive(Debug)]
enum Filter {
    Ids(BTreeSet<u64>),
    Address(String),
    LocalAddress(String),
    Subscribed(bool),
    User(String),
    OlderThan(u64),
    /// No client is a master or a replica.
    Nobody,
}

/// A parsed [`Question`].
#[derive(Debug)]
pub(crate) struct Selection {
    pub(crate) action: Action,
    filters: Vec<Filter>,
    skips_asker: bool,
}

fn positive(word: &str) -> Option<u64> {
    integer(word.as_bytes()).and_then(|number| number.try_into().ok()).filter(|&number| number > 0)
}

fn of_type(name: &str) -> Result<Filter, String> {
    match name.to_lowercase().as_str() {
        "normal" => Ok(Filter::Subscribed(false)),
        "pubsub" => Ok(Filter::Subscribed(true)),
        "master" | "replica" | "slave" => Ok(Filter::Nobody),
        _ => Err(format!("ERR Unknown client type '{name}'")),
    }
}

impl Selection {
    /// `has_user` tells whether a user may exist.
    pub(crate) fn parse(
        words: &[String],
        asker: u64,
        has_user: impl Fn(&str) -> bool,
    ) -> Result<Self, String> {
        if words.iter().map(|word| word.len() + 1).sum::<usize>() > FILTERS_MAX {
            return Err(format!(
                "ERR the filters of a CLIENT command are limited to {FILTERS_MAX} bytes"
            ));
        }
        let is = |word: &String, wanted: &str| word.eq_ignore_ascii_case(wanted);
        let (action, filter) = match words {
            [name] if is(name, "info") => (Action::List, Some(Filter::Ids([asker].into()))),
            [name] if is(name, "list") => (Action::List, None),
            [name, address] if is(name, "kill") => {
                (Action::KillAddress, Some(Filter::Address(address.clone())))
            }
            [name, pairs @ ..] if is(name, "kill") => return Self::parse_kill(pairs, has_user),
            [_, option, name] if is(option, "type") => (Action::List, Some(of_type(name)?)),
            [_, option, ids @ ..] if is(option, "id") && !ids.is_empty() => {
                let ids = ids.iter().map(|id| integer(id.as_bytes()).map(i64::cast_unsigned));
                let ids = ids.collect::<Option<_>>().ok_or("ERR Invalid client ID")?;
                (Action::List, Some(Filter::Ids(ids)))
            }
            _ => return Err(SYNTAX.to_owned()),
        };
        Ok(Self { action, filters: filter.into_iter().collect(), skips_asker: false })
    }

    fn parse_kill(pairs: &[String], has_user: impl Fn(&str) -> bool) -> Result<Self, String> {
        let mut all = Self { action: Action::Kill, filters: Vec::new(), skips_asker: true };
        for pair in pairs.chunks(2) {
            let [option, value] = pair else { return Err(SYNTAX.to_owned()) };
            all.filters.push(match option.to_lowercase().as_str() {
                "id" => {
                    let id = positive(value).ok_or("ERR client-id should be greater than 0")?;
                    Filter::Ids([id].into())
                }
                "addr" => Filter::Address(value.clone()),
                "laddr" => Filter::LocalAddress(value.clone()),
                "type" => of_type(value)?,
                "user" if has_user(value) => Filter::User(value.clone()),
                "user" => return Err(format!("ERR No such user '{value}'")),
                "maxage" => {
                    Filter::OlderThan(positive(value).ok_or("ERR maxage should be greater than 0")?)
                }
                "skipme" if ["yes", "no"].contains(&value.to_lowercase().as_str()) => {
                    all.skips_asker = value.eq_ignore_ascii_case("yes");
                    continue;
                }
                _ => return Err(SYNTAX.to_owned()),
            });
        }
        Ok(all)
    }

    /// This proxy's clients that match, in the order of their IDs. `asker` is `None` if it is at another proxy.
    pub(crate) fn select(&self, all: &Connections, asker: Option<u64>) -> Vec<u64> {
        let is_selected = |one: &&Connection| {
            let talk = &one.conversation;
            (!talk.is_over && talk.sentinel.is_none())
                && !(self.skips_asker && Some(talk.id) == asker)
                && self.filters.iter().all(|filter| one.matches(filter))
        };
        let mut ids: Vec<u64> = match self.ids() {
            Some(ids) => {
                ids.iter().filter_map(|id| all.get(id)).filter(is_selected).map(id_of).collect()
            }
            None => all.values().filter(is_selected).map(id_of).collect(),
        };
        // An ID that is not unique names a client of the asker's proxy.
        ids.retain(|&id| id >= ID_BLOCK || asker.is_some() || self.ids().is_none());
        ids.sort_unstable();
        ids
    }

    fn ids(&self) -> Option<&BTreeSet<u64>> {
        self.filters.iter().find_map(|it| if let Filter::Ids(ids) = it { Some(ids) } else { None })
    }

    /// Whether this proxy has the whole answer, given the clients that it has selected.
    pub(crate) fn is_local(&self, all: &Connections, selected: &[u64]) -> bool {
        let is_known =
            |one: &Connection| self.action != Action::List || !one.conversation.is_subscribed;
        (self.action == Action::KillAddress && !selected.is_empty())
            || self.ids().is_some_and(|ids| ids.iter().all(|id| all.get(id).is_some_and(is_known)))
    }
}

fn id_of(one: &Connection) -> u64 {
    one.conversation.id
}

impl Connection {
    fn matches(&self, filter: &Filter) -> bool {
        let talk = &self.conversation;
        match filter {
            Filter::Ids(ids) => ids.contains(&talk.id),
            Filter::Address(address) => self.addresses[0] == *address,
            Filter::LocalAddress(address) => self.addresses[1] == *address,
            Filter::Subscribed(is_subscribed) => talk.is_subscribed == *is_subscribed,
            Filter::User(user) => user == talk.user(),
            Filter::OlderThan(seconds) => self.since.elapsed().as_secs() >= *seconds,
            Filter::Nobody => false,
        }
    }

    /// Appends the client's line of `CLIENT LIST`, with the fields in the order of Redis.
    pub(crate) fn describe(&self, out: &mut String) {
        let ([peer, own], talk) = (&self.addresses, &self.conversation);
        let described = talk.describe();
        let mut fields: Vec<&str> = described.split(' ').collect();
        let mut take = |name: &str| {
            let place = fields.iter().position(|it| it.split('=').next() == Some(name));
            place.map(|place| fields.remove(place))
        };
        let [name, flags, db, multi, user] =
            ["name", "flags", "db", "multi", "user"].map(|name| take(name).unwrap_or_default());
        let redirect = take("redir").unwrap_or("redir=-1");
        let input = self.input.waiting() + talk.question.as_ref().map_or(0, |it| it.bytes);
        let (output, queued) = (talk.output.len() - self.written, talk.transaction_bytes());
        let events = [(EventFlags::IN, "r"), (EventFlags::OUT, "w")]
            .map(|(event, letter)| if self.interest.contains(event) { letter } else { "" });
        // Writing to a string cannot fail.
        let _ = writeln!(
            out,
            "id={} addr={peer} laddr={own} fd={} {name} age={} idle={} {flags} {db} {NO_SUBSCRIPTIONS} {multi} \
             qbuf={input} qbuf-free={} argv-mem=0 multi-mem={queued} rbs=0 rbp=0 obl=0 oll=0 omem={output} \
             tot-mem={} events={} cmd={} {user} {redirect} {}",
            talk.id,
            self.socket.as_fd().as_raw_fd(),
            self.since.elapsed().as_secs(),
            self.read_at.elapsed().as_secs(),
            self.input.bytes.capacity() - self.input.bytes.len(),
            size_of::<Self>() + self.input.bytes.capacity() + talk.output.capacity() + queued,
            events.concat(),
            if talk.last_command.is_empty() { "NULL" } else { &talk.last_command },
            fields.join(" ")
        );
    }
}
