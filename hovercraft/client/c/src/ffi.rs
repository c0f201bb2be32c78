//! The functions of `hovercraft.h`. This module only converts pointers to references or rejects them (C2).
//!
//! The header states the caller's obligations. A client comes from `hovercraft_connect`, is used by one thread at a
//! time, and is not used after `hovercraft_close`. A pointer with a length is valid for that many bytes.

use core::ffi::{CStr, c_char, c_int};
use core::time::Duration;
use core::{ptr, slice};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use hovercraft_client::{Answer, Kind, Reason, reason_text};

use crate::calls::{Calls, End, Ended, Route, Submitted};
use crate::options::{RawOptions, Settings};

/// `hovercraft_option`
#[repr(C)]
pub(crate) struct RawOption {
    name: *const c_char,
    value: *const c_char,
}

/// `hovercraft_outcome`
#[repr(C)]
pub(crate) struct RawOutcome {
    tag: u64,
    end: End,
    index: u64,
    body: *const u8,
    length: usize,
    why: *const c_char,
}

/// The outcome of a call with a NULL client.
const NO_CLIENT: RawOutcome = RawOutcome::not_executed(c"the client is NULL");

impl RawOutcome {
    pub(crate) const fn not_executed(why: &CStr) -> Self {
        let (end, why) = (End::NotExecuted, why.as_ptr());
        Self { tag: 0, end, index: 0, body: ptr::null(), length: 0, why }
    }

    pub(crate) fn answered(answer: &Answer) -> Self {
        let end = if answer.is_failed() { End::Failed } else { End::Done };
        let (body, length) = (answer.body.as_ptr(), answer.body.len());
        Self { tag: 0, end, index: answer.index, body, length, why: ptr::null() }
    }

    fn new(ended: &Ended) -> Self {
        let (index, body, why) = match &ended.result {
            Ok(answer) => (answer.index, &answer.body[..], ptr::null()),
            Err(why) => (0, &[][..], why.as_ptr()),
        };
        let (tag, end) = (ended.tag, ended.end);
        Self { tag, end, index, body: body.as_ptr(), length: body.len(), why }
    }
}

/// The bytes at a pointer. NULL gives an empty slice.
///
/// # Safety
///
/// A non-NULL pointer is valid for `length` bytes while the slice is in use.
pub(crate) unsafe fn bytes<'a>(body: *const u8, length: usize) -> &'a [u8] {
    if body.is_null() || length == 0 {
        return &[];
    }
    // SAFETY: guaranteed by the caller.
    unsafe { slice::from_raw_parts(body, length) }
}

fn route_of(kind: c_int) -> Route {
    Route::Log(if kind == 1 { Kind::Read } else { Kind::Write })
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// `config` is NULL or ends with a zero byte; `options` is NULL or valid; `why` is NULL or has `size` bytes.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn hovercraft_connect(
    config: *const c_char,
    options: *const RawOptions,
    why: *mut c_char,
    size: usize,
) -> *mut Calls {
    // SAFETY: guaranteed by the caller.
    unsafe {
        let numbers = options.as_ref().copied().unwrap_or_default();
        connect(config, Ok(Settings { numbers, ..Settings::default() }), why, size)
    }
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// As [`hovercraft_connect`]. `options` is NULL or has `count` elements, whose strings are NULL or end with a zero byte.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn hovercraft_connect_with(
    config: *const c_char,
    options: *const RawOption,
    count: usize,
    why: *mut c_char,
    size: usize,
) -> *mut Calls {
    let mut settings = Settings::default();
    // SAFETY: guaranteed by the caller.
    unsafe {
        let set = for_each_option(options, count, |name, value| settings.set(name, value));
        connect(config, set.map(|()| settings), why, size)
    }
}

/// Passes each option's name and value to `set`.
///
/// # Safety
///
/// `options` is NULL or has `count` elements, whose strings are NULL or end with a zero byte.
pub(crate) unsafe fn for_each_option(
    options: *const RawOption,
    count: usize,
    mut set: impl FnMut(&str, &str) -> Result<(), String>,
) -> Result<(), String> {
    let text = |string: *const c_char| {
        // SAFETY: guaranteed by the caller.
        let string = (!string.is_null()).then(|| unsafe { CStr::from_ptr(string) });
        let text = string.and_then(|string| string.to_str().ok());
        text.ok_or_else(|| "the name or value of an option is NULL or not UTF-8".to_owned())
    };
    let options = match options.is_null() {
        true => &[],
        // SAFETY: guaranteed by the caller.
        false => unsafe { slice::from_raw_parts(options, count) },
    };
    options.iter().try_for_each(|option| set(text(option.name)?, text(option.value)?))
}

/// # Safety
///
/// `config` is NULL, or ends with a zero byte and is valid while the path is in use.
pub(crate) unsafe fn path<'a>(config: *const c_char) -> Option<&'a Path> {
    // SAFETY: guaranteed by the caller.
    let config = (!config.is_null()).then(|| unsafe { CStr::from_ptr(config) });
    config.map(|config| Path::new(OsStr::from_bytes(config.to_bytes())))
}

/// Copies as much of an error message as fits.
///
/// # Safety
///
/// `why` is NULL or has `size` bytes.
pub(crate) unsafe fn write_error(error: &str, why: *mut c_char, size: usize) {
    if !why.is_null() && size > 0 {
        let length = error.floor_char_boundary(size - 1);
        // SAFETY: there is space for `size` bytes, and the last one written is at `length` < `size`.
        unsafe {
            ptr::copy_nonoverlapping(error.as_ptr().cast(), why, length);
            why.add(length).write(0);
        }
    }
}

/// Rounds up, or an event loop would wake too early and then wake again.
pub(crate) fn due_ms(due: Duration) -> u32 {
    u32::try_from(due.as_nanos().div_ceil(1_000_000)).unwrap_or(u32::MAX)
}

/// See `hovercraft.h`.
#[unsafe(no_mangle)]
pub(crate) extern "C" fn hovercraft_version() -> *const c_char {
    concat!(env!("CARGO_PKG_VERSION"), "\0").as_ptr().cast()
}

/// # Safety
///
/// As [`hovercraft_connect`].
unsafe fn connect(
    config: *const c_char,
    settings: Result<Settings, String>,
    why: *mut c_char,
    size: usize,
) -> *mut Calls {
    // SAFETY: guaranteed by the caller.
    let config = unsafe { path(config) };
    match settings.and_then(|settings| Calls::connect(config, &settings)) {
        Ok(calls) => Box::into_raw(Box::new(calls)),
        Err(error) => {
            // SAFETY: guaranteed by the caller.
            unsafe { write_error(&error, why, size) };
            ptr::null_mut()
        }
    }
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// `client` is NULL, or came from `hovercraft_connect` and was not closed.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn hovercraft_close(client: *mut Calls) {
    if !client.is_null() {
        // SAFETY: made by `Box::into_raw`, and given back once.
        unsafe { Box::from_raw(client) }.close();
    }
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// `client` is valid, `body` has `length` bytes, `outcome` is NULL or has space for one.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn hovercraft_call(
    client: *mut Calls,
    kind: c_int,
    body: *const u8,
    length: usize,
    outcome: *mut RawOutcome,
) -> End {
    // SAFETY: guaranteed by the caller.
    unsafe { call(client, route_of(kind), body, length, outcome) }
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// As for [`hovercraft_call`].
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn hovercraft_read_stale(
    client: *mut Calls,
    body: *const u8,
    length: usize,
    outcome: *mut RawOutcome,
) -> End {
    // SAFETY: guaranteed by the caller.
    unsafe { call(client, Route::StaleRead, body, length, outcome) }
}

/// # Safety
///
/// As for [`hovercraft_call`].
unsafe fn call(
    client: *mut Calls,
    route: Route,
    body: *const u8,
    length: usize,
    outcome: *mut RawOutcome,
) -> End {
    // SAFETY: guaranteed by the caller.
    let (client, body) = unsafe { (client.as_mut(), bytes(body, length)) };
    let raw = client.map_or(NO_CLIENT, |client| RawOutcome::new(client.call(route, body)));
    let end = raw.end;
    if !outcome.is_null() {
        // SAFETY: there is space for one.
        unsafe { outcome.write(raw) };
    }
    end
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// `client` is valid, `body` has `length` bytes.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn hovercraft_submit(
    client: *mut Calls,
    kind: c_int,
    body: *const u8,
    length: usize,
    tag: u64,
) -> Submitted {
    // SAFETY: guaranteed by the caller.
    let (client, body) = unsafe { (client.as_mut(), bytes(body, length)) };
    client.map_or(Submitted::Full, |client| client.submit(route_of(kind), body, tag))
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// As for [`hovercraft_submit`].
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn hovercraft_submit_stale_read(
    client: *mut Calls,
    body: *const u8,
    length: usize,
    tag: u64,
) -> Submitted {
    // SAFETY: guaranteed by the caller.
    let (client, body) = unsafe { (client.as_mut(), bytes(body, length)) };
    client.map_or(Submitted::Full, |client| client.submit(Route::StaleRead, body, tag))
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// `client` is valid.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn hovercraft_set_submit_timeout(client: *mut Calls, timeout_ms: u32) {
    // SAFETY: guaranteed by the caller.
    if let Some(client) = unsafe { client.as_mut() } {
        client.submit_timeout = (timeout_ms > 0).then(|| Duration::from_millis(timeout_ms.into()));
    }
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// `client` is valid.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn hovercraft_cancel(client: *mut Calls, tag: u64) -> usize {
    // SAFETY: guaranteed by the caller.
    unsafe { client.as_mut() }.map_or(0, |client| client.cancel(tag))
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// `client` is valid, `outcomes` has space for `max`.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn hovercraft_poll(
    client: *mut Calls,
    timeout_ms: u32,
    outcomes: *mut RawOutcome,
    max: usize,
) -> usize {
    // SAFETY: guaranteed by the caller.
    let Some(client) = (unsafe { client.as_mut() }) else { return 0 };
    let max = if outcomes.is_null() { 0 } else { max };
    let given = client.poll(Duration::from_millis(timeout_ms.into()), max);
    for (place, ended) in given.iter().enumerate() {
        // SAFETY: `given` has `max` at most.
        unsafe { outcomes.add(place).write(RawOutcome::new(ended)) };
    }
    given.len()
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// `client` is valid.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn hovercraft_fd(client: *mut Calls) -> c_int {
    // SAFETY: guaranteed by the caller.
    unsafe { client.as_mut() }.map_or(-1, Calls::fd)
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// `client` is valid.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn hovercraft_due_ms(client: *const Calls) -> u32 {
    // SAFETY: guaranteed by the caller.
    due_ms(unsafe { client.as_ref() }.map_or(Duration::MAX, Calls::due))
}

/// See `hovercraft.h`.
///
/// # Safety
///
/// `client` is valid.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn hovercraft_session_end(client: *mut Calls) -> *const c_char {
    // SAFETY: guaranteed by the caller.
    unsafe { client.as_mut() }.and_then(Calls::session_end).map_or(ptr::null(), CStr::as_ptr)
}

/// # Safety
///
/// `outcome` is null, or was filled by the last call on its client.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn hovercraft_reply_lost(outcome: *const RawOutcome) -> c_int {
    // SAFETY: as the caller promises.
    let why = unsafe { outcome.as_ref() }.map(|outcome| outcome.why).filter(|why| !why.is_null());
    // SAFETY: the client keeps this string until its next call.
    let why = why.map(|why| unsafe { CStr::from_ptr(why) }.to_bytes());
    (why == Some(reason_text(Reason::NotKept).as_bytes())).into()
}
