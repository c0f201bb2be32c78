//! Passes connections with TLS to a thread of their own, so that handshakes delay no probe in clear text.
//!
//! The admin thread recognizes a handshake by the connection's first byte. The thread `hc-admin-tls` handles up to 256
//! handshakes without blocking, and shares the workers with clear text. Open streams in clear text end when the
//! replicated state makes the node require encryption.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use crossbeam_channel::{self as channel, Receiver, Sender, TryRecvError};
use hovercraft_tls::Stream;
use rustix::event::{EventfdFlags, eventfd};

use super::accept::WAITING_MAX;

/// The sending end. Dropping it ends the thread.
pub(super) struct Handoff {
    running: Option<(Sender<Stream>, JoinHandle<()>)>,
    /// A semaphore that counts the connections in the channel.
    bell: Arc<OwnedFd>,
}

/// The thread's end. Its descriptor is readable while [`Self::take`] has a result.
pub(super) struct Arrivals {
    sockets: Receiver<Stream>,
    bell: Arc<OwnedFd>,
}

impl Handoff {
    pub(super) fn start(serve: impl FnOnce(Arrivals) + Send + 'static) -> io::Result<Self> {
        let flags = EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK | EventfdFlags::SEMAPHORE;
        let (bell, (sender, sockets)) =
            (Arc::new(eventfd(0, flags)?), channel::bounded(WAITING_MAX));
        let arrivals = Arrivals { sockets, bell: Arc::clone(&bell) };
        let thread = thread::Builder::new().name("hc-admin-tls".to_owned());
        Ok(Self { running: Some((sender, thread.spawn(move || serve(arrivals))?)), bell })
    }

    /// Closes the connection if the thread is too far behind.
    pub(super) fn pass(&self, socket: Stream) {
        if self.running.as_ref().is_some_and(|(sender, _)| sender.try_send(socket).is_ok()) {
            self.ring();
        }
    }

    fn ring(&self) {
        #[expect(clippy::host_endian_bytes, reason = "the kernel reads a native integer")]
        let _ = rustix::io::write(&*self.bell, &1_u64.to_ne_bytes());
    }
}

impl Drop for Handoff {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.running.take() {
            drop(sender);
            self.ring();
            // The thread has no result.
            let _ = thread.join();
        }
    }
}

impl Arrivals {
    pub(super) fn take(&self) -> Result<Stream, TryRecvError> {
        rustix::io::read(&*self.bell, &mut [0; 8]).map_err(|_| TryRecvError::Empty)?;
        self.sockets.try_recv()
    }
}

impl AsFd for Arrivals {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.bell.as_fd()
    }
}
