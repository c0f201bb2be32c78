//! The parent of all the server's processes. It ends them if one of them fails, or if the node is gone.

#[expect(unsafe_code, reason = "system calls")]
pub(super) mod ffi;
