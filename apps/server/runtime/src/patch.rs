//! Rewrites system calls into jumps to the gate, because a trap costs microseconds.
//!
//! A call is patched when it first traps, which is at the same point on every node. Code that does not match a known
//! pattern keeps trapping.

use alloc::vec::Vec;

use crate::abi::{PAGE, PROT_EXEC, PROT_READ, PROT_WRITE};
use crate::entry::GATE;
use crate::kernel::Kernel;
use crate::memory::Backing;
use crate::protocol::word;
use crate::sys::ffi::{MemoryCall, memory_call};
use crate::sys::{must, read_user, write_user};

const STUB_SIZE: u64 = 48;
const AREA_SIZE: u64 = 8 * PAGE;
/// A 32-bit jump reaches further than this.
const REACH: u64 = 1 << 30;

/// The addresses of unused stubs in a process.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stubs {
    areas: Vec<(u64, u64)>,
    /// The calls that are patched, or cannot be.
    tried: alloc::collections::BTreeSet<u64>,
}

fn jump(from: u64, to: u64) -> [u8; 5] {
    let [a, b, c, d] = (to.wrapping_sub(from + 5) as u32).to_le_bytes();
    [0xe9, a, b, c, d]
}

/// Whether any bytes nearby look like a jump to this address.
fn may_be_target(target: u64, region: (u64, u64)) -> bool {
    let start = target.saturating_sub(2 * PAGE).max(region.0);
    let mut code = alloc::vec![0; ((target + 2 * PAGE).min(region.1) - start) as usize];
    read_user(start, &mut code).is_err()
        || code.windows(6).zip(start..).any(|(bytes, at)| {
            let reaches =
                |len: u64, distance: i64| (at + len).wrapping_add_signed(distance) == target;
            match bytes {
                [0xeb | 0x70..=0x7f, distance, ..] => reaches(2, (*distance as i8).into()),
                [0xe9, distance @ ..] => reaches(5, (word(distance) as i32).into()),
                [0x0f, 0x80..=0x8f, distance @ ..] => reaches(6, (word(distance) as i32).into()),
                _ => false,
            }
        })
}

impl Kernel {
    /// Patches the call that ends at `next`. Returns the address at which the thread continues after the call.
    pub(crate) fn patch(&mut self, next: u64, number: u64) -> u64 {
        // A patched call traps again if other code jumps to it. A second patch would overwrite the first one's return.
        let is_new = self.memory().stubs.tried.insert(next);
        is_new.then(|| self.try_patch(next, number)).flatten().unwrap_or(next)
    }

    fn try_patch(&mut self, next: u64, number: u64) -> Option<u64> {
        let (start, region) = self.memory().region_at(next)?;
        let is_code = matches!(region.backing, Backing::Private { .. })
            && region.protection == PROT_READ | PROT_EXEC;
        let mut code = [0; 16];
        if !is_code
            || next < start + 10
            || next + 6 > region.end
            || read_user(next - 10, &mut code).is_err()
        {
            return None;
        }
        let is_number = word(&code[4..8]) == number;
        // The instructions that move into the stub, before and after the call.
        let (before, after): (&[u8], &[u8]) = match code {
            [.., 0x48, 0xc7, 0xc0, _, _, _, _, 0x0f, 0x05, _, _, _, _, _, _] if is_number => {
                (&code[1..8], &[])
            }
            // `mov eax, number`, unless a prefix makes it another register.
            [_, _, prefix, 0xb8, _, _, _, _, 0x0f, 0x05, ..]
                if is_number && prefix & 0xf0 != 0x40 =>
            {
                (&code[3..8], &[])
            }
            // `cmp rax, -4096`. The jump overwrites its start, so nothing else may jump to it.
            [.., 0x0f, 0x05, 0x48, 0x3d, _, 0xf0, 0xff, 0xff]
                if !may_be_target(next, (start, region.end)) =>
            {
                (&[], &code[10..])
            }
            _ => return None,
        };
        let (from, stub) = (next - 2 - before.len() as u64, self.take_stub(next)?);
        // lea rcx, [back]; jmp [gate]; the gate's address; jmp to the lea; back. A restarted call goes back two bytes.
        let call =
            [&b"\x48\x8d\x0d\x10\0\0\0\xff\x25\0\0\0\0"[..], &GATE.to_le_bytes(), b"\xeb\xe9"]
                .concat();
        let mut bytes = [before, &call, after].concat();
        bytes.extend(jump(stub + bytes.len() as u64, next + after.len() as u64));
        write_user(stub, &bytes).ok()?;
        let (page, len) = (from & !(PAGE - 1), from % PAGE + 5);
        let protect = |protection| {
            must(
                "patch the server",
                memory_call(MemoryCall::Protect, page, len, [protection, 0, 0, 0]),
            )
        };
        protect(PROT_READ | PROT_WRITE);
        let written = write_user(from, &jump(from, stub));
        protect(region.protection);
        self.memory().mark_written(start);
        written.ok().map(|()| stub + (before.len() + call.len()) as u64)
    }

    fn take_stub(&mut self, near: u64) -> Option<u64> {
        let areas = &mut self.memory().stubs.areas;
        let is_usable =
            |area: &&mut (u64, u64)| area.0.abs_diff(near) < REACH && area.0 + STUB_SIZE <= area.1;
        if let Some(area) = areas.iter_mut().find(is_usable) {
            area.0 += STUB_SIZE;
            return Some(area.0 - STUB_SIZE);
        }
        let start = self.memory().find_gap(
            AREA_SIZE,
            near.saturating_sub(REACH / 2),
            near & !(PAGE - 1),
        )?;
        self.map(start, AREA_SIZE, PROT_READ | PROT_WRITE | PROT_EXEC, Backing::Anonymous);
        self.memory().stubs.areas.push((start + STUB_SIZE, start + AREA_SIZE));
        Some(start)
    }
}

impl Stubs {
    /// Stops using the areas that the server is about to replace.
    pub(crate) fn forget(&mut self, start: u64, end: u64) {
        self.areas.retain(|area| area.1 <= start || area.0 >= end);
        self.tried.extract_if(start..end, |_| true).for_each(drop);
    }
}
