//! Blocking connections to a Redis server, usually the source that the cluster follows.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use app_common::proxy::read_password;
use redis_machine::resp::{self, integer};
use redis_machine::rules;

use super::MigrationOptions;
use crate::stream::Duplex;
use crate::tls::Connector;

/// The timeout for connecting, and for the reply to a command.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest line or string in a reply.
const REPLY_MAX: u64 = 1 << 20;
const BUFFER: usize = 64 << 10;

/// A server's address and credentials.
pub(super) struct Source {
    pub(super) address: String,
    /// The arguments of `AUTH`.
    login: Vec<Vec<u8>>,
    tls: Option<Connector>,
}

impl Source {
    pub(super) fn new(address: &str, options: &MigrationOptions) -> Result<Self> {
        let mut login: Vec<Vec<u8>> =
            options.remote_user.iter().map(|it| it.clone().into()).collect();
        if let Some(file) = &options.remote_password_file {
            login.push(read_password("--remote-password-file", file)?);
        }
        let identity = options.remote_cert_file.as_deref().zip(options.remote_key_file.as_deref());
        let connector = |ca| Connector::new(ca, identity, !options.remote_any_name);
        let pinned =
            options.remote_pinned_cert_file.as_deref().map(|it| Connector::pinned(it, identity));
        let tls = options.remote_ca_cert_file.as_deref().map(connector).or(pinned).transpose()?;
        Ok(Self { address: address.to_owned(), login, tls })
    }

    pub(super) fn connect(&self) -> Result<Connection> {
        self.open().with_context(|| format!("cannot connect to {}", self.address))
    }

    fn open(&self) -> Result<Connection> {
        let mut socket = Err(io::ErrorKind::AddrNotAvailable.into());
        for address in self.address.to_socket_addrs()? {
            socket = socket.or_else(|_| TcpStream::connect_timeout(&address, REPLY_TIMEOUT));
        }
        let socket = socket?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(REPLY_TIMEOUT))?;
        socket.set_write_timeout(Some(REPLY_TIMEOUT))?;
        let host = self.address.rsplit_once(':').unwrap_or_default().0.trim_matches(['[', ']']);
        let stream: Box<dyn Duplex> = match &self.tls {
            Some(tls) => Box::new(tls.connect(host, socket.try_clone()?)?),
            None => Box::new(socket.try_clone()?),
        };
        let mut connection =
            Connection { stream: BufReader::with_capacity(BUFFER, stream), socket };
        if !self.login.is_empty() {
            connection.send(&[&[b"auth".to_vec()], &self.login[..]].concat())?;
            connection.reply("AUTH")?;
        }
        Ok(connection)
    }
}

/// The source's state at one instant.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) replication_id: String,
    pub(super) offset: u64,
    /// Microseconds since 1970. Every write beyond `offset` is executed at this time or later.
    pub(super) time_us: u64,
    pub(super) has_keys: bool,
    /// It has keys beyond database 15.
    pub(super) has_high_database: bool,
    pub(super) has_expiring_fields: bool,
    pub(super) is_valkey: bool,
    /// The stream before a failover or a restart, and the first offset that is not part of it.
    pub(super) previous: Option<(String, u64)>,
    /// The first offset that the source can still send.
    pub(super) backlog_start: Option<u64>,
}

impl Sample {
    /// Whether the source can send this stream's writes after `offset`.
    pub(super) fn can_resume(&self, replication_id: &str, offset: u64) -> bool {
        self.includes(replication_id, offset)
            && self.backlog_start.is_some_and(|start| start <= offset + 1)
    }

    /// Whether the source has executed every write of this stream up to `offset`.
    pub(super) fn includes(&self, replication_id: &str, offset: u64) -> bool {
        (self.replication_id == replication_id && self.offset >= offset)
            || self.previous.as_ref().is_some_and(|(id, end)| id == replication_id && *end > offset)
    }
}

pub(super) struct Connection {
    pub(super) stream: BufReader<Box<dyn Duplex>>,
    /// For setting timeouts.
    pub(super) socket: TcpStream,
}

/// The system reports an expired read timeout as "Resource temporarily unavailable".
fn name_timeout(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::WouldBlock {
        return io::Error::new(
            error.kind(),
            "no answer in time. Check the address, and whether it uses TLS",
        );
    }
    error
}

impl Connection {
    pub(super) fn send(&mut self, words: &[impl AsRef<[u8]>]) -> io::Result<()> {
        let mut bytes = Vec::new();
        resp::put_strings(&mut bytes, words);
        self.stream.get_mut().write_all(&bytes)?;
        self.stream.get_mut().flush()
    }

    /// The next line. A source sends empty lines while it prepares a copy, and these are skipped.
    pub(super) fn line(&mut self) -> io::Result<String> {
        loop {
            let mut line = Vec::new();
            self.stream
                .by_ref()
                .take(REPLY_MAX)
                .read_until(b'\n', &mut line)
                .map_err(name_timeout)?;
            if line.last() != Some(&b'\n') {
                return Err(closed());
            }
            if !line.trim_ascii().is_empty() {
                return Ok(String::from_utf8_lossy(line.trim_ascii()).into());
            }
        }
    }

    /// The text of a reply. An error that is worth a retry is an [`io::Error`].
    pub(super) fn reply(&mut self, command: &str) -> Result<String> {
        let line = self.line()?;
        match line.split_at_checked(1) {
            Some(("+" | ":", text)) => Ok(text.to_owned()),
            Some(("$", len)) => {
                let len = len.parse::<u64>().ok().filter(|&len| len <= REPLY_MAX);
                let mut text = vec![0; usize::try_from(len.context("the reply is too long")?)? + 2];
                self.stream.read_exact(&mut text)?;
                Ok(String::from_utf8_lossy(text.trim_ascii()).into())
            }
            Some(("-", error)) => Err(refusal(command, error)),
            _ => bail!("the reply to {command} is not that of a Redis server. Check the address"),
        }
    }

    pub(super) fn ask(&mut self, words: &[&str]) -> Result<String> {
        self.send(words)?;
        self.reply(&words[0].to_uppercase())
    }

    pub(super) fn sample(&mut self) -> Result<Sample> {
        let info = self.ask(&["info"])?;
        let field = |name: &str| field(&info, name);
        let number = |name| field(name).parse::<u64>().ok();
        let (Some(time_us), Some(offset)) =
            (number("server_time_usec"), number("master_repl_offset"))
        else {
            bail!(
                "the source must be a data server of Redis 6.2 or later, or of Valkey. It reports version {}",
                field("redis_version")
            );
        };
        if field("loading") == "1" {
            return Err(io::Error::other("the source is still loading its data").into());
        }
        // A replica's clock and offset say nothing about the writes that its master has acknowledged.
        ensure!(
            field("role") == "master",
            "the source is a replica. Use its master, {}:{}",
            field("master_host"),
            field("master_port")
        );
        Ok(Sample {
            replication_id: field("master_replid").to_owned(),
            offset,
            time_us,
            has_keys: has_keys(&info),
            has_high_database: databases(&info).any(|db| db > 15),
            has_expiring_fields: rules::expiring_hashes(&info) > 0,
            is_valkey: !field("valkey_version").is_empty(),
            previous: number("second_repl_offset")
                .map(|end| (field("master_replid2").to_owned(), end)),
            backlog_start: number("repl_backlog_first_byte_offset").filter(|&start| start > 0),
        })
    }

    /// The number of Sentinels that monitor the source.
    pub(super) fn sentinels(&mut self) -> Result<i64> {
        self.send(&["pubsub", "numsub", "__sentinel__:hello"])?;
        if let Some(error) = self.line()?.strip_prefix('-') {
            return Err(refusal("PUBSUB", error));
        }
        self.reply("PUBSUB")?;
        integer(self.reply("PUBSUB")?.as_bytes()).context("the reply to PUBSUB has no number")
    }
}

/// A value in the reply to `INFO`. It is empty if the line is missing.
pub(super) fn field<'a>(info: &'a str, name: &str) -> &'a str {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap_or("")
}

/// The numbers of the databases that have keys.
fn databases(info: &str) -> impl Iterator<Item = u64> {
    info.lines().filter_map(|line| line.strip_prefix("db")?.split_once(":keys=")?.0.parse().ok())
}

pub(super) fn has_keys(info: &str) -> bool {
    databases(info).next().is_some()
}

pub(super) fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the server closed the connection")
}

fn refusal(command: &str, error: &str) -> anyhow::Error {
    let text = format!("the server refused {command}: {}", error.trim_end_matches('.'));
    match error.split(' ').next() {
        Some("LOADING" | "BUSY" | "NOMASTERLINK") => io::Error::other(text).into(),
        Some("NOAUTH" | "WRONGPASS") => {
            anyhow!("{text}. Check --remote-user and --remote-password-file")
        }
        Some("NOPERM") if !["CONFIG", "ACL"].contains(&command) => anyhow!(
            "{text}. The user needs +psync +replconf +info +client|pause +client|unpause +pubsub|numsub"
        ),
        _ => anyhow!(text),
    }
}
