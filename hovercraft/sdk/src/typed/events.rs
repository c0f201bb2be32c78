//! Receives the events of a typed service.

use core::future::poll_fn;
use core::marker::PhantomData;
use core::pin::Pin;
use core::task::{Context, Poll, ready};
use core::time::Duration;
use std::time::Instant;

use futures_core::Stream;
use hovercraft_client::{
    AsyncListener, ClientBuilder, Cursor, Listen, ListenError, Listener, Notification, Sources,
    Start,
};
use hovercraft_typed::message::decode;
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::{EVENT_STREAM, Rejection, TypedService};

/// An event with the value `T`.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Event<T> {
    /// What the service has emitted.
    pub value: T,
    /// The key by which listeners filter. It may be empty.
    pub key: Vec<u8>,
    /// The log index of the write or the timer that emitted it.
    pub index: u64,
    /// The position after this event. Store it with the event's effect, and resume with [`Start::After`].
    pub cursor: Cursor,
}

impl<T: DeserializeOwned> Event<T> {
    /// Decodes an event of a byte-level listener or of a test tool.
    ///
    /// # Errors
    ///
    /// [`EventError::Unreadable`]
    pub fn decode(event: hovercraft_client::Event) -> Result<Self, EventError> {
        let hovercraft_client::Event { body, key, index, cursor, .. } = event;
        let value = decode(&body).map_err(|why| EventError::Unreadable { why, cursor })?;
        Ok(Self { value, key, index, cursor })
    }
}

/// Why the next event is missing. After a gap, an unreadable event or [`ListenError::Unavailable`], more events can
/// follow.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum EventError {
    /// The nodes have dropped events before this listener received them.
    #[error(
        "events were dropped before this listener received them. Read the service's state again"
    )]
    #[non_exhaustive]
    Gap {
        /// Their number if it is known, including those with other keys.
        missed: Option<u64>,
        /// The position after the gap.
        cursor: Cursor,
    },
    /// An event does not fit the type, for example because a later version has added its variant.
    #[error("cannot read an event: {why}. This client may be older than the service")]
    #[non_exhaustive]
    Unreadable {
        /// The mismatch.
        why: String,
        /// The position after that event.
        cursor: Cursor,
    },
    /// The listener has no node.
    #[error(transparent)]
    Listen(#[from] ListenError),
}

fn check_service<S: TypedService>(builder: &ClientBuilder) -> Result<(), ListenError> {
    Rejection::check_service(S::NAME, builder.service())
        .map_err(|rejection| ListenError::Setup(rejection.to_string()))
}

/// Returns `None` for a report of progress.
fn event_in<T: DeserializeOwned>(
    notification: Notification,
) -> Result<Option<Event<T>>, EventError> {
    match notification {
        Notification::Event(event) => Event::decode(event).map(Some),
        Notification::Gap { missed, cursor } => Err(EventError::Gap { missed, cursor }),
        _ => Ok(None),
    }
}

/// The events of the service `S` that a listener wants. By default those are all later ones, from any member.
///
/// ```no_run
/// # use hovercraft_sdk::client::{Client, Cluster, Start};
/// # use hovercraft_sdk::typed::{State, Subscription, service};
/// # #[derive(Clone, Default, State)]
/// # struct Ledger;
/// # #[service(name = "ledger", events = u64)]
/// # impl Ledger {}
/// # async fn example(cluster: Cluster) -> Result<(), Box<dyn std::error::Error>> {
/// let subscription = Subscription::<Ledger>::new().start(Start::Oldest);
/// let mut events = subscription.listen_async(&Client::builder(&cluster)).await?;
/// while let Some(event) = events.next().await {
///     println!("{}", event?.value);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Subscription<S> {
    listen: Listen,
    sources: Sources,
    service: PhantomData<fn() -> S>,
}

impl<S: TypedService> Subscription<S> {
    /// All events from [`Start::Next`] on.
    pub fn new() -> Self {
        let listen = Listen::stream(EVENT_STREAM);
        Self { listen, sources: Sources::default(), service: PhantomData }
    }

    /// Sets the first event.
    pub fn start(self, start: Start) -> Self {
        Self { listen: self.listen.start(start), ..self }
    }

    /// Only the events with this key. The node filters them.
    pub fn key(self, key: impl AsRef<[u8]>) -> Self {
        Self { listen: self.listen.key(key), ..self }
    }

    /// Only the events whose key begins with these bytes.
    pub fn prefix(self, prefix: impl AsRef<[u8]>) -> Self {
        Self { listen: self.listen.prefix(prefix), ..self }
    }

    /// Uses only these members or observers.
    pub fn sources(self, sources: Sources) -> Self {
        Self { sources, ..self }
    }

    /// Connects a blocking listener.
    ///
    /// # Errors
    ///
    /// [`ListenError`]
    pub fn listen(self, builder: &ClientBuilder) -> Result<Events<S>, ListenError> {
        check_service::<S>(builder)?;
        Ok(Events { listener: builder.listen(self.listen, &self.sources)?, service: PhantomData })
    }

    /// Connects an async listener.
    ///
    /// # Errors
    ///
    /// [`ListenError`]
    pub async fn listen_async(
        self,
        builder: &ClientBuilder,
    ) -> Result<AsyncEvents<S>, ListenError> {
        check_service::<S>(builder)?;
        let listener = builder.listen_async(self.listen, &self.sources).await?;
        Ok(AsyncEvents { listener, service: PhantomData })
    }
}

impl<S: TypedService> Default for Subscription<S> {
    fn default() -> Self {
        Self::new()
    }
}

/// For `TestCluster::listen`.
impl<S> From<Subscription<S>> for Listen {
    fn from(subscription: Subscription<S>) -> Self {
        subscription.listen
    }
}

/// Receives each event of the service `S` once and in order, whichever nodes fail.
#[derive(Debug)]
pub struct Events<S> {
    listener: Listener,
    service: PhantomData<fn() -> S>,
}

impl<S: TypedService> Events<S> {
    /// Returns the next event, or `None` after `timeout`.
    ///
    /// # Errors
    ///
    /// [`EventError`]
    pub fn next(&mut self, timeout: Duration) -> Result<Option<Event<S::Event>>, EventError> {
        let began = Instant::now();
        while let Some(notification) =
            self.listener.next(timeout.saturating_sub(began.elapsed()))?
        {
            if let Some(event) = event_in(notification)? {
                return Ok(Some(event));
            }
        }
        Ok(None)
    }

    /// The current position. It also passes the events that the filter leaves out.
    #[must_use]
    pub fn cursor(&self) -> Option<Cursor> {
        self.listener.cursor()
    }
}

/// [`Events`] as a `Stream`, for any executor. It ends after an error from which it cannot continue.
#[derive(Debug)]
pub struct AsyncEvents<S> {
    listener: AsyncListener,
    service: PhantomData<fn() -> S>,
}

impl<S: TypedService> AsyncEvents<S> {
    /// The next item of the stream. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<Result<Event<S::Event>, EventError>> {
        poll_fn(|task| Pin::new(&mut *self).poll_next(task)).await
    }

    /// As [`Events::cursor`].
    #[must_use]
    pub fn cursor(&self) -> Option<Cursor> {
        self.listener.cursor()
    }
}

impl<S: TypedService> Stream for AsyncEvents<S> {
    type Item = Result<Event<S::Event>, EventError>;

    fn poll_next(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while let Some(notification) = ready!(Pin::new(&mut self.listener).poll_next(task)) {
            if let Some(event) = event_in(notification?)? {
                return Poll::Ready(Some(Ok(event)));
            }
        }
        Poll::Ready(None)
    }
}
