//! Bindings to version 1 of the Redis module API. All functions used here exist since Redis 7.0.
//!
//! A [`Server`] or a [`Filter`] is created only here. It lives for one call from the server, on the main thread, and is
//! only lent out.

use core::ffi::{CStr, c_char, c_int, c_long, c_void};
use core::{mem, ptr, slice};
use std::cell::Cell;
use std::ffi::CString;
use std::sync::OnceLock;

use super::Type;
use crate::hooks::{self, Event};
use crate::preload;
use crate::resp::{self, Value, integer};

/// A context, string, key or reply of the server.
type Object = *mut c_void;
type Text = *const c_char;
type Lookup = unsafe extern "C" fn(Text, *mut Object) -> c_int;

/// Its number, and the version of what comes with it.
#[repr(C)]
struct ServerEvent(u64, u64);
const FLUSH: u64 = 2;
const SWAP: u64 = 11;

/// The data of both events: a version, the sync flag or the first database, and the (second) database.
#[repr(C)]
struct Databases(u64, i32, i32);

/// The keyspace event classes: all, including those of types in newer servers.
const CLASSES: c_int = !0;
const READ_UNTOUCHED: c_int = 1 | 1 << 16;
const RESP3: c_int = 1 << 22;

macro_rules! interface {
    ($($field:ident = $name:literal: ($($argument:tt)*) -> $result:ty;)+) => {
        struct Interface { $($field: unsafe extern "C" fn($($argument)*) -> $result,)+ }

        fn look_up(lookup: Lookup) -> Option<Interface> {
            Some(Interface { $($field: {
                let mut found = ptr::null_mut();
                // SAFETY: the server's own function, which leaves null or the function of that name, whose type stands beside it.
                unsafe {
                    lookup(concat!("RedisModule_", $name, "\0").as_ptr().cast(), &raw mut found);
                    mem::transmute::<Object, Option<unsafe extern "C" fn($($argument)*) -> $result>>(found)?
                }
            },)+ })
        }
    };
}

interface! {
    name = "SetModuleAttribs": (Object, Text, c_int, c_int) -> ();
    create_command = "CreateCommand": (Object, Text, unsafe extern "C" fn(Object, *const Object, c_int) -> c_int, Text, c_int, c_int, c_int) -> c_int;
    add_filter = "RegisterCommandFilter": (Object, unsafe extern "C" fn(Object), c_int) -> Object;
    hear_keys = "SubscribeToKeyspaceEvents": (Object, c_int, unsafe extern "C" fn(Object, c_int, Text, Object) -> c_int) -> c_int;
    hear_server = "SubscribeToServerEvent": (Object, ServerEvent, unsafe extern "C" fn(Object, ServerEvent, u64, *const Databases)) -> c_int;
    filter_len = "CommandFilterArgsCount": (Object) -> c_int;
    filter_word = "CommandFilterArgGet": (Object, c_int) -> Object;
    filter_replace = "CommandFilterArgReplace": (Object, c_int, Object) -> c_int;
    string = "CreateString": (Object, *const u8, usize) -> Object;
    string_bytes = "StringPtrLen": (Object, *mut usize) -> *const u8;
    free_string = "FreeString": (Object, Object) -> ();
    call = "Call": (Object, Text, Text, ...) -> Object;
    reply_bytes = "CallReplyProto": (Object, *mut usize) -> *const u8;
    free_reply = "FreeCallReply": (Object) -> ();
    select = "SelectDb": (Object, c_int) -> c_int;
    selected = "GetSelectedDb": (Object) -> c_int;
    flags = "GetContextFlags": (Object) -> c_int;
    open = "OpenKey": (Object, Object, c_int) -> Object;
    key_type = "KeyType": (Object) -> c_int;
    length = "ValueLength": (Object) -> usize;
    expiry = "GetAbsExpire": (Object) -> i64;
    close = "CloseKey": (Object) -> ();
    say_string = "ReplyWithStringBuffer": (Object, *const u8, usize) -> c_int;
    say_error = "ReplyWithError": (Object, Text) -> c_int;
    say_integer = "ReplyWithLongLong": (Object, i64) -> c_int;
    say_double = "ReplyWithDouble": (Object, f64) -> c_int;
    say_null = "ReplyWithNull": (Object) -> c_int;
    say_array = "ReplyWithArray": (Object, c_long) -> c_int;
    say_set = "ReplyWithSet": (Object, c_long) -> c_int;
    say_map = "ReplyWithMap": (Object, c_long) -> c_int;
}

thread_local! {
    /// The context of the module's innermost running command, or null.
    static CONTEXT: Cell<Object> = const { Cell::new(ptr::null_mut()) };
}

static INTERFACE: OnceLock<Interface> = OnceLock::new();

#[expect(clippy::expect_used, reason = "nothing is called before it is registered")]
fn api() -> &'static Interface {
    INTERFACE.get().expect("the module is loaded")
}

fn text(bytes: impl Into<Vec<u8>>) -> CString {
    CString::new(bytes).unwrap_or_default()
}

/// A string of the server, to be freed or handed over.
fn string(bytes: &[u8]) -> Object {
    // SAFETY: it copies the slice; a string needs no context.
    unsafe { (api().string)(ptr::null_mut(), bytes.as_ptr(), bytes.len()) }
}

/// # Safety
///
/// `string` is one of the server that lives, unchanged, for `'a`.
unsafe fn bytes<'a>(string: Object) -> &'a [u8] {
    let mut len = 0;
    // SAFETY: by the contract; it gives where the string's bytes are, and how many.
    unsafe { slice::from_raw_parts((api().string_bytes)(string, &raw mut len), len) }
}

/// The context of a command or an event.
pub(crate) struct Server(Object);

impl Server {
    /// Executes a command, and appends its reply. One that would block answers as in a transaction.
    pub(crate) fn call(&self, words: &[&[u8]], resp3: bool, out: &mut Vec<u8>) {
        let (first, rest) = (words[0], &words[1..]);
        let mut name = [0_u8; 64];
        name.iter_mut().take(63).zip(first).for_each(|(to, from)| *to = *from);
        // The server stores a word in its shortest form only if it has made the string itself: `b`, not `v`.
        let formats = [c"3E", c"3Eb", c"3Ebb", c"3Ebbb", c"3Ebbbb", c"3Ebbbbv"];
        let format = &formats[rest.len().min(5)][usize::from(!resp3)..];
        let [a, b, c, d] = [0, 1, 2, 3].map(|place| rest.get(place).copied().unwrap_or_default());
        let more: Vec<Object> = rest.iter().skip(4).map(|word| string(word)).collect();
        // SAFETY: name and format end with a zero; the format names a front of the arguments, a pointer and a length each. The reply is read
        // before it is freed, and each string is freed once.
        unsafe {
            let reply = (api().call)(
                self.0,
                name.as_ptr().cast(),
                format.as_ptr(),
                a.as_ptr(),
                a.len(),
                b.as_ptr(),
                b.len(),
                c.as_ptr(),
                c.len(),
                d.as_ptr(),
                d.len(),
                more.as_ptr(),
                more.len(),
            );
            more.into_iter().for_each(|word| (api().free_string)(ptr::null_mut(), word));
            if reply.is_null() {
                return resp::put_error(out, "ERR the server did not take the command");
            }
            let mut len = 0;
            out.extend_from_slice(slice::from_raw_parts(
                (api().reply_bytes)(reply, &raw mut len),
                len,
            ));
            (api().free_reply)(reply);
        }
    }

    /// The context, for other bindings to the module API.
    pub(crate) fn context(&self) -> *mut c_void {
        self.0
    }

    pub(crate) fn select(&self, db: u8) {
        // SAFETY: a context that lives; the server checks the number.
        unsafe { (api().select)(self.0, db.into()) };
    }

    pub(crate) fn db(&self) -> u8 {
        // SAFETY: a context that lives.
        u8::try_from(unsafe { (api().selected)(self.0) }).unwrap_or(0)
    }

    pub(crate) fn speaks_resp3(&self) -> bool {
        // SAFETY: a context that lives.
        unsafe { (api().flags)(self.0) & RESP3 != 0 }
    }

    /// A key's type and its last valid millisecond. Looking up an expired key deletes it.
    pub(crate) fn look(&self, name: &[u8]) -> (Type, Option<u64>) {
        let name = string(name);
        // SAFETY: the key is used while it is open, and only if it is there; its name is freed once, after it.
        let (kind, expiry) = unsafe {
            let key = (api().open)(self.0, name, READ_UNTOUCHED);
            let found =
                if key.is_null() { (0, -1) } else { ((api().key_type)(key), (api().expiry)(key)) };
            (api().close)(key);
            (api().free_string)(ptr::null_mut(), name);
            found
        };
        let kind = match kind {
            0 => Type::Missing,
            1 => Type::String,
            2 => Type::List,
            3 => Type::Hash,
            4 => Type::Set,
            5 => Type::SortedSet,
            7 => Type::Stream,
            8 => Type::Array,
            _ => Type::Other,
        };
        (kind, expiry.try_into().ok())
    }

    /// A key's type number, its length in bytes or elements, and whether it expires. Like [`Self::look`], it deletes an
    /// expired key.
    pub(crate) fn inspect(&self, name: &[u8]) -> Option<(u64, u64, bool)> {
        let name = string(name);
        // SAFETY: as in `look`.
        unsafe {
            let key = (api().open)(self.0, name, READ_UNTOUCHED);
            let found = (!key.is_null()).then(|| {
                let kind = (api().key_type)(key).unsigned_abs().into();
                (kind, (api().length)(key) as u64, (api().expiry)(key) >= 0)
            });
            (api().close)(key);
            (api().free_string)(ptr::null_mut(), name);
            found
        }
    }

    pub(crate) fn reply_string(&self, bytes: &[u8]) {
        // SAFETY: a context that lives; it copies the slice.
        unsafe { (api().say_string)(self.0, bytes.as_ptr(), bytes.len()) };
    }

    pub(crate) fn reply(&self, value: &Value) {
        let len = c_long::try_from(value.elements().len()).unwrap_or(0);
        // SAFETY: a context that lives, numbers, and a text that is copied.
        unsafe {
            match value {
                Value::Null => (api().say_null)(self.0),
                Value::Line(b'-', line) => (api().say_error)(self.0, text(&line[..]).as_ptr()),
                Value::Line(b':', line) => (api().say_integer)(self.0, integer(line).unwrap_or(0)),
                Value::Line(b',', line) => (api().say_double)(
                    self.0,
                    String::from_utf8_lossy(line).parse().unwrap_or(f64::NAN),
                ),
                Value::Line(_, bytes) | Value::String(bytes) => return self.reply_string(bytes),
                Value::Many(b'%', _) => (api().say_map)(self.0, len / 2),
                Value::Many(b'~', _) => (api().say_set)(self.0, len),
                Value::Many(..) => (api().say_array)(self.0, len),
            };
        }
        value.elements().iter().for_each(|value| self.reply(value));
    }
}

/// A command that the server is about to look up.
pub(crate) struct Filter(Object);

impl Filter {
    /// Lends out the context of the module's command within which this command runs, if there is one.
    pub(crate) fn with_server<T>(&self, work: impl FnOnce(&Server) -> T) -> Option<T> {
        let context = CONTEXT.get();
        (!context.is_null()).then(|| work(&Server(context)))
    }

    pub(crate) fn len(&self) -> usize {
        // SAFETY: a filter's context that lives.
        usize::try_from(unsafe { (api().filter_len)(self.0) }).unwrap_or(0)
    }

    /// The argument at `place`. Empty after the last one.
    pub(crate) fn word(&self, place: usize) -> &[u8] {
        // SAFETY: the server checks the place; a word lives until it is replaced, which takes `&mut self`.
        unsafe {
            let word = (api().filter_word)(self.0, place.try_into().unwrap_or(-1));
            if word.is_null() { &[] } else { bytes(word) }
        }
    }

    pub(crate) fn words(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.len()).map(|place| self.word(place))
    }

    pub(crate) fn replace(&mut self, place: usize, word: &str) {
        // SAFETY: the server checks the place, and takes the string over.
        unsafe {
            (api().filter_replace)(self.0, place.try_into().unwrap_or(-1), string(word.as_bytes()))
        };
    }
}

unsafe extern "C" fn on_command(context: Object, words: *const Object, count: c_int) -> c_int {
    // SAFETY: the server passes so many strings, which live until the command returns.
    let words: Vec<&[u8]> = unsafe {
        slice::from_raw_parts(words, count.try_into().unwrap_or(0))
            .iter()
            .map(|&word| bytes(word))
            .collect()
    };
    let outer = CONTEXT.replace(context);
    hooks::command(&Server(context), &words);
    CONTEXT.set(outer);
    0
}

unsafe extern "C" fn on_filter(context: Object) {
    hooks::filter(&mut Filter(context));
}

unsafe extern "C" fn on_key(context: Object, class: c_int, event: Text, key: Object) -> c_int {
    // SAFETY: the server passes a text and a string, which live until this returns.
    let (event, key) = unsafe { (CStr::from_ptr(event).to_bytes(), bytes(key)) };
    hooks::key_changed(&Server(context), class, event, key);
    0
}

unsafe extern "C" fn on_databases(
    _: Object,
    event: ServerEvent,
    step: u64,
    data: *const Databases,
) {
    // SAFETY: both events that are subscribed to come with this.
    let Databases(_, first, second) = unsafe { data.read() };
    match (event.0, step, u8::try_from(first), u8::try_from(second)) {
        (FLUSH, 0, _, db) => hooks::tell(Event::Flush(db.ok())),
        (SWAP, _, Ok(first), Ok(second)) if first != second => {
            hooks::tell(Event::Swap(first, second))
        }
        _ => {}
    }
}

/// Registers the module, whose one argument is the node's process id; 0 when it is done.
///
/// # Safety
///
/// For the server to call, as it loads a module.
#[cfg_attr(preloaded, unsafe(export_name = "RedisModule_OnLoad"))]
pub unsafe extern "C" fn on_load(context: Object, words: *const Object, count: c_int) -> c_int {
    // SAFETY: a context begins with the function that finds all others.
    let Some(found) = look_up(unsafe { context.cast::<Lookup>().read() }) else { return 1 };
    let api = INTERFACE.get_or_init(|| found);
    // SAFETY: the context of the loading and its argument; texts are copied, and callbacks are of the types that the server calls.
    unsafe {
        if count != 1 || !preload::end_with(integer(bytes(*words))) {
            return 1;
        }
        (api.name)(context, c"hovercraft".as_ptr(), 1, 1);
        let mut failed = c_int::from((api.add_filter)(context, on_filter, 0).is_null());
        for (name, flags) in hooks::OWN {
            failed |= (api.create_command)(
                context,
                text(name).as_ptr(),
                on_command,
                text(flags).as_ptr(),
                0,
                0,
                0,
            );
        }
        for event in [FLUSH, SWAP] {
            failed |= (api.hear_server)(context, ServerEvent(event, 1), on_databases);
        }
        failed | (api.hear_keys)(context, CLASSES, on_key)
    }
}
