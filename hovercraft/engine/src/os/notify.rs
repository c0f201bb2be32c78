//! Notifies the service manager of readiness and shutdown, with the `sd_notify(3)` protocol.
//!
//! A notification is a datagram of text lines to the socket in `NOTIFY_SOCKET`. Nothing is sent if that is not set.
//!
//! Invariants:
//! - Readiness is reported when the sockets are bound and the admin port responds, not when a cluster has formed.
//!   Otherwise a sequential start of the nodes would wait forever for the first one.
//! - A failed notification does not stop the node.

use core::time::Duration;
use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use tracing::warn;

/// Reports that the program is listening.
pub fn ready() {
    tell("READY=1");
}

/// Reports the start of a shutdown. The manager waits at least `at_most` before it kills the process.
pub(crate) fn ending(at_most: Duration) {
    tell(&format!("STOPPING=1\nEXTEND_TIMEOUT_USEC={}", at_most.as_micros()));
}

fn tell(state: &str) {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else {
        return;
    };
    if let Err(error) = send(&name, state) {
        warn!("NOTIFY_SOCKET: cannot send {state:?} to the service manager: {error}");
    }
}

/// Sends `state` to the named socket. A name that starts with `@` is in the abstract namespace.
fn send(name: &OsStr, state: &str) -> io::Result<()> {
    let address = match name.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        [b'/', ..] => SocketAddr::from_pathname(name)?,
        _ => {
            let text = "neither a path nor an abstract address";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
    };
    let socket = UnixDatagram::unbound()?;
    // A manager that does not read must not block the node.
    socket.set_write_timeout(Some(Duration::from_secs(1)))?;
    socket.send_to_addr(state.as_bytes(), &address).map(|_| ())
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;

    fn heard(socket: &UnixDatagram) -> String {
        socket.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        let mut bytes = [0; 256];
        let length = socket.recv(&mut bytes).unwrap();
        String::from_utf8(bytes[..length].to_vec()).unwrap()
    }

    #[test]
    fn a_manager_hears_at_a_path_and_at_an_abstract_address() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        let at_path = UnixDatagram::bind(&path).unwrap();
        send(path.as_os_str(), "READY=1").unwrap();
        assert_eq!(heard(&at_path), "READY=1");

        let name = format!("hovercraft-notify-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).unwrap();
        let abstracted = UnixDatagram::bind_addr(&address).unwrap();
        send(&OsString::from(format!("@{name}")), "STOPPING=1\nEXTEND_TIMEOUT_USEC=1").unwrap();
        assert_eq!(heard(&abstracted), "STOPPING=1\nEXTEND_TIMEOUT_USEC=1");
    }

    #[test]
    fn an_address_of_another_kind_or_without_a_manager_is_an_error() {
        for name in ["vsock:2:1234", "relative", "/nowhere/at/all", "@hovercraft-nobody-here"] {
            assert!(send(OsStr::new(name), "READY=1").is_err(), "{name}");
        }
    }
}
