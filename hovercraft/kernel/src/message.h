/* SPDX-License-Identifier: MIT OR Apache-2.0
 *
 * Messages between nodes (wire.md 2), and checksums: these programs see a packet before the kernel has checked it.
 */
#include "../../../dataplane/src/bpf/datagram.h"

HELPER(long, xdp_load_bytes, void *frame, __u32 at, void *to, __u32 length);
HELPER(long, skb_change_tail, void *packet, __u32 length, __u64 flags);
HELPER(__s64, csum_diff, void *from, __u32 from_length, void *to, __u32 to_length, __u32 seed);

#define PACKET_MAX 1472
#define NUMBER_BITS 62
#define VERSION 1
#define KIND_APPEND 3
#define KIND_ACK 4
#define KIND_AGGREGATE 7
#define R2P2(type) NET64(0xcc0801c000000001ULL | (__u64)(type) << 44)

struct head {
    __be64 r2p2;
    __u8 version, kind, way, sender;
    __be16 count, flags;
    __be64 cluster_id, epoch, term, previous_index, previous_term, first_of_term, commit, round;
    __be64 log_time, incarnation, applied, state_hash;
};
#define HEAD 112

INLINE int is_append(const struct head *head)
{
    return head->r2p2 == R2P2(5) && head->version == VERSION && head->kind == KIND_APPEND;
}

INLINE int is_ack(const struct head *head)
{
    return head->r2p2 == R2P2(6) && head->version == VERSION && head->kind == KIND_ACK;
}

INLINE __u16 fold(__u64 sum)
{
    for (int times = 0; times < 4; times++)
        sum = (sum & 0xffff) + (sum >> 16);
    return sum;
}

INLINE __u32 sum_of(void *bytes, __u32 length, __u32 before)
{
    return bpf_csum_diff(0, 0, bytes, length, before);
}

/* Of a payload of at most PACKET_MAX bytes; `load` is the helper that reads this kind of packet. */
INLINE __u32 payload_sum(void *packet, long (*const load)(void *, __u32, void *, __u32), long length)
{
    __u32 sum = 0;
    for (long at = 0; at < PACKET_MAX; at += 128) {
        __u64 part[16] = {};
        long left = length - at;
        OPAQUE(left);
        if (left < 1)
            break;
        if (left > 128)
            left = 128;
        load(packet, HEADERS + at, part, left);
        sum = sum_of(part, sizeof(part), sum);
    }
    return sum;
}

INLINE __u16 pseudo_sum(const struct headers *of)
{
    return fold((__u64)of->ip.saddr + of->ip.daddr + NET16(IPPROTO_UDP) + of->udp.len);
}

INLINE __u16 whole_checksum(const struct headers *of, __u32 payload)
{
    __u16 checksum = ~fold((__u64)pseudo_sum(of) + of->udp.source + of->udp.dest + of->udp.len + payload);
    return checksum ?: 0xffff;
}

/* Half done: a sender on this machine has left the rest to a card. What is made of such a packet has to be half done, too. */
enum checksum { WRONG, WHOLE, HALF_DONE };

INLINE enum checksum check(const struct headers *of, __u32 payload)
{
    if (!of->udp.check || of->udp.check == whole_checksum(of, payload))
        return WHOLE;
    return of->udp.check == pseudo_sum(of) ? HALF_DONE : WRONG;
}

/* Back to where it came from. */
INLINE void turn_round(struct headers *of)
{
    struct headers was = *of;
    __builtin_memcpy(of->ethernet.h_dest, was.ethernet.h_source, ETH_ALEN);
    __builtin_memcpy(of->ethernet.h_source, was.ethernet.h_dest, ETH_ALEN);
    of->ip.saddr = was.ip.daddr;
    of->ip.daddr = was.ip.saddr;
    of->ip.ttl = 64;
    of->udp.source = was.udp.dest;
    of->udp.dest = was.udp.source;
}

/* Lengths and checksums for a payload of this length and sum. */
INLINE void seal(struct headers *of, long length, __u32 payload, enum checksum kind)
{
    of->ip.tot_len = NET16(28 + length);
    of->udp.len = NET16(8 + length);
    of->ip.check = 0;
    of->ip.check = ~fold(sum_of(&of->ip, sizeof(of->ip), 0));
    of->udp.check = kind == HALF_DONE ? pseudo_sum(of) : whole_checksum(of, payload);
}
