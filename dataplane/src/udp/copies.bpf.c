/* SPDX-License-Identifier: MIT OR Apache-2.0
 *
 * On an interface's way out: makes of one marked datagram a copy for each address that its process has listed (copies.rs).
 */
#include "../bpf/datagram.h"

#define COPIES_MAX 15

struct order {
    /* The socket's address. */
    __u64 own;
    /* Mark and destination of the datagram that is being sent. Whoever swaps it for zero, program or process, makes the copies. */
    __u64 ticket;
    /* The Ethernet address to which the kernel has sent that one. */
    __u64 next_hop;
    __u64 made, lost;
    __u64 count;
    struct {
        __u64 address, next_hop;
    } to[COPIES_MAX];
};
SHARED(struct order)

SEC("classifier") int copies(struct __sk_buff *packet)
{
    struct headers has;
    struct order *order = shared_memory();
    if (!packet->mark || !order || read_headers(packet, &has) < 0 || source(&has) != order->own)
        return TC_NEXT;
    __u64 ticket = (__u64)packet->mark << 48 | destination(&has), next_hop = 0;
    if (!SWAP(order->ticket, ticket, 0))
        return TC_NEXT;
    __builtin_memcpy(&next_hop, has.ethernet.h_dest, ETH_ALEN);
    order->next_hop = next_hop;
    /* Copies come by here, too. */
    packet->mark = 0;
    for (int at = 0; at < COPIES_MAX && at < order->count; at++) {
        if (bpf_clone_redirect(packet, packet->ifindex, 0))
            COUNT(order->lost);
        if (readdress(packet, &has, order->to[at].address) || bpf_skb_store_bytes(packet, 0, &order->to[at].next_hop, ETH_ALEN, 0)) {
            __sync_fetch_and_add(&order->lost, order->count - at);
            return TC_ACT_SHOT;
        }
        COUNT(order->made);
    }
    return TC_NEXT;
}
