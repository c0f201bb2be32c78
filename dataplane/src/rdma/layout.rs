//! The structures and constants of `<infiniband/verbs.h>` that the back end uses. They are part of the stable ABI of
//! libibverbs.so.1. A structure that the library allocates lists only its leading fields.

use core::ffi::{c_int, c_uint, c_void};

use zerocopy::FromZeros;

pub(super) const ACCESS_LOCAL_WRITE: c_int = 1;
pub(super) const ACCESS_REMOTE_WRITE: c_int = 2;
pub(super) const QPT_RC: c_uint = 2;
pub(super) const WR_RDMA_WRITE: c_uint = 0;
pub(super) const SEND_SIGNALED: c_uint = 2;
pub(super) const SEND_INLINE: c_uint = 8;

/// The states of a queue pair. Each has the mask of the attributes that the transition to it needs (`ibv_modify_qp(3)`).
///
/// INIT: state, access flags, P_Key index and port.
pub(super) const INIT: (c_uint, c_int) = (1, 1 | 1 << 3 | 1 << 4 | 1 << 5);
/// RTR: state, address, path MTU, receive sequence number, RNR timer, responder resources and peer.
pub(super) const RTR: (c_uint, c_int) =
    (2, 1 | 1 << 7 | 1 << 8 | 1 << 12 | 1 << 15 | 1 << 17 | 1 << 20);
/// RTS: state, timeout, both retry counts, initiator depth and send sequence number.
pub(super) const RTS: (c_uint, c_int) = (3, 1 | 1 << 9 | 1 << 10 | 1 << 11 | 1 << 13 | 1 << 16);
pub(super) const ERROR: (c_uint, c_int) = (6, 1);

/// `ibv_context`. The inline functions of the header call through `ops`.
#[repr(C)]
pub(super) struct Context {
    pub(super) device: *mut c_void,
    pub(super) ops: [*const c_void; 32],
}

/// The indexes of `poll_cq` and `post_send` in `ibv_context_ops`.
pub(super) const POLL_CQ: usize = 11;
pub(super) const POST_SEND: usize = 25;

/// `ibv_mr`.
#[repr(C)]
pub(super) struct MemoryRegion {
    before: [usize; 4],
    handle: u32,
    pub(super) lkey: u32,
    pub(super) rkey: u32,
}

/// `ibv_qp`.
#[repr(C)]
pub(super) struct QueuePair {
    before: [usize; 6],
    handle: u32,
    pub(super) number: u32,
}

/// `ibv_port_attr`, with space for fields that later versions may add.
#[derive(FromZeros)]
#[repr(C)]
pub(super) struct PortAttributes {
    state_and_max_mtu: [c_uint; 2],
    pub(super) active_mtu: c_uint,
    counters: [u32; 5],
    pkey_table_len: u16,
    pub(super) lid: u16,
    rest: [u32; 23],
}

/// `ibv_qp_init_attr`.
#[derive(FromZeros)]
#[repr(C)]
pub(super) struct InitAttributes {
    context: usize,
    pub(super) send_cq: *mut c_void,
    pub(super) recv_cq: *mut c_void,
    srq: usize,
    pub(super) max_send_wr: u32,
    pub(super) max_recv_wr: u32,
    pub(super) max_send_sge: u32,
    pub(super) max_recv_sge: u32,
    max_inline_data: u32,
    pub(super) qp_type: c_uint,
    sq_sig_all: c_int,
}

impl InitAttributes {
    /// Calls `create` with ever smaller inline sizes, because a device cannot be asked for its limit. Returns the
    /// granted size in bytes: most providers refuse a size above the limit, but some lower it in the attributes.
    pub(super) fn with_inline_data<T, E>(
        create: impl Fn(&mut Self) -> Result<T, E>,
    ) -> Result<(T, u32), E> {
        let attempt = |size: u32| {
            let mut wanted = Self { max_inline_data: size, ..Self::new_zeroed() };
            create(&mut wanted).map(|created| (created, size.min(wanted.max_inline_data)))
        };
        [96, 32, 0].into_iter().fold(attempt(256), |made, less| made.or_else(|_| attempt(less)))
    }
}

/// `ibv_ah_attr`, starting with its `ibv_global_route`.
#[derive(FromZeros)]
#[repr(C, align(8))]
pub(super) struct Address {
    pub(super) dgid: [u8; 16],
    flow_label: u32,
    pub(super) sgid_index: u8,
    pub(super) hop_limit: u8,
    traffic_class: u16,
    pub(super) dlid: u16,
    sl_path_bits_and_rate: [u8; 3],
    pub(super) is_global: u8,
    pub(super) port_num: u8,
}

/// `ibv_qp_attr`.
#[derive(FromZeros)]
#[repr(C)]
pub(super) struct Attributes {
    pub(super) state: c_uint,
    current_state: c_uint,
    pub(super) path_mtu: c_uint,
    migration_and_qkey: [u32; 2],
    pub(super) rq_psn: u32,
    pub(super) sq_psn: u32,
    pub(super) dest_qp_num: u32,
    pub(super) access: c_int,
    capacities: [u32; 5],
    pub(super) address: Address,
    alternate: Address,
    pkey_indexes: [u16; 2],
    draining_and_atomics: [u8; 4],
    pub(super) min_rnr_timer: u8,
    pub(super) port_num: u8,
    pub(super) timeout: u8,
    pub(super) retry_cnt: u8,
    rest: [u8; 8],
}

/// `ibv_sge`.
#[repr(C)]
pub(super) struct Segment {
    pub(super) address: u64,
    pub(super) length: u32,
    pub(super) lkey: u32,
}

/// `ibv_send_wr`, with the RDMA variant of its union.
#[derive(FromZeros)]
#[repr(C)]
pub(super) struct Request {
    pub(super) id: u64,
    next: usize,
    pub(super) segments: *const Segment,
    pub(super) segment_count: c_int,
    pub(super) opcode: c_uint,
    pub(super) flags: c_uint,
    immediate: u32,
    pub(super) remote_address: u64,
    pub(super) rkey: u32,
    rest: [u64; 9],
}

/// `ibv_wc`.
#[derive(FromZeros)]
#[repr(C)]
pub(super) struct WorkCompletion {
    pub(super) id: u64,
    pub(super) status: c_uint,
    rest: [u32; 9],
}

#[cfg(all(test, target_pointer_width = "64"))]
mod tests {
    use core::mem::offset_of;

    use super::*;

    #[test]
    fn the_inline_size_is_the_one_that_the_provider_grants() {
        let granted = |limit: u32, returned: u32| {
            let create = |wanted: &mut InitAttributes| {
                let asked = core::mem::replace(&mut wanted.max_inline_data, returned);
                if asked <= limit { Ok(()) } else { Err(()) }
            };
            InitAttributes::with_inline_data(create).unwrap().1
        };
        assert_eq!([granted(1_024, 316), granted(101, 101), granted(u32::MAX, 32)], [256, 96, 32]);
    }

    /// The numbers are those of `sizeof` and `offsetof` in C, with rdma-core 44.
    #[test]
    fn the_layouts_are_those_of_the_header() {
        let sizes = [
            size_of::<InitAttributes>(),
            size_of::<Attributes>(),
            size_of::<Request>(),
            size_of::<WorkCompletion>(),
        ];
        assert_eq!(sizes, [64, 144, 128, 48]);
        assert_eq!([POLL_CQ, POST_SEND].map(|op| offset_of!(Context, ops) + 8 * op), [96, 208]);
        assert_eq!([offset_of!(MemoryRegion, lkey), offset_of!(QueuePair, number)], [36, 52]);
        assert_eq!(
            [offset_of!(PortAttributes, active_mtu), offset_of!(PortAttributes, lid)],
            [8, 34]
        );
        assert_eq!(
            [offset_of!(InitAttributes, max_send_wr), offset_of!(InitAttributes, qp_type)],
            [32, 52]
        );
        assert_eq!([offset_of!(Address, dlid), offset_of!(Address, is_global)], [24, 29]);
        let attributes = [
            offset_of!(Attributes, access),
            offset_of!(Attributes, address),
            offset_of!(Attributes, timeout),
        ];
        assert_eq!(attributes, [32, 56, 130]);
        assert_eq!(
            [
                offset_of!(Request, opcode),
                offset_of!(Request, remote_address),
                offset_of!(Request, rkey)
            ],
            [28, 40, 48]
        );
    }
}
