//! What a TCP proxy does apart from its protocol: it finds its group, listens, accepts clients and stops at a signal.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use hovercraft_config::{Cluster, Span, check_secret_file};
use rustix::event::epoll::{self, EventData, EventFlags};
use signal_hook::consts::{SIGINT, SIGTERM};
use socket2::{SockRef, TcpKeepalive};

/// The longest time between two attempts of a proxy's request. Few requests are in flight and many clients wait for
/// each, so frequent retries are affordable.
pub const RETRY_MAX: Duration = Duration::from_millis(100);

/// Makes the closing of this socket a reset.
pub fn reset(socket: &TcpStream) {
    // It fails only for a connection that is already gone.
    let _ = SockRef::from(socket).set_linger(Some(Duration::ZERO));
}

/// The first line of the `file` that the command-line `option` names.
///
/// # Errors
///
/// The file cannot be read as UTF-8, all users can read it, or the line is empty.
pub fn read_password(option: &str, file: &Path) -> anyhow::Result<Vec<u8>> {
    let named = || format!("{option} {}", file.display());
    let text = std::fs::read_to_string(file).with_context(named)?;
    check_secret_file(file).with_context(named)?;
    let password = text.trim_start_matches('\u{feff}').lines().next().unwrap_or_default();
    ensure!(!password.is_empty(), "{}: its first line is empty", named());
    Ok(password.into())
}

/// Whether an error in reading cluster.ron may end by itself, so that the proxy should be restarted.
#[must_use]
pub fn is_temporary(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(hovercraft_config::ConfigError::is_temporary)
}

/// The position of the first group that runs `service` and has this `name`, if one is given.
///
/// # Errors
///
/// There is no such group. The message lists the others.
pub fn find_group(cluster: &Cluster, service: &str, name: Option<&str>) -> anyhow::Result<usize> {
    let mut groups = cluster.groups.iter();
    let found =
        groups.position(|it| it.service == service && name.is_none_or(|name| it.name == name));
    found.with_context(|| {
        let known: Vec<String> = cluster
            .groups
            .iter()
            .map(|group| format!("{} (service: {})", group.name, group.service))
            .collect();
        let name = name.map(|name| format!(" {name}")).unwrap_or_default();
        let (file, known) = (cluster.file.display(), known.join(", "));
        format!("{file}: no group{name} with `service: {service}`; it has {known}")
    })
}

/// Parses the value of an option such as `--timeout`.
///
/// # Errors
///
/// It is no duration, zero, or longer than a day.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let Span(time) = Span::typed(text).map_err(|error| error.to_string())?;
    let fits = !time.is_zero() && time <= Duration::from_secs(86_400);
    fits.then_some(time).ok_or_else(|| "must be above 0 and at most one day".to_owned())
}

/// Listens at the address of `--listen`. It retries for one second, because a proxy that was just killed may still hold
/// the address.
///
/// # Errors
///
/// The address is invalid or in use.
pub fn listen(address: &str) -> anyhow::Result<TcpListener> {
    let began = Instant::now();
    loop {
        match TcpListener::bind(address) {
            Err(error)
                if error.kind() == ErrorKind::AddrInUse && began.elapsed().as_secs() == 0 =>
            {
                thread::sleep(Duration::from_millis(10));
            }
            bound => {
                return bound.with_context(|| {
                    format!("cannot listen at {address}: --listen needs a free ADDRESS:PORT")
                });
            }
        }
    }
}

/// Makes a listener non-blocking, with a backlog for bursts of thousands of clients.
///
/// # Errors
///
/// The kernel refuses an option.
pub fn prepare_listener(listener: &TcpListener) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    SockRef::from(listener).listen(4_096)
}

/// Makes a client's socket non-blocking, sends its writes at once, and detects a client that has vanished.
///
/// # Errors
///
/// The kernel refuses an option.
pub fn prepare_client(socket: &TcpStream) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    socket.set_nodelay(true)?;
    SockRef::from(socket)
        .set_tcp_keepalive(&TcpKeepalive::new().with_time(Duration::from_secs(300)))
}

/// Passes each waiting client to `take`.
///
/// # Errors
///
/// Clients are still waiting, usually because the process has no free descriptor.
pub fn accept_all(listener: &TcpListener, mut take: impl FnMut(TcpStream)) -> io::Result<()> {
    loop {
        match listener.accept() {
            Ok((socket, _)) => take(socket),
            Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}

/// Keeps the socket of the cluster's client in an epoll instance. A client that loses its address gets a new socket.
#[derive(Debug, Default)]
pub struct ClusterSocket(Option<SocketAddr>);

impl ClusterSocket {
    /// Adds the socket with this token if its address is new. Call it before each wait.
    ///
    /// # Errors
    ///
    /// The kernel refuses the socket.
    pub fn watch(
        &mut self,
        set: impl AsFd,
        socket: impl AsFd,
        address: SocketAddr,
        token: u64,
    ) -> io::Result<()> {
        if self.0.replace(address) != Some(address) {
            epoll::add(set, socket, EventData::new_u64(token), EventFlags::IN)?;
        }
        Ok(())
    }
}

/// A flag that SIGTERM and SIGINT set.
///
/// # Errors
///
/// The handlers cannot be installed.
pub fn stop_flag() -> io::Result<Arc<AtomicBool>> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGTERM, SIGINT] {
        signal_hook::flag::register(signal, Arc::clone(&stop))?;
    }
    Ok(stop)
}
