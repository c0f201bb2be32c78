//! The safe part of the C API: a client and the outcomes that it returned last.

use core::time::Duration;
use std::collections::VecDeque;
use std::ffi::{CStr, CString};
use std::os::fd::{AsFd as _, AsRawFd as _, RawFd};
use std::path::Path;

use hovercraft_client::{Answer, CallError, Client, Completion, Kind, Outcome, SubmitError};

use crate::options::Settings;

/// How a request is executed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Route {
    Log(Kind),
    StaleRead,
}

/// The timeout for closing the session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// `hovercraft_end`, with the values of the header.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(C)]
pub(crate) enum End {
    Done = 0,
    Failed = 1,
    NotExecuted = 2,
    Unknown = 3,
}

/// `hovercraft_taken`, with the values of the header.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(C)]
pub(crate) enum Submitted {
    Taken = 0,
    Full = 1,
    TooLong = 2,
}

/// How a request ended.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) tag: u64,
    pub(crate) result: Result<Answer, CString>,
    pub(crate) end: End,
}

/// `hovercraft_client`
#[derive(Debug)]
pub(crate) struct Calls {
    client: Client,
    /// Completions that were not yet returned.
    waiting: VecDeque<Completion>,
    /// The outcomes that were returned last (C1).
    pub(crate) given: Vec<Ended>,
    /// Why the session has ended, once the caller has asked.
    session_end: Option<CString>,
    /// The timeout of submitted requests, unless it is the client's request timeout.
    pub(crate) submit_timeout: Option<Duration>,
}

impl Calls {
    pub(crate) fn connect(config: Option<&Path>, settings: &Settings) -> Result<Self, String> {
        let client = settings.load(config)?.connect().map_err(|error| error.to_string())?;
        Ok(Self {
            client,
            waiting: VecDeque::new(),
            given: Vec::new(),
            session_end: None,
            submit_timeout: None,
        })
    }

    pub(crate) fn session_end(&mut self) -> Option<&CStr> {
        let end = self.client.session_end()?;
        Some(
            self.session_end
                .get_or_insert_with(|| CString::new(end.to_string()).unwrap_or_default()),
        )
    }

    pub(crate) fn close(self) {
        self.client.close(CLOSE_TIMEOUT);
    }

    pub(crate) fn call(&mut self, route: Route, body: &[u8]) -> &Ended {
        let result = match route {
            Route::Log(kind) => self.client.call(kind, body),
            Route::StaleRead => self.client.read_stale(body),
        };
        self.given.clear();
        self.given.push(Ended::new(0, result));
        &self.given[0]
    }

    pub(crate) fn submit(&mut self, route: Route, body: &[u8], tag: u64) -> Submitted {
        let submitted = match route {
            Route::Log(kind) => self.client.submit(kind, body, tag),
            Route::StaleRead => self.client.submit_stale_read(body, tag),
        };
        match submitted {
            Ok(number) => {
                if let Some(timeout) = self.submit_timeout {
                    self.client.set_timeout(number, timeout);
                }
                Submitted::Taken
            }
            Err(SubmitError::Full) => Submitted::Full,
            Err(SubmitError::TooLarge { .. }) => Submitted::TooLong,
        }
    }

    /// Gives up the requests in flight that have this tag, and returns how many there were.
    pub(crate) fn cancel(&mut self, tag: u64) -> usize {
        let mut count = 0;
        while self.client.number_of(tag).is_some_and(|number| self.client.cancel(number)) {
            count += 1;
        }
        count
    }

    /// Returns up to `max` outcomes.
    pub(crate) fn poll(&mut self, timeout: Duration, max: usize) -> &[Ended] {
        let timeout = if self.waiting.is_empty() { timeout } else { Duration::ZERO };
        self.waiting.extend(self.client.poll(timeout));
        self.given.clear();
        let given = self.waiting.drain(..max.min(self.waiting.len()));
        self.given.extend(given.map(|ended| Ended::new(ended.tag, ended.result)));
        &self.given
    }

    pub(crate) fn fd(&mut self) -> RawFd {
        self.client.follow_fork();
        self.client.as_fd().as_raw_fd()
    }

    pub(crate) fn due(&self) -> Duration {
        if !self.waiting.is_empty() {
            return Duration::ZERO;
        }
        self.client.deadline().map_or(Duration::MAX, |due| due.saturating_sub(self.client.now()))
    }
}

impl Ended {
    fn new(tag: u64, result: Result<Answer, CallError>) -> Self {
        let end = match &result {
            Ok(answer) if answer.outcome == Outcome::Failed => End::Failed,
            Ok(_) => End::Done,
            Err(error) if error.may_have_been_executed() => End::Unknown,
            Err(_) => End::NotExecuted,
        };
        let message = |error: CallError| CString::new(error.to_string()).unwrap_or_default();
        Self { tag, result: result.map_err(message), end }
    }
}
