//! Each call by which a server can grow fails at its limit, and succeeds again after the server has shrunk.

use server_host::{Limits, Platform};

use super::script::Sequence;
use super::{Interpreter, Kernel};

/// Runs calls under limits of 84 MiB of memory and 64 MiB of disk space, and checks the result after each arrow.
#[track_caller]
fn expect(transcript: &str) {
    let Some(interpreter) = Interpreter::build() else { return };
    let mut platform = Platform::default();
    platform.limits = Limits::new(Some(84 << 20), Some(64 << 20));
    let expected: Vec<&str> = transcript.trim().lines().map(str::trim).collect();
    let calls = expected.iter().map(|line| line.split(" -> ").next().unwrap().to_owned());
    let found = interpreter.run(Kernel::Runtime(platform), &[Sequence(calls.collect())]).remove(0);
    assert_eq!(found[1..found.len() - 1], expected);
}

/// The interpreter's two processes have 50 MiB, which leaves 34. The flags are 0x22 for private and 0x21 for shared.
#[test]
fn memory() {
    expect(
        "mmap 0 0x2800000 3 0x22 -1 0 -> ENOMEM
        mmap 0 0x2800000 3 0x21 -1 0 -> ENOMEM
        shmget 0 0x2800000 0o1600 -> ENOMEM
        =mmap 0 0x10000000 0 0x22 -1 0 #ok -> ok
        mprotect it 0x2800000 3 -> ENOMEM
        mprotect it 0x1400000 3 -> 0
        mmap it 0x1400000 3 0x32 -1 0 #ok -> ok
        mremap it 0x1400000 0x2800000 1 -> ENOMEM
        fork -> ENOMEM
        mmap 0 0x1400000 3 0x21 -1 0 -> ENOMEM
        munmap it 0x10000000 -> 0
        =mmap 0 0x1400000 3 0x21 -1 0 #ok -> ok
        mmap 0 0x1400000 3 0x22 -1 0 -> ENOMEM
        munmap it 0x1400000 -> 0
        mmap 0 0x1400000 3 0x22 -1 0 #ok -> ok",
    );
}

/// `sendfile` writes as much as fits.
#[test]
fn disk() {
    expect(
        r#"open "a O_RDWR|O_CREAT 0o600 -> 3
        ftruncate 3 0x4000000 -> ENOSPC
        fallocate 3 0 0 0x4000000 -> ENOSPC
        pwrite64 3 "x 1 0x4000000 -> ENOSPC
        ftruncate 3 0x3000000 -> 0
        open "b O_RDWR|O_CREAT 0o600 -> 4
        sendfile 4 3 0 0x3000000 #ok -> ok
        write 4 "x 1 -> ENOSPC
        pwrite64 3 "x 1 7 -> 1
        open "c O_RDWR|O_CREAT 0o600 -> ENOSPC
        mkdir "d 0o700 -> ENOSPC
        symlink "a "l -> ENOSPC
        memfd_create "m 0 -> ENOSPC
        unlink "a -> 0
        write 4 "x 1 -> ENOSPC
        close 3 -> 0
        write 4 "x 1 -> 1
        mkdir "d 0o700 -> 0"#,
    );
}
