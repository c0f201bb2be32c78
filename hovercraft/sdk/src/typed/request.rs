//! An encoded call, and the results of calls.

use core::convert::Infallible;
use core::fmt;

use hovercraft_client::{Answer, CallError, Kind};
use hovercraft_typed::message::{Failure, decode, encode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Rejection;

/// Why a call has no value. `E` is the method's own error.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Error<E = Infallible> {
    /// The method has returned this error, and changed nothing.
    Service(E),
    /// The method has not completed, and changed nothing.
    Rejected(Rejection),
    /// No reply has arrived.
    Call(CallError),
    /// An argument could not be serialized, so nothing was sent.
    Argument(String),
    /// The reply does not fit the method's types. The cluster runs another service, or another release of this one.
    Reply(String),
}

impl<E> Error<E> {
    /// Whether a write may have changed the state, or may still do so. Otherwise it is safe to call again.
    #[must_use]
    pub fn may_have_been_executed(&self) -> bool {
        match self {
            Self::Service(_) | Self::Rejected(_) | Self::Argument(_) => false,
            Self::Call(error) => error.may_have_been_executed(),
            Self::Reply(_) => true,
        }
    }
}

impl<E> From<CallError> for Error<E> {
    fn from(error: CallError) -> Self {
        Self::Call(error)
    }
}

/// It needs only `Debug` from the method's error, so that `?` works with any enum.
impl<E: fmt::Debug> fmt::Display for Error<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service(error) => write!(f, "the service has returned {error:?}"),
            Self::Rejected(rejection) => rejection.fmt(f),
            Self::Call(error) => error.fmt(f),
            Self::Argument(why) => write!(f, "cannot serialize an argument: {why}"),
            Self::Reply(why) => write!(
                f,
                "cannot read the reply: {why}. Check that the cluster runs the service that this client was built for"
            ),
        }
    }
}

impl<E: fmt::Debug> core::error::Error for Error<E> {}

/// A call's value with its position in the log.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Indexed<T> {
    /// The method's value.
    pub value: T,
    /// The log index of the call. Events after it begin at [`Start::AfterIndex`](crate::client::Start::AfterIndex).
    pub index: u64,
}

/// Why a request cannot be sent.
#[derive(Debug)]
enum Unsent {
    Argument(String),
    Rejected(Rejection),
}

/// A reply before it is decoded.
struct Raw<'a> {
    body: &'a [u8],
    is_failed: bool,
    index: u64,
}

/// An encoded call with the value `T` and the error `E`.
///
/// The clients send it by themselves. Use it directly with [`Client::submit`](crate::client::Client::submit), with a
/// [`Reader`](crate::client::Reader), and in tests.
#[must_use]
pub struct Request<T, E = Infallible> {
    kind: Kind,
    body: Result<Vec<u8>, Unsent>,
    decode_value: fn(&Raw<'_>) -> Result<T, String>,
    decode_error: fn(&[u8]) -> Result<E, String>,
}

#[doc(hidden)]
pub fn fallible_request<T: DeserializeOwned, E: DeserializeOwned>(
    kind: Kind,
    call: &impl Serialize,
) -> Request<T, E> {
    Request::new(kind, call, |bytes| decode(bytes))
}

#[doc(hidden)]
pub fn infallible_request<T: DeserializeOwned>(kind: Kind, call: &impl Serialize) -> Request<T> {
    Request::new(kind, call, |_| Err("it is an error, but the method has none".to_owned()))
}

impl<T: DeserializeOwned, E> Request<T, E> {
    fn new(
        kind: Kind,
        call: &impl Serialize,
        decode_error: fn(&[u8]) -> Result<E, String>,
    ) -> Self {
        let mut body = Vec::with_capacity(64);
        let body = encode(&mut body, call).map(|()| body).map_err(Unsent::Argument);
        Self { kind, body, decode_value: |raw| decode(raw.body), decode_error }
    }

    /// Adds the log index to the value.
    pub fn indexed(self) -> Request<Indexed<T>, E> {
        Request {
            kind: self.kind,
            body: self.body,
            decode_value: |raw| decode(raw.body).map(|value| Indexed { value, index: raw.index }),
            decode_error: self.decode_error,
        }
    }
}

impl<T, E> Request<T, E> {
    /// Makes it fail unless the client's group runs the service that it was generated for.
    pub(super) fn only_for(mut self, service: &'static str, found: &str) -> Self {
        if let Err(rejection) = Rejection::check_service(service, found) {
            self.body = Err(Unsent::Rejected(rejection));
        }
        self
    }

    /// Whether the method is a write or a read.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The bytes to send.
    ///
    /// # Errors
    ///
    /// [`Error::Argument`]
    pub fn body(&self) -> Result<&[u8], Error<E>> {
        self.body.as_deref().map_err(|unsent| match unsent {
            Unsent::Argument(why) => Error::Argument(why.clone()),
            Unsent::Rejected(rejection) => Error::Rejected(rejection.clone()),
        })
    }

    /// Reads the reply to this request, or to any other call of the same method.
    ///
    /// # Errors
    ///
    /// [`Error::Service`], [`Error::Rejected`] or [`Error::Reply`].
    pub fn decode(&self, answer: &Answer) -> Result<T, Error<E>> {
        self.decode_raw(&Raw {
            body: &answer.body,
            is_failed: answer.is_failed(),
            index: answer.index,
        })
    }

    fn decode_raw(&self, raw: &Raw<'_>) -> Result<T, Error<E>> {
        if !raw.is_failed {
            return (self.decode_value)(raw).map_err(Error::Reply);
        }
        Err(match Failure::parse(raw.body) {
            Some(Failure::Error(bytes)) => {
                (self.decode_error)(bytes).map_or_else(Error::Reply, Error::Service)
            }
            Some(Failure::Rejected(rejection)) => Error::Rejected(rejection),
            _ => {
                let start = &raw.body[..raw.body.len().min(80)];
                Error::Reply(format!("it is the failure \"{}\"", start.escape_ascii()))
            }
        })
    }
}

impl<T, E> fmt::Debug for Request<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Request");
        fields.field("kind", &self.kind).field("body", &self.body).finish_non_exhaustive()
    }
}

#[cfg(feature = "testing")]
mod testing {
    use hovercraft_client::Kind;

    use super::{Error, Raw, Request};
    use crate::testing::{self, Harness, Session};

    impl<T, E> Request<T, E> {
        /// Executes the call on the replicas of a [`Harness`].
        ///
        /// # Errors
        ///
        /// As a client's call.
        ///
        /// # Panics
        ///
        /// If the harness finds a fault of the service, or refuses the request.
        #[track_caller]
        pub fn run(&self, harness: &mut Harness, session: Session) -> Result<T, Error<E>> {
            let answer = match self.kind {
                Kind::Write => harness.write(session, self.body()?),
                Kind::Read => harness.read(session, self.body()?),
            };
            let answer = match answer {
                Ok(answer) => answer,
                Err(failure) => panic!("{failure}"),
            };
            assert!(answer.outcome.is_some(), "the session has ended, or the reply is too long");
            let (is_failed, index) = (answer.is_failed(), harness.index());
            self.decode_raw(&Raw { body: &answer.body, is_failed, index })
        }
    }

    /// For [`FaultSearch`](testing::FaultSearch). It panics if an argument could not be serialized.
    impl<T, E> From<Request<T, E>> for testing::Request {
        fn from(request: Request<T, E>) -> Self {
            let body =
                request.body.unwrap_or_else(|why| panic!("cannot make the request: {why:?}"));
            match request.kind {
                Kind::Write => Self::write(body),
                Kind::Read => Self::read(body),
            }
        }
    }
}
