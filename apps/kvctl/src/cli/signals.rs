//! Catches the signals that `kvctl lock` passes on to its command.

use std::fs;

use rustix::process::{Pid, Signal, getpid};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;

const SIGNALS: [Signal; 4] = [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM];

/// The `si_code` of a signal that no process has sent.
const SI_KERNEL: i32 = 0x80;

/// `None` if the handlers could not be installed. A signal then ends kvctl, and the lease expires.
pub(super) struct Signals(Option<SignalsInfo<WithRawSiginfo>>);

#[derive(Clone, Copy)]
pub(super) struct Caught {
    pub(super) signal: Signal,
    /// The terminal has sent it to the whole process group, as for Ctrl-C.
    pub(super) is_from_keyboard: bool,
}

impl Signals {
    /// SIGHUP stays ignored under `nohup`, so that the command inherits that.
    pub(super) fn catch() -> Self {
        let wanted = SIGNALS.into_iter().filter(|&it| it != Signal::HUP || !ignores(getpid(), it));
        Self(SignalsInfo::new(wanted.map(Signal::as_raw)).ok())
    }

    pub(super) fn take(&mut self) -> Option<Caught> {
        let info = self.0.as_mut()?.pending().next()?;
        let signal = Signal::from_named_raw(info.si_signo)?;
        let has_key = signal == Signal::INT || signal == Signal::QUIT;
        Some(Caught { signal, is_from_keyboard: has_key && info.si_code == SI_KERNEL })
    }
}

impl Caught {
    /// Whether the process is a background job, which ignores the keyboard's signals.
    pub(super) fn spares(self, process: Pid) -> bool {
        self.is_from_keyboard && ignores(process, self.signal)
    }
}

fn ignores(process: Pid, signal: Signal) -> bool {
    let status = fs::read_to_string(format!("/proc/{}/status", process.as_raw_nonzero()))
        .unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (signal.as_raw() - 1)) != 0)
}
