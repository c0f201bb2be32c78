//! Each test runs itself again under `virtual-time`, and compares the virtual clock with the real one there.
#![cfg(target_arch = "x86_64")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use core::time::Duration;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::{Instant, SystemTime};
use std::{env, thread};

use rustix::event::{PollFd, PollFlags, Timespec, epoll, poll};
use rustix::process::{Pid, Signal, getppid, kill_process};
use rustix::time::{ClockId, clock_gettime};

const VIRTUAL_TIME: &str = env!("CARGO_BIN_EXE_virtual-time");

const TIMEOUT: Duration = Duration::from_secs(20);

/// A wait ends at the next step of the clock, and the code around it uses some CPU time.
const SLACK: Duration = Duration::from_millis(200);

/// Runs the calling test again in virtual time, where this function calls `body`.
fn in_virtual_time(body: impl FnOnce()) {
    if env::var_os("VIRTUAL_TIME_FILE").is_some() {
        return body();
    }
    let mut test = Command::new(VIRTUAL_TIME);
    test.arg(env::current_exe().unwrap()).args(["--exact", thread::current().name().unwrap()]);
    let output = test.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
}

/// `rustix` reads a clock without the C library.
fn read_real(clock: ClockId) -> Duration {
    clock_gettime(clock).try_into().unwrap()
}

/// Asserts that an action takes this long on both virtual clocks.
#[track_caller]
fn takes<T>(expected: Duration, action: impl FnOnce() -> T) -> T {
    let (began, began_at) = (Instant::now(), SystemTime::now());
    let real_before = read_real(ClockId::Monotonic);
    let result = action();
    for took in [began.elapsed(), began_at.elapsed().unwrap()] {
        assert!((expected..expected + SLACK).contains(&took), "it took {took:?}");
    }
    let real = read_real(ClockId::Monotonic).saturating_sub(real_before);
    assert!(real < TIMEOUT, "it took {real:?} of real time");
    result
}

#[test]
fn each_kind_of_wait_ends_at_its_timeout() {
    in_virtual_time(|| {
        takes(TIMEOUT, || thread::sleep(TIMEOUT));

        let (_sender, receiver) = mpsc::channel::<()>();
        takes(TIMEOUT, || receiver.recv_timeout(TIMEOUT).unwrap_err());

        let (mut socket, _peer) = UnixStream::pair().unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let error = takes(TIMEOUT, || socket.read(&mut [0]).unwrap_err());
        assert_eq!(error.kind(), ErrorKind::WouldBlock);

        let timeout = Timespec::try_from(TIMEOUT).unwrap();
        let mut files = [PollFd::new(&socket, PollFlags::IN)];
        assert_eq!(takes(TIMEOUT, || poll(&mut files, Some(&timeout))), Ok(0));

        let set = epoll::create(epoll::CreateFlags::CLOEXEC).unwrap();
        let mut events = Vec::with_capacity(1);
        let room = rustix::buffer::spare_capacity(&mut events);
        assert_eq!(takes(TIMEOUT, || epoll::wait(&set, room, Some(&timeout))), Ok(0));
    });
}

#[test]
fn a_wait_for_a_signal_ends_at_its_timeout_or_by_the_signal() {
    testing::needs!("python3");
    in_virtual_time(|| {
        let script = "import os, signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
assert signal.sigtimedwait([signal.SIGUSR1], 20) is None
os.kill(os.getpid(), signal.SIGUSR1)
assert signal.sigtimedwait([signal.SIGUSR1], 0)";
        let (began, real_before) = (Instant::now(), read_real(ClockId::Monotonic));
        assert!(Command::new("python3").args(["-c", script]).status().unwrap().success());
        assert!(
            began.elapsed() >= TIMEOUT && read_real(ClockId::Monotonic) < real_before + TIMEOUT
        );
    });
}

#[test]
fn data_ends_a_wait_early() {
    in_virtual_time(|| {
        let (mut socket, mut peer) = UnixStream::pair().unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        takes(TIMEOUT / 4, || {
            thread::spawn(move || {
                thread::sleep(TIMEOUT / 4);
                peer.write_all(b"x").unwrap();
            });
            assert_eq!(socket.read(&mut [0; 2]).unwrap(), 1);
        });
    });
}

#[test]
fn descendants_share_the_clock() {
    in_virtual_time(|| {
        // The first `sleep` loses its parent.
        let mut shell = Command::new("sh");
        shell.args(["-c", "(sleep 20 && echo last &); sleep 10; echo first"]);
        assert_eq!(takes(TIMEOUT, || shell.output().unwrap().stdout), b"first\nlast\n");
    });
}

#[test]
fn a_stopped_process_does_not_hold_the_clock_and_wakes_when_it_continues() {
    in_virtual_time(|| {
        let mut sleeper = Command::new("sleep").arg("2").spawn().unwrap();
        thread::sleep(Duration::from_secs(1));
        kill_process(Pid::from_child(&sleeper), Signal::STOP).unwrap();
        takes(TIMEOUT, || thread::sleep(TIMEOUT));
        assert!(sleeper.try_wait().unwrap().is_none());
        kill_process(Pid::from_child(&sleeper), Signal::CONT).unwrap();
        assert!(takes(Duration::ZERO, || sleeper.wait().unwrap()).success());
    });
}

#[test]
fn a_busy_thread_advances_the_clock_by_its_cpu_time() {
    in_virtual_time(|| {
        let sleeper = thread::spawn(|| thread::sleep(Duration::from_millis(300)));
        while !sleeper.is_finished() {
            std::hint::spin_loop();
        }
        let used = read_real(ClockId::ProcessCPUTime);
        assert!(used >= Duration::from_millis(290), "the sleep ended after {used:?} of CPU time");
    });
}

#[test]
fn a_stall_of_the_machine_takes_no_time() {
    in_virtual_time(|| {
        let supervisor = getppid().unwrap();
        let (mut socket, _peer) = UnixStream::pair().unwrap();
        socket.set_write_timeout(Some(3 * SLACK)).unwrap();
        takes(Duration::ZERO, || {
            kill_process(supervisor, Signal::STOP).unwrap();
            // The timeout of a send is in real time.
            io::copy(&mut io::repeat(0), &mut socket).unwrap_err();
            kill_process(supervisor, Signal::CONT).unwrap();
            thread::sleep(Duration::from_millis(1));
        });
    });
}

#[test]
fn the_exit_status_is_that_of_the_command() {
    let status = |arguments: &[&str]| {
        Command::new(VIRTUAL_TIME).args(arguments).stderr(Stdio::null()).status().unwrap().code()
    };
    assert_eq!(status(&["sh", "-c", "exit 7"]), Some(7));
    assert_eq!(status(&["sh", "-c", "kill -KILL $$"]), Some(137));
    assert_eq!(status(&["/nowhere"]), Some(125));
    assert_eq!(status(&[]), Some(125));
}
