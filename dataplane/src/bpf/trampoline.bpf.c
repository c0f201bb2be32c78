/* SPDX-License-Identifier: MIT OR Apache-2.0
 *
 * A clsact filter that jumps to the real program (clsact.rs). The filter outlives a killed process. The map's entry does not:
 * the kernel empties a program array when its last descriptor is closed. From then on the filter passes every packet.
 */
#include "datagram.h"

HELPER(long, tail_call, void *packet, void *programs, __u32 index);

struct {
    int (*type)[BPF_MAP_TYPE_PROG_ARRAY];
    int (*max_entries)[1];
    __u32 *key;
    __u32 *value;
} target SEC(".maps");

SEC("classifier") int hovercraft(struct __sk_buff *packet)
{
    bpf_tail_call(packet, &target, 0);
    return TC_NEXT;
}
