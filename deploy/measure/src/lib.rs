//! Measurement tools for benchmarks and performance tests: thread CPU time, allocation counts and instruction counts.
//!
//! On a shared machine, times are comparable only within one run. Callgrind's instruction counts of single-threaded
//! code vary by only a few instructions between runs, so tests can assert bounds on them.
//!
//! ```no_run
//! use std::path::Path;
//!
//! let program = Path::new("target/release/some-program");
//! let run = |length: &str| measure::callgrind::instructions(program, &["--length", length], None);
//! let per_step = run("3000")?.minus(&run("1000")?).total / 2000; // excludes the setup cost
//! # Ok::<(), measure::callgrind::Error>(())
//! ```
#![deny(unsafe_code)]

pub mod callgrind;
#[allow(unsafe_code, reason = "calls into libc, see the module's header")]
mod ffi;

use std::time::Duration;

/// Lets a test count allocations: `#[global_allocator] static COUNTING: CountingAllocator = CountingAllocator;`.
pub use ffi::CountingAllocator;

/// The number of allocations by this thread so far. It is 0 in a program without a [`CountingAllocator`].
#[must_use]
pub fn allocations() -> u64 {
    ffi::allocations()
}

/// The number of allocations by this thread during `work`.
pub fn allocations_in(work: impl FnOnce()) -> u64 {
    let before = allocations();
    work();
    allocations() - before
}

/// The user and system CPU time of the calling thread. It costs one system call, and works under valgrind.
#[must_use]
pub fn thread_cpu() -> Duration {
    ffi::thread_cpu()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Works until this thread has used `time` more.
    fn work_for(time: Duration) {
        let until = thread_cpu() + time;
        while thread_cpu() < until {
            std::hint::black_box(until);
        }
    }

    #[test]
    fn a_thread_is_charged_for_its_own_work_only() {
        let before = thread_cpu();
        work_for(Duration::from_millis(20));
        let worked = thread_cpu();
        assert!(worked >= before + Duration::from_millis(20));
        let other = std::thread::spawn(|| {
            work_for(Duration::from_millis(200));
            thread_cpu()
        });
        assert!(other.join().unwrap() >= Duration::from_millis(200));
        // This thread slept meanwhile.
        assert!(thread_cpu() < worked + Duration::from_millis(100));
    }
}
