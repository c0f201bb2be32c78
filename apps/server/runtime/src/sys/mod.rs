//! The host: its files, and the memory of the server.

use alloc::vec::Vec;
use core::fmt::{self, Write};

#[expect(unsafe_code, reason = "system calls")]
pub(crate) mod ffi;

use ffi::Argument::{Input, Number, Output};
use ffi::{FileCall, Raw, file_call};
pub(crate) use ffi::{read_user, write_user};

use crate::abi::{ENAMETOOLONG, O_CREAT, O_RDWR, PAGE, Result, ensure};
use crate::protocol::word;

/// Ends the runtime because of a failure of this machine (D4). The node reads the first line as the cause.
pub(crate) fn fatal(cause: fmt::Arguments<'_>) -> ! {
    struct Errors;
    impl Write for Errors {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            write_all(2, text.as_bytes()).map(drop).map_err(|_| fmt::Error)
        }
    }
    let _ = writeln!(Errors, "{cause}");
    ffi::exit(70)
}

/// Unwraps the result of a call that fails only if this machine has a problem.
pub(crate) fn must<T>(action: &str, result: core::result::Result<T, u16>) -> T {
    result.unwrap_or_else(|error| {
        let reason = match error {
            1 | 13 => {
                "permission denied. A noexec mount or a security policy may forbid it. Under systemd, install the \
                 drop-in /usr/share/hovercraft/server.conf"
            }
            12 => "out of memory, or at the limit vm.max_map_count",
            11 => "too many processes",
            23 | 24 => "too many open files",
            28 | 122 => "the disk is full",
            _ => "failed",
        };
        fatal(format_args!("cannot {action}: {reason} (errno {error})"))
    })
}

/// The result of a call on a host file. A lack of resources must not look like a missing file to the server (D4).
pub(crate) fn if_readable<T>(result: core::result::Result<T, u16>) -> Option<T> {
    match result {
        Err(5 | 12 | 23 | 24) => Some(must("read a host file", result)),
        _ => result.ok(),
    }
}

pub(crate) fn terminated(path: &[u8]) -> Vec<u8> {
    [path, &[0]].concat()
}

pub(crate) fn write_all(fd: u64, mut bytes: &[u8]) -> Raw {
    while !bytes.is_empty() {
        bytes = &bytes[file_call(FileCall::Write, [Number(fd), Input(bytes)])? as usize..];
    }
    Ok(0)
}

/// An open host file. Its number is valid only in this process, so it must not be stored in the heap.
#[derive(Debug)]
pub(crate) struct File(pub(crate) u64);

impl File {
    pub(crate) fn open(path: impl AsRef<[u8]>, flags: u64) -> core::result::Result<Self, u16> {
        file_call(FileCall::Open, [Input(&terminated(path.as_ref())), Number(flags), Number(0o600)])
            .map(Self)
    }

    pub(crate) fn create(path: impl AsRef<[u8]>) -> core::result::Result<Self, u16> {
        Self::open(path, O_RDWR | O_CREAT)
    }
}

impl Drop for File {
    fn drop(&mut self) {
        close(self.0);
    }
}

pub(crate) fn close(fd: u64) {
    let _ = file_call(FileCall::Close, [Number(fd)]);
}

/// Fills the buffer unless the file ends first. Returns the number of bytes read.
pub(crate) fn read_at(fd: u64, offset: u64, bytes: &mut [u8]) -> Raw {
    let mut done = 0;
    while done < bytes.len() {
        match file_call(
            FileCall::ReadAt,
            [Number(fd), Output(&mut bytes[done..]), Number(offset + done as u64)],
        )? {
            0 => break,
            len => done += len as usize,
        }
    }
    Ok(done as u64)
}

pub(crate) fn write_at(fd: u64, mut offset: u64, mut bytes: &[u8]) {
    while !bytes.is_empty() {
        let len = file_call(FileCall::WriteAt, [Number(fd), Input(bytes), Number(offset)]);
        let len = must("write a file", len);
        (bytes, offset) = (&bytes[len as usize..], offset + len);
    }
}

pub(crate) fn truncate(fd: u64, len: u64) {
    must("resize a file", file_call(FileCall::Truncate, [Number(fd), Number(len)]));
}

/// The mode, the size and the modification time in nanoseconds. It does not follow a symbolic link.
pub(crate) fn status(path: &[u8]) -> Option<(u32, u64, u64)> {
    let mut stat = [0; 144];
    if_readable(file_call(FileCall::Status, [Input(&terminated(path)), Output(&mut stat)]))?;
    let [mode, size, seconds, nanoseconds] = [24, 48, 88, 96].map(|at| word(&stat[at..]));
    Some((mode as u32, size, seconds * 1_000_000_000 + nanoseconds))
}

/// The sorted names in a host directory.
pub(crate) fn list(path: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (directory, mut names, mut buffer) =
        (if_readable(File::open(path, 0))?, Vec::new(), [0; 8192]);
    loop {
        let len =
            if_readable(file_call(FileCall::List, [Number(directory.0), Output(&mut buffer)]))?;
        let mut rest = &buffer[..len as usize];
        if rest.is_empty() {
            names.sort();
            return Some(names);
        }
        while !rest.is_empty() {
            let name = until_nul(&rest[19..]);
            if name != b"." && name != b".." {
                names.push(name.to_vec());
            }
            rest = &rest[word(&rest[16..18]) as usize..];
        }
    }
}

pub(crate) fn until_nul(bytes: &[u8]) -> &[u8] {
    bytes.split(|&byte| byte == 0).next().unwrap_or_default()
}

pub(crate) fn read_words<const N: usize>(address: u64) -> Result<[u64; N]> {
    let mut bytes = [[0; 8]; N];
    read_user(address, bytes.as_flattened_mut()).map(|()| bytes.map(u64::from_le_bytes))
}

/// Writes nothing to a null pointer. Returns 0, the usual result of a call.
pub(crate) fn write_words<const N: usize>(address: u64, words: [u64; N]) -> Result {
    if address != 0 {
        write_user(address, words.map(u64::to_le_bytes).as_flattened())?;
    }
    Ok(0)
}

pub(crate) fn read_u32(address: u64) -> Result<u32> {
    let mut bytes = [0; 4];
    read_user(address, &mut bytes).map(|()| u32::from_le_bytes(bytes))
}

/// Like [`write_words`].
pub(crate) fn write_u32(address: u64, value: u32) -> Result {
    if address != 0 {
        write_user(address, &value.to_le_bytes())?;
    }
    Ok(0)
}

/// Reads a string of at most `limit` bytes.
pub(crate) fn read_string(mut address: u64, limit: usize) -> Result<Vec<u8>> {
    let (mut text, mut buffer) = (Vec::new(), [0; 128]);
    loop {
        let part = &mut buffer[..(PAGE - address % PAGE).min(128) as usize];
        read_user(address, part)?;
        text.extend_from_slice(until_nul(part));
        ensure(text.len() <= limit, ENAMETOOLONG)?;
        if part.contains(&0) {
            return Ok(text);
        }
        address += part.len() as u64;
    }
}

/// Reads a path.
pub(crate) fn read_path(address: u64) -> Result<Vec<u8>> {
    read_string(address, 4095)
}
