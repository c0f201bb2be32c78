//! The sockets at which the proxy accepts clients: TCP, TLS and a Unix socket, in any combination.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::path::PathBuf;

use anyhow::{anyhow, ensure};
use app_common::proxy::{self, accept_all, prepare_client, prepare_listener};
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::stream::Stream;
use crate::tls::Tls;

mod handshakes;
mod unix;

use handshakes::Handshakes;
use unix::UnixSocket;

/// The value of `--listen` that disables plain TCP.
pub(crate) const NO_ADDRESS: &str = "none";

/// The addresses other than `--listen`.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Listeners")]
#[non_exhaustive]
pub struct ListenOptions {
    /// Address to listen on for TLS clients. Port 0 selects a free port and prints it.
    #[arg(long, value_name = "ADDRESS:PORT", requires_all = ["tls_cert_file", "tls_key_file"])]
    pub tls_listen: Option<String>,
    /// Unix socket to listen on. A socket file that no process listens on is replaced.
    #[arg(long, value_name = "PATH", alias = "unixsocket")]
    pub unix_socket: Option<PathBuf>,
    /// Permissions of the Unix socket, in octal. Default: 600, which admits only the proxy's user.
    #[arg(long, value_name = "MODE", alias = "unixsocketperm", requires = "unix_socket", value_parser = parse_mode)]
    pub unix_socket_mode: Option<u32>,
}

fn parse_mode(text: &str) -> Result<u32, &'static str> {
    let mode = u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o777);
    mode.ok_or("must be an octal number up to 777, such as 660")
}

#[derive(Debug)]
enum Listener {
    Plain(TcpListener),
    Tls(Handshakes),
    Unix(UnixSocket),
}

impl Listener {
    fn tcp(option: &str, address: &str, tls: Option<&Tls>) -> anyhow::Result<(Self, SocketAddr)> {
        let listener = proxy::listen(address).map_err(|error| {
            let cause = error.root_cause();
            anyhow!("cannot listen at {address}: {option} needs a free ADDRESS:PORT: {cause}")
        })?;
        let bound = listener.local_addr()?;
        Ok(match tls {
            Some(tls) => (Self::Tls(Handshakes::start(listener, tls.clone())?), bound),
            None => (Self::Plain(listener), bound),
        })
    }

    fn accept(&self, mut take: impl FnMut(Stream)) -> io::Result<()> {
        match self {
            Self::Plain(listener) => accept_all(listener, |socket| {
                if prepare_client(&socket).is_ok() {
                    take(Stream::Tcp(socket));
                }
            }),
            Self::Tls(handshakes) => {
                handshakes.take_finished().map(Stream::Tls).for_each(take);
                Ok(())
            }
            Self::Unix(socket) => socket.accept(|socket| take(Stream::Unix(socket))),
        }
    }
}

/// The listening sockets of a proxy. They stop listening when this is dropped.
#[derive(Debug)]
pub struct Listeners {
    /// Each with whether it is for Sentinel clients.
    all: Vec<(Listener, bool)>,
    plain_address: Option<SocketAddr>,
    tls_address: Option<SocketAddr>,
    pub(crate) sentinel_address: Option<SocketAddr>,
}

impl From<TcpListener> for Listeners {
    fn from(listener: TcpListener) -> Self {
        let plain_address = listener.local_addr().ok();
        Self {
            all: vec![(Listener::Plain(listener), false)],
            plain_address,
            tls_address: None,
            sentinel_address: None,
        }
    }
}

impl Listeners {
    /// Listens for plain TCP at `listen`, unless that is `none`, and at the addresses in `options`.
    ///
    /// # Errors
    ///
    /// An address is invalid or in use, there is no address, or there is a TLS address without `tls`.
    pub fn open(listen: &str, options: &ListenOptions, tls: Option<&Tls>) -> anyhow::Result<Self> {
        let mut listeners = Self {
            all: Vec::new(),
            plain_address: None,
            tls_address: None,
            sentinel_address: None,
        };
        if listen != NO_ADDRESS {
            let (listener, address) = Listener::tcp("--listen", listen, None)?;
            listeners.all.push((listener, false));
            listeners.plain_address = Some(address);
        }
        if let Some(address) = &options.tls_listen {
            ensure!(tls.is_some(), "--tls-listen needs --tls-cert-file and --tls-key-file");
            let (listener, address) = Listener::tcp("--tls-listen", address, tls)?;
            listeners.all.push((listener, false));
            listeners.tls_address = Some(address);
        }
        if let Some(path) = &options.unix_socket {
            let socket = UnixSocket::open(path, options.unix_socket_mode.unwrap_or(0o600))?;
            listeners.all.push((Listener::Unix(socket), false));
        }
        ensure!(
            !listeners.all.is_empty(),
            "--listen {NO_ADDRESS} needs --tls-listen or --unix-socket"
        );
        Ok(listeners)
    }

    /// Also listens for Sentinel clients, with TLS if `tls` is given. Returns the address.
    ///
    /// # Errors
    ///
    /// The address is invalid or in use.
    pub fn add_sentinel(&mut self, address: &str, tls: Option<&Tls>) -> anyhow::Result<SocketAddr> {
        let (listener, address) = Listener::tcp("--sentinel-listen", address, tls)?;
        self.all.push((listener, true));
        self.sentinel_address = Some(address);
        Ok(address)
    }

    /// The address of `--listen`.
    #[must_use]
    pub fn plain_address(&self) -> Option<SocketAddr> {
        self.plain_address
    }

    /// The address of `--tls-listen`.
    #[must_use]
    pub fn tls_address(&self) -> Option<SocketAddr> {
        self.tls_address
    }

    /// Makes `epoll` report `token` when there are new clients.
    pub(crate) fn register(&self, epoll: impl AsFd, token: u64) -> io::Result<()> {
        for (listener, _) in &self.all {
            let source = match listener {
                Listener::Plain(listener) => {
                    prepare_listener(listener).map(|()| listener.as_fd())?
                }
                Listener::Tls(handshakes) => handshakes.as_fd(),
                Listener::Unix(socket) => socket.as_fd(),
            };
            epoll::add(&epoll, source, EventData::new_u64(token), EventFlags::IN | EventFlags::ET)?;
        }
        Ok(())
    }

    /// Passes each new client to `take`, with whether it is a Sentinel client. After an error, clients are still
    /// waiting and the caller must try again.
    pub(crate) fn accept(&self, mut take: impl FnMut(Stream, bool)) -> io::Result<()> {
        let mut accepted = Ok(());
        for (listener, is_sentinel) in &self.all {
            accepted = accepted.and(listener.accept(|stream| take(stream, *is_sentinel)));
        }
        accepted
    }

    /// Stops listening, so that new clients are refused and can try another proxy.
    pub(crate) fn close(&mut self) {
        self.all.clear();
    }
}

/// Raises the process's limit of open files to its hard limit. Each client needs one file.
///
/// # Errors
///
/// The kernel refuses the new limit.
pub fn raise_open_files_limit() -> io::Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    Ok(setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?)
}
