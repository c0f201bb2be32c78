//! The functions of `hovercraft.h` for listeners and readers. This module only converts pointers to references or
//! rejects them (C2).
//!
//! The header states the caller's obligations. A *valid* listener or reader is NULL, or came from this library, is not
//! closed, and is used by one thread at a time.

use core::ffi::{c_char, c_int};
use core::ptr;
use core::time::Duration;
use std::os::fd::{AsFd as _, AsRawFd as _};

use hovercraft_client::{Cursor, Listen, ListenError, Notification, Start};

use super::{Listening, Reading, SourceSettings, Status};
use crate::ffi::{RawOption, RawOutcome, bytes, due_ms, for_each_option, path, write_error};

/// `hovercraft_cursor`
type RawCursor = [u8; 40];

/// `hovercraft_subscription`
#[repr(C)]
struct RawSubscription {
    stream: u64,
    start: c_int,
    filter: c_int,
    index: u64,
    cursor: RawCursor,
    key: *const u8,
    key_length: usize,
}

/// `hovercraft_notification`
#[repr(C)]
struct RawNotification {
    kind: c_int,
    is_last: c_int,
    index: u64,
    number: u64,
    missed: u64,
    key: *const u8,
    key_length: usize,
    body: *const u8,
    length: usize,
    cursor: RawCursor,
}

/// The values of `hovercraft_notification_kind`.
const EVENT: c_int = 0;
const PROGRESS: c_int = 1;
const GAP: c_int = 2;

impl RawSubscription {
    /// # Safety
    ///
    /// `key` is NULL or has `key_length` bytes.
    unsafe fn listen(&self) -> Result<Listen, String> {
        let start = match self.start {
            0 => Start::Next,
            1 => Start::Oldest,
            2 => Start::AfterIndex(self.index),
            3 => Start::After(Cursor::from_bytes(self.cursor)),
            other => return Err(format!("start: {other} is not a hovercraft_start")),
        };
        if self.key.is_null() && self.key_length > 0 {
            return Err("key is NULL, but key_length is not 0".to_owned());
        }
        // SAFETY: guaranteed by the caller.
        let key = unsafe { bytes(self.key, self.key_length) };
        let listen = Listen::stream(self.stream).start(start);
        match self.filter {
            0 => Ok(listen.prefix(key)),
            1 => Ok(listen.key(key)),
            other => Err(format!("filter: {other} is not a hovercraft_filter")),
        }
    }
}

impl RawNotification {
    fn new(notification: &Notification) -> Self {
        let cursor = notification.cursor();
        let progress = Self {
            kind: PROGRESS,
            is_last: 0,
            index: 0,
            number: cursor.number(),
            missed: 0,
            key: ptr::null(),
            key_length: 0,
            body: ptr::null(),
            length: 0,
            cursor: cursor.to_bytes(),
        };
        match notification {
            Notification::Event(event) => Self {
                kind: EVENT,
                is_last: event.is_last.into(),
                index: event.index,
                key: event.key.as_ptr(),
                key_length: event.key.len(),
                body: event.body.as_ptr(),
                length: event.body.len(),
                ..progress
            },
            Notification::Progress { index, .. } => Self { index: *index, ..progress },
            Notification::Gap { missed, .. } => {
                Self { kind: GAP, missed: missed.unwrap_or(0), ..progress }
            }
            _ => progress,
        }
    }
}

/// Reads the options, calls `open`, and stores its handle or its error message.
///
/// # Safety
///
/// As [`hovercraft_reader_open`].
unsafe fn open<T>(
    (options, count): (*const RawOption, usize),
    handle: *mut *mut T,
    (why, size): (*mut c_char, usize),
    open: impl FnOnce(&SourceSettings) -> Result<T, ListenError>,
) -> Status {
    let mut settings = SourceSettings::default();
    // SAFETY: guaranteed by the caller.
    let set = unsafe { for_each_option(options, count, |name, value| settings.set(name, value)) };
    let opened = match set {
        _ if handle.is_null() => {
            Err(ListenError::Setup("the pointer for the result is NULL".into()))
        }
        Ok(()) => open(&settings),
        Err(error) => Err(ListenError::Setup(error)),
    };
    let (pointer, status) = match opened {
        Ok(opened) => (Box::into_raw(Box::new(opened)), Status::Ok),
        Err(error) => {
            // SAFETY: guaranteed by the caller.
            unsafe { write_error(&error.to_string(), why, size) };
            (ptr::null_mut(), Status::from(&error))
        }
    };
    if !handle.is_null() {
        // SAFETY: there is space for one pointer.
        unsafe { handle.write(pointer) };
    }
    status
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// As [`hovercraft_reader_open`]. `subscription` is NULL or valid, and so is its key.
#[unsafe(no_mangle)]
unsafe extern "C" fn hovercraft_listen(
    config: *const c_char,
    subscription: *const RawSubscription,
    options: *const RawOption,
    count: usize,
    listener: *mut *mut Listening,
    why: *mut c_char,
    size: usize,
) -> Status {
    // SAFETY: guaranteed by the caller.
    unsafe {
        let listen = subscription.as_ref().ok_or_else(|| "the subscription is NULL".to_owned());
        let listen = listen.and_then(|it| it.listen()).map_err(ListenError::Setup);
        let connect = |settings: &_| Listening::connect(path(config), settings, listen?);
        open((options, count), listener, (why, size), connect)
    }
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// `listener` is valid. `notification` is NULL or has space for one.
#[unsafe(no_mangle)]
unsafe extern "C" fn hovercraft_listener_next(
    listener: *mut Listening,
    timeout_ms: u32,
    notification: *mut RawNotification,
) -> Status {
    // SAFETY: guaranteed by the caller.
    let Some(listener) = (unsafe { listener.as_mut() }) else { return Status::Invalid };
    let next = match notification.is_null() {
        true => listener.keep(Err(ListenError::Setup("the notification is NULL".to_owned()))),
        false => listener.next(Duration::from_millis(timeout_ms.into())),
    };
    // SAFETY: there is space for one.
    let stored = next.map(|next| unsafe { notification.write(RawNotification::new(next)) });
    stored.err().unwrap_or(Status::Ok)
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// `listener` is valid.
#[unsafe(no_mangle)]
unsafe extern "C" fn hovercraft_listener_error(listener: *const Listening) -> *const c_char {
    // SAFETY: guaranteed by the caller.
    unsafe { listener.as_ref() }.map_or(c"the listener is NULL", Listening::error).as_ptr()
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// `listener` is valid.
#[unsafe(no_mangle)]
unsafe extern "C" fn hovercraft_listener_fd(listener: *const Listening) -> c_int {
    // SAFETY: guaranteed by the caller.
    unsafe { listener.as_ref() }.map_or(-1, |listener| listener.inner.as_fd().as_raw_fd())
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// `listener` is valid.
#[unsafe(no_mangle)]
unsafe extern "C" fn hovercraft_listener_due_ms(listener: *const Listening) -> u32 {
    // SAFETY: guaranteed by the caller.
    due_ms(unsafe { listener.as_ref() }.map_or(Duration::MAX, |listener| listener.inner.timeout()))
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// `listener` is valid.
#[unsafe(no_mangle)]
unsafe extern "C" fn hovercraft_listener_close(listener: *mut Listening) {
    if !listener.is_null() {
        // SAFETY: made by `Box::into_raw`, and given back once.
        drop(unsafe { Box::from_raw(listener) });
    }
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// `config` is NULL or ends with a zero byte. `options` is NULL or has `count` elements, whose strings are NULL or end
/// with a zero byte. `reader` is NULL or has space for a pointer. `why` is NULL or has `size` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn hovercraft_reader_open(
    config: *const c_char,
    options: *const RawOption,
    count: usize,
    reader: *mut *mut Reading,
    why: *mut c_char,
    size: usize,
) -> Status {
    // SAFETY: guaranteed by the caller.
    unsafe {
        open((options, count), reader, (why, size), |settings| {
            Reading::open(path(config), settings)
        })
    }
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// `reader` is valid, `body` has `length` bytes, `outcome` is NULL or has space for one.
#[unsafe(no_mangle)]
unsafe extern "C" fn hovercraft_read_at_least(
    reader: *mut Reading,
    index: u64,
    body: *const u8,
    length: usize,
    outcome: *mut RawOutcome,
) -> Status {
    // SAFETY: guaranteed by the caller.
    let (reader, body) = unsafe { (reader.as_mut(), bytes(body, length)) };
    let (raw, status) = match reader {
        None => (RawOutcome::not_executed(c"the reader is NULL"), Status::Invalid),
        Some(reader) => match reader.read_at_least(index, body) {
            Ok(answer) => (RawOutcome::answered(answer), Status::Ok),
            Err(status) => (RawOutcome::not_executed(reader.error()), status),
        },
    };
    if !outcome.is_null() {
        // SAFETY: there is space for one.
        unsafe { outcome.write(raw) };
    }
    status
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// `reader` is valid.
#[unsafe(no_mangle)]
unsafe extern "C" fn hovercraft_reader_close(reader: *mut Reading) {
    if !reader.is_null() {
        // SAFETY: made by `Box::into_raw`, and given back once.
        drop(unsafe { Box::from_raw(reader) });
    }
}
