//! Runs [`sum_blocks`] with the widest vectors of this CPU.
//!
//! Safety rule: a function with `target_feature` is called only after that feature was detected.

use super::{Block, Sum, sum_blocks};

#[cfg(target_arch = "x86_64")]
#[inline]
pub(super) fn sum_widest(blocks: &[Block]) -> Sum {
    static WIDEST: std::sync::LazyLock<unsafe fn(&[Block]) -> Sum> =
        std::sync::LazyLock::new(|| {
            // CPUs from before VBMI2 lower their clock for 512-bit instructions.
            if is_x86_feature_detected!("avx512vbmi2") && is_x86_feature_detected!("avx512f") {
                sum_avx512
            } else if is_x86_feature_detected!("avx2") {
                sum_avx2
            } else {
                sum_blocks
            }
        });
    // SAFETY: the CPU has the function's feature.
    unsafe { WIDEST(blocks) }
}

#[cfg(not(target_arch = "x86_64"))]
pub(super) fn sum_widest(blocks: &[Block]) -> Sum {
    sum_blocks(blocks)
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f")]
fn sum_avx512(blocks: &[Block]) -> Sum {
    sum_blocks(blocks)
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn sum_avx2(blocks: &[Block]) -> Sum {
    sum_blocks(blocks)
}
