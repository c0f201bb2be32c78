//! Why a call was not completed, and the reply that says so.
//!
//! Invariants:
//! - J1. A reply never has a library's text, because all releases of a service must give the same bytes.
//! - J2. An entry before the service's first description gets the reply of release 0.4.

use r2p2::service::{Outcome, Reply};
use thiserror::Error;

use crate::message::{Mismatch, REJECTED, write_reply};

/// Why the service did not complete a call. The call has changed nothing.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum Rejection {
    /// The request is no CBOR array that begins with a method's name. A cluster that still follows the rules of
    /// release 0.4 also gives this in place of [`Self::Argument`].
    #[error("the request does not fit the method's arguments")]
    Malformed,
    /// An argument is missing, has another type, or has a field that the service lacks. The text names it.
    #[error("{0}")]
    Argument(String),
    /// The version in force has no such method.
    #[error(
        "the service has no such method. If a new version adds it, run `hovercraft-ctl upgrade` first"
    )]
    UnknownMethod,
    /// The method needs the permission `operate` or a caller, and the request lacks it.
    #[error("the method needs a client key with `may: operate`, or needs to know its caller")]
    Forbidden,
    /// The method has panicked.
    #[error("the method has panicked, and changed nothing. The nodes' logs have the message")]
    Panicked,
    /// The reply would exceed `limits.reply_max`.
    #[error(
        "the reply would be longer than limits.reply_max, and the call has changed nothing. Ask for less at a time"
    )]
    ReplyTooLong,
    /// The write has emitted an event, and unacknowledged ones leave no room for it.
    #[error(
        "the service's stream is full of unacknowledged events, so the write was undone. Call again when their consumer \
         has caught up"
    )]
    EventsFull,
    /// The client's group runs another service, so nothing was sent.
    #[error(
        "this is a client of the service {wanted}, but its group in cluster.ron runs {found}. Use the right file, or \
         choose the group with `ClientBuilder::group_named`"
    )]
    #[non_exhaustive]
    OtherService {
        /// The service that the client was generated for.
        wanted: &'static str,
        /// The service of its group.
        found: String,
    },
}

/// The rejections that a reply can have without a text, and their words.
pub(crate) const REASONS: [(&str, Rejection); 6] = [
    ("malformed", Rejection::Malformed),
    ("unknown-method", Rejection::UnknownMethod),
    ("forbidden", Rejection::Forbidden),
    ("panicked", Rejection::Panicked),
    ("reply-too-long", Rejection::ReplyTooLong),
    ("events-full", Rejection::EventsFull),
];

impl Rejection {
    /// The rejection for a client of the service `wanted`, unless its group runs that. A test tool names no service.
    #[doc(hidden)]
    #[inline]
    pub fn check_service(wanted: &'static str, found: &str) -> Result<(), Self> {
        (found == wanted || found.is_empty())
            .ok_or_else(|| Self::OtherService { wanted, found: found.to_owned() })
    }

    /// Its position in [`REASONS`].
    pub(crate) fn reason(&self) -> usize {
        REASONS.iter().position(|(_, rejection)| rejection == self).unwrap_or(0)
    }

    /// Reads the word and the text of a reply.
    pub(crate) fn of_reply(word: &str, text: Option<String>) -> Option<Self> {
        let (_, rejection) = REASONS.into_iter().find(|&(known, _)| known == word)?;
        Some(text.filter(|_| rejection == Self::Malformed).map_or(rejection, Self::Argument))
    }
}

/// A rejection on its way to the reply. It is one pointer, so that a call which succeeds moves little.
#[derive(Debug)]
pub struct Rejected(Box<Details>);

#[derive(Debug)]
struct Details {
    rejection: Rejection,
    /// The message of an argument's `Deserialize`. Only the log gets it (J1).
    cause: Option<String>,
}

impl From<Rejection> for Rejected {
    #[cold]
    fn from(rejection: Rejection) -> Self {
        Self(Box::new(Details { rejection, cause: None }))
    }
}

impl Rejected {
    #[cold]
    pub(crate) fn argument(name: &str, mismatch: &Mismatch) -> Self {
        let rejection = Rejection::Argument(mismatch.of_argument(name));
        Self(Box::new(Details { rejection, cause: mismatch.cause().map(str::to_owned) }))
    }

    pub(crate) fn rejection(&self) -> &Rejection {
        &self.0.rejection
    }

    /// One line for the log.
    pub(crate) fn log_text(&self) -> String {
        let Details { rejection, cause } = &*self.0;
        cause
            .as_ref()
            .map_or_else(|| rejection.to_string(), |cause| format!("{rejection}: {cause:?}"))
    }

    #[cold]
    pub(crate) fn write(&self, reply: &mut Reply<'_>, is_described: bool) -> Outcome {
        let word = REASONS[self.rejection().reason()].0;
        reply.clear();
        match self.rejection() {
            Rejection::Argument(text) if is_described => {
                write_reply(reply, &(REJECTED, word, text))
            } // J2
            _ => write_reply(reply, &(REJECTED, word)),
        }
        Outcome::Failed
    }
}
