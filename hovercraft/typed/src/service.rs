//! The traits that `#[service]` implements.

use core::ops::RangeInclusive;

use hovercraft_machine::{Caller, Settings};
use r2p2::service::{Metric, Outcome, Reply};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::interface::Describer;
use crate::message::Arguments;
use crate::rejection::Rejected;
use crate::state::{Decoder, LoadError};
use crate::{Context, State};

/// The default of `event_bytes`. It is replicated state, so it must never change.
pub const EVENT_BYTES: u64 = 16 << 20;

/// A struct whose methods are replicated. `#[service]` implements this trait.
#[diagnostic::on_unimplemented(
    note = "put `#[service(name = \"…\")]` on an `impl` block of `{Self}`"
)]
pub trait TypedService: State + Default {
    /// The value of `service` in cluster.ron.
    const NAME: &'static str;

    /// The versions that this program can run and restore.
    const VERSIONS: RangeInclusive<u16>;

    /// The parsed form of `settings` in cluster.ron, or `()`.
    type Settings: Settings + Send;

    /// The events that the service emits, or `()`.
    type Event: State + Serialize + DeserializeOwned;

    /// The version of the crate that defines the service.
    #[doc(hidden)]
    const CRATE_VERSION: Option<&'static str>;

    #[doc(hidden)]
    const EVENT_BYTES: u64;

    #[doc(hidden)]
    const HAS_TIMERS: bool;

    /// The first version that gets callers, their permissions and the ends of their sessions.
    #[doc(hidden)]
    const CALLERS_FROM: Option<u16>;

    /// The first version that keeps its events until they are acknowledged.
    #[doc(hidden)]
    const ACKNOWLEDGED_FROM: Option<u16>;

    /// Whether a read has a [`Context`].
    #[doc(hidden)]
    const READS_CONTEXT: bool;

    /// Whether the crate that defines the service was built with `panic = "unwind"`.
    #[doc(hidden)]
    const PANICS_UNWIND: bool;

    /// The names of the calls of all versions.
    #[doc(hidden)]
    const CALLS: &'static [&'static str];

    /// A call, and its position in [`Self::CALLS`].
    #[doc(hidden)]
    fn method(name: &[u8], version: u16) -> Option<(usize, Method<Self>)>;

    /// Adds the methods to the description of a version.
    #[doc(hidden)]
    fn describe(describer: &mut Describer);

    /// The description of each version. It is made once per process.
    #[doc(hidden)]
    fn interfaces() -> &'static [String];

    #[doc(hidden)]
    fn timer(name: &str) -> Option<TimerHandler<Self>>;

    #[doc(hidden)]
    fn migrate_to(&mut self, context: &mut Context<'_, Self>, version: u16);

    #[doc(hidden)]
    fn close_session(&mut self, context: &mut Context<'_, Self>, caller: Caller);

    #[doc(hidden)]
    fn report_metrics(&self, report: &mut dyn FnMut(Metric));
}

/// The service has a `#[timer]` method whose argument is a `K`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no timer for this type of key",
    note = "add a method such as `#[timer] fn expire(&mut self, key: Key)` to its `#[service]` block"
)]
pub trait OnTimer<K: State>: TypedService {
    #[doc(hidden)]
    const METHOD: &'static str;
}

/// The result of a method that has written its reply, or the reason that it was not called.
pub type Handled = Result<Outcome, Rejected>;

/// Decodes the key, and calls a `#[timer]` method. Without a state and a context, it only decodes the key.
pub type TimerHandler<S> =
    fn(Option<(&mut S, &mut Context<'_, S>)>, &mut Decoder<'_>) -> Result<(), LoadError>;

/// A method that clients can call.
#[non_exhaustive]
pub enum Method<S: TypedService> {
    /// It takes `&mut self`.
    Write(fn(&mut S, &mut Context<'_, S>, &mut Arguments<'_>, &mut Reply<'_>) -> Handled),
    /// It takes `&self`.
    Read(fn(&S, &Context<'_, S>, &mut Arguments<'_>, &mut Reply<'_>) -> Handled),
}

/// Names the parts of a return type that may be an alias of `Result`.
pub trait Fallible {
    /// The type in `Ok`.
    type Value;
    /// The type in `Err`.
    type Error;
}

impl<T, E> Fallible for Result<T, E> {
    type Value = T;
    type Error = E;
}

/// `Returns::<T>::IS_RESULT` says whether `T` is a `Result`, because an inherent constant hides that of a trait.
pub struct Returns<T>(core::marker::PhantomData<T>);

impl<T, E> Returns<Result<T, E>> {
    /// See [`Returns`].
    pub const IS_RESULT: bool = true;
}

/// See [`Returns`].
pub trait AnyReturnType {
    /// See [`Returns`].
    const IS_RESULT: bool = false;
}

impl<T> AnyReturnType for Returns<T> {}

/// Stops the compilation of a service that breaks a rule. `newest` is the highest version that its methods name.
///
/// # Panics
///
/// With the rule's text.
pub const fn check<S: TypedService>(newest: u16) {
    if let Some(message) = S::COPIED {
        panic!("{}", message);
    }
    let versions = S::VERSIONS;
    let (first, last) = (*versions.start(), *versions.end());
    assert!(1 <= first && first <= last, "`versions` must be a range such as `1..=2`");
    assert!(!matches!(S::CALLERS_FROM, Some(0)), "`callers_from` must be 1 or higher");
    assert!(!matches!(S::ACKNOWLEDGED_FROM, Some(0)), "`acknowledged_from` must be 1 or higher");
    assert!(
        S::NEWEST <= last && newest <= last,
        "a field or a method names a version that the service lacks. Add it to `#[service(versions = 1..=N)]`"
    );
    assert!(
        S::EVENT_BYTES >= 1 << 10 && S::EVENT_BYTES <= 1 << 29,
        "`event_bytes` must be between 1 KiB and 512 MiB"
    );
}
