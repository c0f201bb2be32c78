//! Stops a runaway script at the same instruction on every node (M1), by counting steps instead of time.
//!
//! The server has no interface for this, but it exports the Lua API. A helper script locates each interpreter. It
//! reveals the address of a coroutine, receives a function of this library through that coroutine, and calls it.

use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};

use crate::server::Server;

#[allow(unsafe_code, reason = "the only FFI boundary to Lua; see its header")]
mod ffi;

pub(crate) use ffi::{on_counted_clock, take_coroutine};

/// The setting, its older name, and Redis's default.
pub(crate) const SETTING: &str = "busy-reply-threshold";
pub(crate) const OLDER_NAME: &str = "lua-time-limit";
pub(crate) const DEFAULT_MS: u64 = 5_000;

/// Lua instructions per millisecond of the setting, per command, and per key or member that is sorted for a command.
const STEPS_PER_MS: u64 = 100_000;
const COMMAND: u64 = 100;
pub(crate) const ELEMENT: u64 = 20;

/// If data is counted: the steps per command argument and per reply value, and the bytes that add one more step.
const VALUE: u64 = 20;
const BYTES_PER_STEP: u64 = 8;

/// Scripts and functions have an interpreter each.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Engine {
    Scripts,
    Functions,
}

thread_local! {
    static LEFT: Cell<u64> = const { Cell::new(u64::MAX) };
    /// Steps of the running script, for its clock.
    static SPENT: Cell<Option<u64>> = const { Cell::new(None) };
    static COUNTS_DATA: Cell<bool> = const { Cell::new(false) };
    /// The first command is the client's `EVAL` or `FCALL` itself, whose reply does not return to Lua.
    static HAS_BEGUN: Cell<bool> = const { Cell::new(false) };
    /// The next function that returns to Lua returns a command's reply.
    static AWAITS_REPLY: Cell<bool> = const { Cell::new(false) };
}

/// Consumes steps. Returns whether any budget remains.
pub(crate) fn spend(steps: u64) -> bool {
    SPENT.set(SPENT.get().map(|spent| spent.saturating_add(steps)));
    LEFT.set(LEFT.get().saturating_sub(steps));
    LEFT.get() > 0
}

/// Lua's `os.clock`: the running script's steps converted to microseconds. Each call adds one, so that a script that
/// waits for the clock ends even if instructions are not counted.
pub(crate) fn script_clock_us() -> u64 {
    const STEPS_PER_US: u64 = STEPS_PER_MS / 1_000;
    SPENT.set(SPENT.get().map(|spent| spent.saturating_add(STEPS_PER_US)));
    SPENT.get().unwrap_or(0) / STEPS_PER_US
}

/// Counts an argument, or a value in a reply, of `len` bytes. Returns whether anything is left.
pub(crate) fn spend_on_value(len: usize) -> bool {
    !COUNTS_DATA.get() || spend(VALUE + len as u64 / BYTES_PER_STEP)
}

/// Counts a command of a script.
pub(crate) fn spend_on_command<'a>(words: impl Iterator<Item = &'a [u8]>) {
    spend(COMMAND);
    if COUNTS_DATA.get() && HAS_BEGUN.replace(true) {
        words.map(<[u8]>::len).all(spend_on_value);
        AWAITS_REPLY.set(true);
    }
}

/// Runs a script with a budget of `limit_ms`, or no limit for 0. With `counts_data`, command arguments and replies
/// count by their size.
pub(crate) fn within(engine: Engine, limit_ms: u64, counts_data: bool, script: impl FnOnce()) {
    SPENT.set(Some(0));
    if limit_ms == 0 {
        script();
    } else {
        LEFT.set(limit_ms.saturating_mul(STEPS_PER_MS));
        COUNTS_DATA.set(counts_data);
        ffi::counted(engine, script);
    }
    SPENT.set(None);
    LEFT.set(u64::MAX);
    [&COUNTS_DATA, &HAS_BEGUN, &AWAITS_REPLY].into_iter().for_each(|flag| flag.set(false));
}

/// Called at startup, and after each command that may have replaced an interpreter. Does not change the data.
pub(crate) fn begin_anew(server: &Server) {
    ffi::forget_interpreters();
    crate::machine::scripts::forget_flags();
    prepare(server, Engine::Scripts);
    prepare(server, Engine::Functions);
}

/// Whether the steps can be counted.
pub(crate) fn prepare(server: &Server, engine: Engine) -> bool {
    const SHOW: &str = "local c = coroutine.create(function() end) redis.call('echo', tostring(c)) \
        select(2, coroutine.resume(c))()";
    ffi::meet(engine, || match engine {
        Engine::Scripts => !server.ask(&[b"eval", SHOW.as_bytes(), b"0"]).is_error(),
        Engine::Functions => {
            // A name that no client has used.
            let name = format!("hovercraft_{:x}", RandomState::new().hash_one(0));
            let library = format!(
                "#!lua name={name}\nredis.register_function('{name}', function() {SHOW} end)"
            );
            server.ask(&[b"function", b"load", library.as_bytes()]);
            let called = server.ask(&[b"fcall", name.as_bytes(), b"0"]);
            server.ask(&[b"function", b"delete", name.as_bytes()]);
            !called.is_error()
        }
    })
}
