//! Faults of the server, and the instructions whose results would differ between nodes.

use crate::abi::{RAX, RBX, RCX, RDX, RIP, SIGBUS, SIGSEGV};
use crate::kernel::Kernel;
use crate::protocol::{mix, word};
use crate::sys::read_user;

/// `si_code` of a general protection fault.
const SI_KERNEL: i32 = 0x80;
/// `si_code` of an unaligned access.
const BUS_ADRALN: i32 = 1;

/// `eax`, `ebx`, `ecx` and `edx` of a CPU with one core and these optional features.
fn cpuid(leaf: u32, subleaf: u32, features: u64) -> [u32; 4] {
    let text = |text: &[u8], at: usize| word(text.get(at..).unwrap_or_default()) as u32;
    match (leaf, subleaf) {
        (0, _) => [7, text(b"Genu", 0), text(b"ntel", 0), text(b"ineI", 0)],
        // The model is Westmere, which is the last one without AVX.
        (1, _) => [0x0002_06c1, 0x0001_0800, features as u32, 0x078b_fbff],
        // Leaf 4 describes the caches: 32 KiB each for data and code, 256 KiB and 8 MiB.
        (2, _) => [0x0000_ff01, 0, 0, 0],
        (4, 0) => [0x121, 0x01c0_003f, 63, 0],
        (4, 1) => [0x122, 0x01c0_003f, 63, 0],
        (4, 2) => [0x143, 0x01c0_003f, 511, 0],
        (4, 3) => [0x163, 0x03c0_003f, 8_191, 0],
        (7, 0) => [0, (features >> 32) as u32, 0, 0],
        (0x8000_0000, _) => [0x8000_0008, 0, 0, 0],
        (0x8000_0001, _) => [0, 0, 1, 0x2010_0800],
        (0x8000_0002..=0x8000_0004, _) => [0, 4, 8, 12].map(|at| {
            text(b"HovercRaft virtual CPU @ 1.00GHz", (leaf as usize & 7) * 16 - 32 + at)
        }),
        (0x8000_0006, _) => [0, 0, 0x0100_6040, 0],
        (0x8000_0008, _) => [0x3028, 0, 0, 0],
        _ => [0; 4],
    }
}

impl Kernel {
    pub(crate) fn fault(&mut self, signal: u8, code: i32, address: u64) {
        if signal == SIGBUS && !matches!(code, SI_KERNEL | BUS_ADRALN) {
            self.check_bus_error(address);
        }
        let (at, mut bytes) = (self.me().registers.general[RIP], [0; 3]);
        self.reply.call_hash = mix(self.reply.call_hash, at);
        // The instruction may end at the end of a mapping.
        let _ = read_user(at, &mut bytes).or_else(|_| read_user(at, &mut bytes[..2]));
        self.check_copies();
        let registers = &mut self.threads[self.thread].registers.general;
        match bytes {
            _ if (signal, code) != (SIGSEGV, SI_KERNEL) => self.signal_fault(signal, code, address),
            // `rdtsc` and `rdtscp` count nanoseconds.
            [0x0f, 0x31, _] | [0x0f, 0x01, 0xf9] => {
                let (now, names_core) = (self.clock.read(), bytes[1] == 1);
                (registers[RAX], registers[RDX]) = (now & 0xffff_ffff, now >> 32);
                registers[RCX] *= u64::from(!names_core);
                registers[RIP] += 2 + u64::from(names_core);
            }
            [0x0f, 0xa2, _] => {
                let values = cpuid(registers[RAX] as u32, registers[RCX] as u32, self.cpu_features);
                [registers[RAX], registers[RBX], registers[RCX], registers[RDX]] =
                    values.map(u64::from);
                registers[RIP] += 2;
            }
            _ => self.signal_fault(signal, code, address),
        }
    }
}
