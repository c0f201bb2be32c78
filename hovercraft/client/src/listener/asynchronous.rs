//! A [`Listener`] for asynchronous code, on any executor.

use core::future::poll_fn;
use core::net::SocketAddr;
use core::pin::Pin;
use core::task::{Context, Poll, ready};
use core::time::Duration;
use std::os::fd::AsFd as _;

use futures_core::Stream;
use hovercraft_streams::{Cursor, Listen, Notification};

use super::reactor::Registration;
use super::{ListenError, Listener, Sources};
use crate::builder::ClientBuilder;

/// A [`Listener`] with futures, and a [`Stream`] of its notifications.
///
/// All async listeners of a process share one thread, which only wakes their tasks. It starts when the first listener
/// waits, and ends with the last listener.
///
/// The stream yields [`ListenError::Unavailable`] and continues. It yields any other error once, and then ends.
/// `listener.next()` calls [`Self::next`], and not the method of `StreamExt`.
#[derive(Debug)]
pub struct AsyncListener {
    listener: Listener,
    registration: Registration,
    /// Whether the stream has yielded its last item.
    has_ended: bool,
}

impl ClientBuilder {
    /// Connects as [`Self::listen`] does.
    ///
    /// # Errors
    ///
    /// [`ListenError`].
    pub async fn listen_async(
        &self,
        listen: Listen,
        sources: &Sources,
    ) -> Result<AsyncListener, ListenError> {
        let listener = Listener::new(self, listen, sources)?;
        let mut this =
            AsyncListener { listener, registration: Registration::default(), has_ended: false };
        if !self.lazy {
            poll_fn(|task| this.poll(task, |it| Ok(it.try_connect()?.then_some(())))).await?;
        }
        Ok(this)
    }
}

impl AsyncListener {
    /// The next notification. Dropping the future loses nothing.
    ///
    /// # Errors
    ///
    /// As [`Listener::next`].
    pub async fn next(&mut self) -> Result<Notification, ListenError> {
        poll_fn(|task| self.poll_notification(task)).await
    }

    /// As [`Listener::cursor`].
    #[must_use]
    pub fn cursor(&self) -> Option<Cursor> {
        self.listener.cursor()
    }

    /// As [`Listener::node`].
    #[must_use]
    pub fn node(&self) -> Option<SocketAddr> {
        self.listener.node()
    }

    fn poll_notification(&mut self, task: &Context<'_>) -> Poll<Result<Notification, ListenError>> {
        self.poll(task, |listener| listener.next(Duration::ZERO))
    }

    fn poll<T>(
        &mut self,
        task: &Context<'_>,
        attempt: impl FnOnce(&mut Listener) -> Result<Option<T>, ListenError>,
    ) -> Poll<Result<T, ListenError>> {
        if let Some(result) = attempt(&mut self.listener)? {
            return Poll::Ready(Ok(result));
        }
        self.registration
            .wake_when_ready(self.listener.as_fd(), self.listener.timeout(), task.waker())
            .map_err(|error| {
                ListenError::Setup(format!(
                    "cannot wait for events: {error}. Check the limits on threads and open files (`ulimit -a`)"
                ))
            })?;
        Poll::Pending
    }
}

impl Stream for AsyncListener {
    type Item = Result<Notification, ListenError>;

    fn poll_next(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let item = ready!(self.poll_notification(task));
        self.has_ended = !matches!(item, Ok(_) | Err(ListenError::Unavailable(_)));
        Poll::Ready(Some(item))
    }
}
