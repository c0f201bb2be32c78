//! Bindings to the ACL functions of the Redis module API.
//!
//! A user's handle lives only within one function here, during which no user can be deleted.

use core::ffi::{c_char, c_int, c_void};
use core::{mem, ptr, slice};
use std::ffi::CString;
use std::sync::OnceLock;

use crate::resp;
use crate::server::Server;

/// A context, string, user or reply of the server.
type Object = *mut c_void;
type Text = *const c_char;
type Lookup = unsafe extern "C" fn(Text, *mut Object) -> c_int;

const PATTERN: c_int = 1;
const SUBSCRIBE: c_int = 1 << 2;

macro_rules! functions {
    ($($field:ident = $name:literal: ($($argument:tt)*) -> $result:ty;)+) => {
        struct Api { $($field: unsafe extern "C" fn($($argument)*) -> $result,)+ }

        fn look_up(lookup: Lookup) -> Option<Api> {
            Some(Api { $($field: {
                let mut found = ptr::null_mut();
                // SAFETY: the server's lookup leaves null, or stores the function of that name, which has this type.
                unsafe {
                    lookup(concat!("RedisModule_", $name, "\0").as_ptr().cast(), &raw mut found);
                    mem::transmute::<Object, Option<unsafe extern "C" fn($($argument)*) -> $result>>(found)?
                }
            },)+ })
        }
    };
}

functions! {
    string = "CreateString": (Object, *const u8, usize) -> Object;
    free_string = "FreeString": (Object, Object) -> ();
    user = "GetModuleUserFromUserName": (Object) -> Object;
    free_user = "FreeModuleUser": (Object) -> c_int;
    check_command = "ACLCheckCommandPermissions": (Object, *const Object, c_int) -> c_int;
    check_channel = "ACLCheckChannelPermissions": (Object, Object, c_int) -> c_int;
    set_user = "SetContextUser": (Object, Object) -> ();
    call = "Call": (Object, Text, Text, ...) -> Object;
    reply_bytes = "CallReplyProto": (Object, *mut usize) -> *const u8;
    free_reply = "FreeCallReply": (Object) -> ();
}

static API: OnceLock<Option<Api>> = OnceLock::new();

/// Looks up the functions. Returns whether the server has all of them.
pub(super) fn load(server: &Server) -> bool {
    // SAFETY: a context begins with the lookup function.
    API.get_or_init(|| look_up(unsafe { server.context().cast::<Lookup>().read() })).is_some()
}

/// Lends a user's handle and copies of `words` to `work`. `None` if there is no such user.
fn with_user<'a, T>(
    user: &[u8],
    words: impl Iterator<Item = &'a [u8]>,
    work: impl FnOnce(&Api, Object, &[Object]) -> T,
) -> Option<T> {
    let api = API.get()?.as_ref()?;
    // SAFETY: the server copies each slice. Each string and the handle are freed once, after their last use. Freeing
    // the handle leaves the user itself in place.
    unsafe {
        let string = |word: &[u8]| (api.string)(ptr::null_mut(), word.as_ptr(), word.len());
        let name = string(user);
        let handle = (api.user)(name);
        (api.free_string)(ptr::null_mut(), name);
        if handle.is_null() {
            return None;
        }
        let strings: Vec<Object> = words.map(string).collect();
        let result = work(api, handle, &strings);
        strings.into_iter().for_each(|word| (api.free_string)(ptr::null_mut(), word));
        (api.free_user)(handle);
        Some(result)
    }
}

/// Whether the user may run a command. `None` if there is no such user. The command must have a valid arity.
pub(super) fn may_run<'a>(user: &[u8], words: impl Iterator<Item = &'a [u8]>) -> Option<bool> {
    with_user(user, words, |api, user, words| {
        let Ok(count @ 1..) = c_int::try_from(words.len()) else { return false };
        // SAFETY: a live user, and `count` live strings.
        unsafe { (api.check_command)(user, words.as_ptr(), count) == 0 }
    })
}

pub(super) fn may_subscribe(user: &[u8], channel: &[u8], is_pattern: bool) -> Option<bool> {
    let flags = if is_pattern { SUBSCRIBE | PATTERN } else { SUBSCRIBE };
    with_user(user, [channel].into_iter(), |api, user, words| {
        // SAFETY: a live user and a live string.
        unsafe { (api.check_channel)(user, words[0], flags) == 0 }
    })
}

/// Like [`Server::call`] for a script, which the server runs as this user. Scripts cannot delete users.
pub(super) fn call_script(
    server: &Server,
    user: &[u8],
    words: &[&[u8]],
    resp3: bool,
    out: &mut Vec<u8>,
) {
    let (name, at) = (CString::new(words[0]).unwrap_or_default(), out.len());
    let format = if resp3 { c"3CEv" } else { c"CEv" };
    with_user(user, words[1..].iter().copied(), |api, user, rest| {
        // SAFETY: the format names an array of strings and its length. The context drops the user before the handle is
        // freed. The reply is copied before it is freed.
        unsafe {
            let context = server.context();
            (api.set_user)(context, user);
            let reply =
                (api.call)(context, name.as_ptr(), format.as_ptr(), rest.as_ptr(), rest.len());
            (api.set_user)(context, ptr::null_mut());
            if !reply.is_null() {
                let mut len = 0;
                let bytes = (api.reply_bytes)(reply, &raw mut len);
                out.extend_from_slice(slice::from_raw_parts(bytes, len));
                (api.free_reply)(reply);
            }
        }
    });
    if out.len() == at {
        resp::put_error(out, "ERR the server did not take the command");
    }
}
