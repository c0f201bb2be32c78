//! A call that a generated client is about to send.

use core::convert::Infallible;
use core::pin::Pin;
use core::time::Duration;
use std::time::Instant;

use dataplane::backend::Queue;
use hovercraft_client::{AsyncClient, Client};
use serde::de::DeserializeOwned;

use super::{Error, Indexed, Request};

/// A call of a blocking client, with the value `T` and the error `E`.
#[derive(Debug)]
#[must_use = "a call is sent by `wait`"]
pub struct Call<'a, Q, T, E = Infallible> {
    client: &'a mut Client<Q>,
    request: Request<T, E>,
    timeout: Option<Duration>,
}

#[doc(hidden)]
pub fn call<'a, Q: Queue, T, E>(
    client: &'a mut Client<Q>,
    service: &'static str,
    request: Request<T, E>,
) -> Call<'a, Q, T, E> {
    let request = request.only_for(service, client.service());
    Call { client, request, timeout: None }
}

impl<'a, Q: Queue, T, E> Call<'a, Q, T, E> {
    /// Replaces the client's `request_timeout` for this call.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Like [`Self::timeout`], with the time that is left until `deadline`.
    pub fn deadline(self, deadline: Instant) -> Self {
        self.timeout(deadline.saturating_duration_since(Instant::now()))
    }

    /// Adds the log index to the value.
    pub fn indexed(self) -> Call<'a, Q, Indexed<T>, E>
    where
        T: DeserializeOwned,
    {
        Call { client: self.client, request: self.request.indexed(), timeout: self.timeout }
    }

    /// Sends the call, and waits for its result.
    ///
    /// # Errors
    ///
    /// [`Error::may_have_been_executed`] says whether it is safe to call again.
    pub fn wait(self) -> Result<T, Error<E>> {
        let (kind, body) = (self.request.kind(), self.request.body()?);
        let answer = match self.timeout {
            Some(timeout) => self.client.call_within(kind, body, timeout),
            None => self.client.call(kind, body),
        };
        self.request.decode(&answer?)
    }
}

/// A call of an async client, with the value `T` and the error `E`. Await it to send it.
///
/// Dropping its future stops the retries. A request that was already sent may still be executed.
#[derive(Debug)]
#[must_use = "a call is sent by `.await`"]
pub struct AsyncCall<T, E = Infallible> {
    client: AsyncClient,
    request: Request<T, E>,
    timeout: Option<Timeout>,
}

#[derive(Clone, Copy, Debug)]
struct Timeout {
    since: Instant,
    length: Duration,
}

#[doc(hidden)]
pub fn async_call<T, E>(
    client: &AsyncClient,
    service: &'static str,
    request: Request<T, E>,
) -> AsyncCall<T, E> {
    let request = request.only_for(service, client.service());
    AsyncCall { client: client.clone(), request, timeout: None }
}

impl<T: 'static, E: 'static> AsyncCall<T, E> {
    /// Replaces the client's `request_timeout` for this call. The time counts from now.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(Timeout { since: Instant::now(), length: timeout }), ..self }
    }

    /// Like [`Self::timeout`], with the time that is left until `deadline`.
    pub fn deadline(self, deadline: Instant) -> Self {
        self.timeout(deadline.saturating_duration_since(Instant::now()))
    }

    /// Adds the log index to the value.
    pub fn indexed(self) -> AsyncCall<Indexed<T>, E>
    where
        T: DeserializeOwned,
    {
        AsyncCall { client: self.client, request: self.request.indexed(), timeout: self.timeout }
    }
}

/// `into_future` queues the request at once. In an ordered session, calls take effect in that order.
impl<T: 'static, E: 'static> IntoFuture for AsyncCall<T, E> {
    type Output = Result<T, Error<E>>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { client, request, timeout } = self;
        let left = |it: Timeout| it.length.saturating_sub(it.since.elapsed());
        let timeout = timeout.map_or_else(|| client.request_timeout(), left);
        let sent =
            request.body().ok().map(|body| client.call_within(request.kind(), body, timeout));
        Box::pin(async move {
            request.body()?;
            let Some(sent) = sent else { unreachable!("a request with a body was sent") };
            request.decode(&sent.await?)
        })
    }
}
