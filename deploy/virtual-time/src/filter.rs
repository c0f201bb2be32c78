//! The seccomp filters that hand timed system calls to the preloaded library.
//!
//! Replacing the functions of the C library would miss the calls of `rustix`, and the waits inside that library.

use std::collections::BTreeMap;

use seccompiler::SeccompCmpArgLen::{Dword, Qword};
use seccompiler::SeccompCmpOp::{Eq, Le, MaskedEq, Ne};
use seccompiler::{
    BpfProgram, Error, SeccompAction, SeccompCondition, SeccompFilter, SeccompRule, TargetArch,
};

use crate::clock::EXEMPT;

/// A call matches if any of its rules does, or if it has none.
type Rules = BTreeMap<i64, Vec<SeccompRule>>;

/// Installs the filters for the calling thread and the processes that it starts.
pub(crate) fn install() -> Result<(), Error> {
    apply(timed_calls()?, SeccompAction::Trap)?;
    // The kernel's timestamps would be in real time. The option appears to work, and packets then have no timestamp.
    apply(requests_for_timestamps()?, SeccompAction::Errno(0))
}

fn apply(rules: Rules, action: SeccompAction) -> Result<(), Error> {
    let filter = SeccompFilter::new(rules, SeccompAction::Allow, action, TargetArch::x86_64)?;
    seccompiler::apply_filter(&BpfProgram::try_from(filter)?)
}

fn bits(value: i32) -> u64 {
    value.unsigned_abs().into()
}

fn timed_calls() -> Result<Rules, Error> {
    let is_set = |argument| SeccompCondition::new(argument, Qword, Ne, 0);
    // A call that also changes the signal mask stays in real time.
    let is_null = |argument| SeccompCondition::new(argument, Qword, Eq, 0);
    let positive = |argument| -> Result<_, Error> {
        Ok(vec![
            SeccompCondition::new(argument, Dword, Ne, 0)?,
            SeccompCondition::new(argument, Dword, Le, bits(i32::MAX))?,
        ])
    };
    let rule = |conditions| SeccompRule::new(conditions).map(|rule| vec![rule]);
    let is_not_exempt = SeccompCondition::new(5, Qword, Ne, EXEMPT)?;
    let futex = |operation| {
        let flags = bits(libc::FUTEX_PRIVATE_FLAG | libc::FUTEX_CLOCK_REALTIME);
        let is_operation = SeccompCondition::new(1, Dword, MaskedEq(!flags), bits(operation))?;
        SeccompRule::new(vec![is_operation, is_set(3)?])
    };
    let flags = bits(libc::MSG_DONTWAIT | libc::MSG_WAITALL | libc::MSG_ERRQUEUE);
    let may_block = SeccompRule::new(vec![SeccompCondition::new(3, Dword, MaskedEq(flags), 0)?])?;
    Ok(Rules::from([
        (libc::SYS_poll, rule(positive(2)?)?),
        (libc::SYS_ppoll, rule(vec![is_set(2)?, is_null(3)?])?),
        (libc::SYS_epoll_wait, rule(positive(3)?)?),
        (libc::SYS_epoll_pwait, rule([positive(3)?, vec![is_null(4)?]].concat())?),
        (libc::SYS_epoll_pwait2, rule(vec![is_set(3)?, is_null(4)?])?),
        (libc::SYS_rt_sigtimedwait, rule(vec![is_set(2)?, is_not_exempt])?),
        (libc::SYS_nanosleep, Vec::new()),
        (libc::SYS_clock_nanosleep, Vec::new()),
        (libc::SYS_futex, vec![futex(libc::FUTEX_WAIT)?, futex(libc::FUTEX_WAIT_BITSET)?]),
        (libc::SYS_recvfrom, vec![may_block]),
    ]))
}

fn requests_for_timestamps() -> Result<Rules, Error> {
    let rule = SeccompRule::new(vec![
        SeccompCondition::new(1, Dword, Eq, bits(libc::SOL_SOCKET))?,
        SeccompCondition::new(2, Dword, Eq, bits(libc::SO_TIMESTAMPING))?,
    ])?;
    Ok(Rules::from([(libc::SYS_setsockopt, vec![rule])]))
}
