//! Bindings to the Lua 5.1 API and to the server's monotonic clock. Both are found among the server's exported symbols.
//!
//! An interpreter's address is cached until a command may have replaced it. [`forget_interpreters`] is called after
//! each such command.

use core::ffi::{CStr, c_char, c_int, c_void};
use core::sync::atomic::{AtomicPtr, Ordering};
use core::{mem, ptr};
use std::cell::Cell;
use std::sync::{LazyLock, OnceLock};

use super::{AWAITS_REPLY, COUNTS_DATA, Engine, spend_on_value};

/// A `lua_State`.
type State = *mut c_void;
/// The second argument is a `lua_Debug`, which begins with the event.
type Hook = unsafe extern "C" fn(State, *const c_int);
type SetHook = unsafe extern "C" fn(State, Option<Hook>, c_int, c_int) -> c_int;
type GetCount = unsafe extern "C" fn(State) -> c_int;
type AtIndex<T> = unsafe extern "C" fn(State, c_int) -> T;
type PushNil = unsafe extern "C" fn(State);
type Allocate = unsafe extern "C" fn(*mut c_void, *mut c_void, usize, usize) -> *mut c_void;
type GetAllocator = unsafe extern "C" fn(State, *mut *mut c_void) -> Allocate;
type SetAllocator = unsafe extern "C" fn(State, Allocate, *mut c_void);
type SetTop = unsafe extern "C" fn(State, c_int);
type PushFunction = unsafe extern "C" fn(State, unsafe extern "C" fn(State) -> c_int, c_int);
type Raise = unsafe extern "C" fn(State, *const c_char, ...) -> c_int;
type Clock = extern "C" fn() -> u64;

unsafe extern "C" {
    fn dlsym(library: isize, name: *const c_char) -> *mut c_void;
}

/// Events for a hook, and their masks.
const RETURN: c_int = 1;
const COUNT: c_int = 3;
const BY_RETURN: c_int = 1 << RETURN;
const BY_COUNT: c_int = 1 << COUNT;

/// Types of values.
const STRING: c_int = 4;
const TABLE: c_int = 5;

/// Tables within a reply are counted down to this depth. Each takes two of the 20 free slots that Lua gives a hook.
const DEPTH_MAX: u8 = 8;

/// Instructions between two calls of the hook.
const STRIDE: u16 = 1_000;

const STOPPED: &CStr = c"Script stopped: it has used up the steps that busy-reply-threshold allows. What it has written stays";

struct Lua {
    set_hook: SetHook,
    hook_count: GetCount,
    allocator: GetAllocator,
    set_allocator: SetAllocator,
    set_top: SetTop,
    push_function: PushFunction,
    raise: Raise,
    top: GetCount,
    type_of: AtIndex<c_int>,
    len_of: AtIndex<usize>,
    next: AtIndex<c_int>,
    push_nil: PushNil,
}

fn symbol(name: &CStr) -> Option<*mut c_void> {
    // SAFETY: a text, looked up in the program and its libraries.
    Some(unsafe { dlsym(0, name.as_ptr()) }).filter(|found| !found.is_null())
}

static LUA: LazyLock<Option<Lua>> = LazyLock::new(|| {
    // SAFETY: these are the types of the functions of those names.
    unsafe {
        Some(Lua {
            set_hook: mem::transmute::<*mut c_void, SetHook>(symbol(c"lua_sethook")?),
            hook_count: mem::transmute::<*mut c_void, GetCount>(symbol(c"lua_gethookcount")?),
            allocator: mem::transmute::<*mut c_void, GetAllocator>(symbol(c"lua_getallocf")?),
            set_allocator: mem::transmute::<*mut c_void, SetAllocator>(symbol(c"lua_setallocf")?),
            set_top: mem::transmute::<*mut c_void, SetTop>(symbol(c"lua_settop")?),
            push_function: mem::transmute::<*mut c_void, PushFunction>(symbol(
                c"lua_pushcclosure",
            )?),
            raise: mem::transmute::<*mut c_void, Raise>(symbol(c"luaL_error")?),
            top: mem::transmute::<*mut c_void, GetCount>(symbol(c"lua_gettop")?),
            type_of: mem::transmute::<*mut c_void, AtIndex<c_int>>(symbol(c"lua_type")?),
            len_of: mem::transmute::<*mut c_void, AtIndex<usize>>(symbol(c"lua_objlen")?),
            next: mem::transmute::<*mut c_void, AtIndex<c_int>>(symbol(c"lua_next")?),
            push_nil: mem::transmute::<*mut c_void, PushNil>(symbol(c"lua_pushnil")?),
        })
    }
});

thread_local! {
    static KNOWN: Cell<[Option<State>; 2]> = const { Cell::new([None; 2]) };
    static MEETS: Cell<bool> = const { Cell::new(false) };
    static CALLER: Cell<Option<State>> = const { Cell::new(None) };
    /// The interpreter that is counted, with its own allocator.
    static COUNTED: Cell<Option<(&'static Lua, State, Allocate)>> = const { Cell::new(None) };
    static COUNTED_US: Cell<Option<u64>> = const { Cell::new(None) };
}

pub(super) fn forget_interpreters() {
    KNOWN.take();
}

/// Returns whether the interpreter is known, and first calls `show` if it is not. `show` runs the helper script and
/// returns whether it completed.
pub(super) fn meet(engine: Engine, show: impl FnOnce() -> bool) -> bool {
    let mut known = KNOWN.get();
    if known[engine as usize].is_none() {
        MEETS.set(true);
        let is_shown = show();
        MEETS.set(false);
        known[engine as usize] = CALLER.take().filter(|_| is_shown);
        KNOWN.set(known);
    }
    known[engine as usize].is_some()
}

/// Receives the argument of an `ECHO`. Only the helper script's argument is used.
pub(crate) fn take_coroutine(shown: &[u8]) {
    if MEETS.take()
        && let Some(lua) = &*LUA
        && let Some(Ok(digits)) = shown.strip_prefix(b"thread: 0x").map(str::from_utf8)
        && let Ok(address) = usize::from_str_radix(digits, 16)
    {
        let coroutine = ptr::with_exposed_provenance_mut(address);
        // SAFETY: our script holds this coroutine, which has not begun; its function is replaced.
        unsafe {
            (lua.set_top)(coroutine, 0);
            (lua.push_function)(coroutine, note_caller, 0);
        }
    }
}

/// Returns itself: the coroutine calls it, and then the interpreter's main thread.
unsafe extern "C" fn note_caller(state: State) -> c_int {
    let Some(lua) = &*LUA else { return 0 };
    CALLER.set(Some(state));
    // SAFETY: Lua calls this with room on its stack.
    unsafe { (lua.push_function)(state, note_caller, 0) };
    1
}

/// Counts from zero while `script` runs. Coroutines inherit it.
pub(super) fn counted(engine: Engine, script: impl FnOnce()) {
    let (Some(lua), Some(state)) = (&*LUA, KNOWN.get()[engine as usize]) else { return script() };
    let mut context = ptr::null_mut();
    // SAFETY: an interpreter that lives, by the header, for no script replaces it; its memory goes on coming from its own allocator.
    unsafe {
        let own = (lua.allocator)(state, &raw mut context);
        COUNTED.set(Some((lua, state, own)));
        (lua.set_allocator)(state, allocate, context);
        (lua.set_hook)(state, Some(on_event), events(), STRIDE.into());
        script();
        (lua.set_hook)(state, None, 0, 0);
        (lua.set_allocator)(state, own, context);
    }
}

/// Valkey installs its own hook with a longer stride, and then allocates the script's arguments. This allocator
/// restores our hook before the first instruction.
unsafe extern "C" fn allocate(
    context: *mut c_void,
    block: *mut c_void,
    had: usize,
    wants: usize,
) -> *mut c_void {
    let Some((lua, state, own)) = COUNTED.get() else { return ptr::null_mut() };
    // SAFETY: only called within `counted`; a hook may be set at any time.
    unsafe {
        if (lua.hook_count)(state) > STRIDE.into() {
            (lua.set_hook)(state, Some(on_event), events(), STRIDE.into());
        }
        own(context, block, had, wants)
    }
}

fn events() -> c_int {
    if COUNTS_DATA.get() { BY_COUNT | BY_RETURN } else { BY_COUNT }
}

unsafe extern "C" fn on_event(state: State, event: *const c_int) {
    // SAFETY: Lua passes its record of the event.
    let event = unsafe { event.read() };
    if event == RETURN
        && AWAITS_REPLY.take()
        && let Some(lua) = &*LUA
    {
        // SAFETY: in this hook the function's results are on top of the stack, with room above them.
        unsafe {
            if (lua.top)(state) > 0 && !spend_on_top(lua, state, DEPTH_MAX) {
                // The next instruction stops the script.
                (lua.set_hook)(state, Some(on_event), BY_COUNT, 1);
            }
        }
    } else if event == COUNT
        && !super::spend(STRIDE.into())
        && let Some(lua) = &*LUA
    {
        // SAFETY: a hook may raise an error; the jump leaves this frame alone, which has nothing to drop. The text has no `%`.
        unsafe {
            // At every instruction from now on: no `pcall` lets the script go on.
            (lua.set_hook)(state, Some(on_event), BY_COUNT, 1);
            (lua.raise)(state, STOPPED.as_ptr());
        }
    }
}

/// Counts the value on top of the stack, and leaves the stack as it was. Returns whether any steps are left. The sum does not depend on
/// the order within a table (M1).
///
/// # Safety
///
/// The stack has a value, and two free slots for each level of `depth`.
unsafe fn spend_on_top(lua: &Lua, state: State, depth: u8) -> bool {
    // SAFETY: by the contract; none of these calls allocates or raises an error.
    unsafe {
        let kind = (lua.type_of)(state, -1);
        let mut is_left = spend_on_value(if kind == STRING { (lua.len_of)(state, -1) } else { 0 });
        if kind != TABLE || depth == 0 {
            return is_left;
        }
        let table = (lua.top)(state);
        (lua.push_nil)(state);
        while is_left && (lua.next)(state, table) != 0 {
            // In RESP3 the members of a set and the fields of a map are keys.
            let is_named = (lua.type_of)(state, -2) == STRING;
            is_left = (!is_named || spend_on_value((lua.len_of)(state, -2)))
                && spend_on_top(lua, state, depth - 1);
            (lua.set_top)(state, table + 1);
        }
        (lua.set_top)(state, table);
        is_left
    }
}

static OWN_CLOCK: OnceLock<Clock> = OnceLock::new();

extern "C" fn clock() -> u64 {
    COUNTED_US.set(COUNTED_US.get().map(|now| now + 1_000));
    COUNTED_US.get().or_else(|| OWN_CLOCK.get().map(|own| own())).unwrap_or(0)
}

/// Runs `load` while each read of the monotonic clock advances it by one millisecond. The server allows a library half
/// a second to load, and checks every 100,000 instructions. A stalled node therefore loads the same libraries as the
/// others.
pub(crate) fn on_counted_clock(load: impl FnOnce()) {
    let Some(variable) = symbol(c"getMonotonicUs") else { return load() };
    // SAFETY: a variable of the server that it writes once, at its start.
    let variable = unsafe { AtomicPtr::<c_void>::from_ptr(variable.cast()) };
    let own = variable.load(Ordering::Relaxed);
    // SAFETY: it points to a function of this type.
    let now = OWN_CLOCK.get_or_init(|| unsafe { mem::transmute::<*mut c_void, Clock>(own) })();
    COUNTED_US.set(Some(now));
    variable.store(clock as *mut c_void, Ordering::Release);
    load();
    variable.store(own, Ordering::Release);
    COUNTED_US.set(None);
}
