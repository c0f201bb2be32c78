//! What the control thread is asked to do, by signals or through a channel.

use core::time::Duration;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::thread;

use crate::os::ffi::{Signal, Signals};

/// Takes the result of a reload. An error has the cause and the remedy.
pub type ReloadReply = Sender<Result<(), String>>;

/// A request to a node's control thread.
#[derive(Debug)]
#[non_exhaustive]
pub enum Request {
    /// Starts a graceful shutdown. A second one ends that shutdown, and a third one abandons threads that still run.
    End,
    /// Stops the node without a graceful shutdown.
    Stop,
    /// Reloads the key file and the certificate.
    Reload(Option<ReloadReply>),
}

impl Request {
    /// Whether it interrupts a graceful shutdown.
    pub(super) fn is_end(&self) -> bool {
        matches!(self, Self::End | Self::Stop)
    }
}

/// A source of requests.
pub(crate) trait Requests {
    /// Waits for a request. Returns `None` on timeout.
    fn wait(&self, timeout: Duration) -> Option<Request>;
}

impl Requests for Signals {
    fn wait(&self, timeout: Duration) -> Option<Request> {
        Signals::wait(self, timeout).map(|signal| match signal {
            Signal::End => Request::End,
            Signal::Reload => Request::Reload(None),
        })
    }
}

/// A channel without a sender asks for a stop.
impl Requests for Receiver<Request> {
    fn wait(&self, timeout: Duration) -> Option<Request> {
        match self.recv_timeout(timeout) {
            Ok(request) => Some(request),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => {
                // The caller would spin while it waits for the node's threads.
                thread::sleep(timeout.min(Duration::from_millis(1)));
                Some(Request::Stop)
            }
        }
    }
}
