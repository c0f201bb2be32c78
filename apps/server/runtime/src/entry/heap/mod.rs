//! The heap that all processes share. Its address is fixed, so a checkpoint can restore it as plain bytes.

#[expect(unsafe_code, reason = "an allocator")]
pub(super) mod ffi;
