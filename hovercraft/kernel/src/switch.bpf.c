/* SPDX-License-Identifier: MIT OR Apache-2.0
 *
 * Aggregator and middlebox, as hovercraft/src/aggregator.rs and middlebox.rs have them; switch.rs says what is left to the process.
 *
 *   decide (XDP) --- drops, sends back, or passes on with a note ---> copy (tc, in) --- one for each voter ---> route (tc, out)
 */
#include "message.h"

HELPER(long, xdp_store_bytes, void *frame, __u32 at, void *from, __u32 length);
HELPER(long, xdp_adjust_tail, void *frame, int by);
HELPER(long, redirect_neigh, __u32 interface, void *next_hop, int length, __u64 flags);

#define GROUPS 8
#define SLOTS 9
#define TICKET_LAST 0x7ffffffe
#define LEAP 0x10000
/* Mark of a copy on its way from `copy` to `route`. */
#define OURS 0x48435357

struct group {
    __u64 own;
    /* Counts orders, in its upper half; 0 while there is none. Registers have that half, too (X2). */
    __u64 order;
    __u64 cluster_id, term, number, floor, heard, commit, due;
    __u64 matched[SLOTS], applied[SLOTS], voters[SLOTS];
    /* The group's address; 0: requests are the process' to admit. */
    __u64 multicast;
    __s64 longest, limit, in_system;
    __u64 expiry, since;
    __u64 servers[SLOTS], finished[SLOTS];
    __u64 packets, appends, acks, commits, admitted, refused, feedback;
};

struct groups {
    /* When the process' clock began. */
    __u64 zero;
    __u64 taken, lost;
    struct group all[GROUPS];
};
SHARED(struct groups)

/* A frame that is to be copied has this protocol in UDP's place, so that the kernel joins it with no other (GRO), and a note in the place
 * of its Ethernet source: not every kernel and driver has room for one before a frame. */
#define NOTED 253
struct note {
    __u16 sum;
    __u8 voters, but, checksum, aggregate;
};

/* XDP cannot always lengthen a frame: until `copy` the applied indexes stand in the head's last words, which are zero in the end. */
#define APPLIED_FOR_NOW(head) ((__be32 *)&(head)->round)

INLINE struct group *group_at(struct groups *groups, __u64 address)
{
#pragma unroll
    for (int at = 0; at < GROUPS && address; at++)
        if (groups->all[at].own == address)
            return &groups->all[at];
    return 0;
}

/* Whether it was lower. To give up is to lose a packet. */
INLINE int raise(__u64 *word, __u64 to)
{
    for (int tries = 0; tries < 4; tries++) {
        __u64 was = ONCE(*word);
        if (was >= to)
            return 0;
        if (SWAP(*word, was, to))
            break;
    }
    return 1;
}

/* A register's value under this order, without a branch; 0 where another order has written it. */
INLINE __u64 under(__u64 order, __u64 word)
{
    __u64 other = (word ^ order) >> 32;
    OPAQUE(other);
    return word & (other - 1) >> 32;
}

/* Makes of an acknowledgement the word of a quorum, if one is due (A3, A4). */
INLINE int tells(struct group *group, __u64 order, __u64 floor, struct head *head)
{
    __u64 round = NET64(head->round), index = (__u32)round, set = 0, count = 0;
#pragma unroll
    for (int at = 0; at < SLOTS; at++) {
        __u64 lacks = index - 1 - under(order, ONCE(group->matched[at]));
        OPAQUE(lacks);
        set |= lacks >> 63 << at;
        count += lacks >> 63;
    }
    if (count <= (round >> 36 & 15) / 2 || !(set >> (round >> 32 & 15) & 1) || index < floor)
        return 0;
    __u64 asked = ONCE(group->due);
    int due = under(order, asked) && index >= under(order, asked) && SWAP(group->due, asked, 0);
    if (!raise(&group->commit, order | index) && !due)
        return 0;
    *head = (struct head){
        .r2p2 = R2P2(7), .version = VERSION, .kind = KIND_AGGREGATE, .cluster_id = head->cluster_id, .epoch = head->epoch,
        .term = head->term, .previous_index = NET64(set), .commit = head->previous_index,
    };
#pragma unroll
    for (int at = 0; at < SLOTS; at++) {
        __be32 applied = NET32(under(order, ONCE(group->applied[at])));
        __builtin_memcpy(APPLIED_FOR_NOW(head) + at, &applied, 4);
    }
    COUNT(group->commits);
    return 1;
}

INLINE int aggregate(struct xdp_md *frame, struct groups *groups, struct group *group, __u32 sum, enum checksum checksum)
{
    struct head head;
    if (bpf_xdp_load_bytes(frame, HEADERS, &head, HEAD))
        return XDP_PASS;
    __u64 round = NET64(head.round), index = (__u32)round, voters = round >> 36 & 15, leader = round >> 32 & 15, place = head.way - 1ULL;
    OPAQUE(place);
    if (place >= SLOTS || place >= voters || !index || index > TICKET_LAST || NET64(head.epoch | head.previous_index) >> NUMBER_BITS)
        return XDP_PASS;
    if (place == leader ? !is_append(&head) : !is_ack(&head))
        return XDP_PASS;
    /* A1. What is read between two equal looks at `order` is of that order. */
    __u64 order = __sync_val_compare_and_swap(&group->order, 0, 0), floor = ONCE(group->floor);
    if (!order || ONCE(group->cluster_id) != NET64(head.cluster_id) || ONCE(group->term) != NET64(head.term) ||
        ONCE(group->number) != round >> 32 || !SWAP(group->order, order, order))
        return XDP_PASS;
    COUNT(groups->taken);
    COUNT(group->packets);
    group->heard = bpf_ktime_get_ns() - groups->zero;
    ONCE(group->applied[place]) = order | (__u32)NET64(head.applied);
    raise(&group->matched[place], order | index);
    if (place == leader) {
        COUNT(group->appends);
        ONCE(group->due) = order | index;
    } else {
        COUNT(group->acks);
        if (!tells(group, order, floor, &head) || bpf_xdp_store_bytes(frame, HEADERS, &head, HEAD))
            return XDP_DROP;
        sum = sum_of(&head, HEAD, 0);
    }
    struct note note = {fold(sum), voters, place == leader ? leader : SLOTS, checksum, place != leader};
    __u8 noted = NOTED;
    if (bpf_xdp_store_bytes(frame, AT(ethernet.h_source), &note, ETH_ALEN) || bpf_xdp_store_bytes(frame, AT(ip.protocol), &noted, 1))
        return XDP_DROP;
    return XDP_PASS;
}

struct r2p2 {
    __u8 magic, size, type_policy, flags;
    __be16 id, order;
};

INLINE int is_ordered_request(const struct r2p2 *header)
{
    __u32 order = NET16(header->order), last = header->flags >> 6 & 1;
    if ((header->type_policy & 0xfe) != 2 || (header->size != 8 && header->size != 32) || !order)
        return 0;
    return header->flags & 0x80 ? order <= 1024 && (order == 1) == last : order < 1024;
}

/* What cores that meet here get wrong lasts until the leader's next word (M1). */
INLINE int admits(struct group *group, __u64 now)
{
    if (now >= group->since + group->expiry) {
        group->since = now;
        group->in_system = 0;
    }
    if (group->in_system >= group->limit)
        return 0;
    COUNT(group->in_system);
    COUNT(group->admitted);
    return 1;
}

INLINE int feedback(struct groups *groups, struct group *group, __u64 from, __u32 count)
{
#pragma unroll
    for (int at = 0; at < SLOTS; at++) {
        if (!from || group->servers[at] != from)
            continue;
        __u32 passed = count - __sync_lock_test_and_set(&group->finished[at], count);
        __s64 done = passed < LEAP ? passed : 1, there = ONCE(group->in_system);
        __sync_fetch_and_add(&group->in_system, done < there ? -done : -there);
        COUNT(group->feedback);
        COUNT(groups->taken);
        return XDP_DROP;
    }
    return XDP_PASS;
}

SEC("xdp") int decide(struct xdp_md *frame)
{
    struct headers has;
    struct {
        struct r2p2 header;
        __be32 word;
    } said;
    struct groups *groups = shared_memory();
    if (!groups || bpf_xdp_load_bytes(frame, 0, &has.ethernet, HEADERS))
        return XDP_PASS;
    long whole = (long)frame->data_end - (long)frame->data, length = payload_length(&has, whole);
    struct group *group = group_at(groups, destination(&has));
    /* Notes are written here only. */
    if (group && has.ip.protocol == NOTED)
        return XDP_DROP;
    if (!group || length < 8 || length > PACKET_MAX || length > group->longest)
        return XDP_PASS;
    if (bpf_xdp_load_bytes(frame, HEADERS, &said.header, 8) || said.header.magic != 0xcc)
        return XDP_PASS;
    __u32 sum = payload_sum(frame, bpf_xdp_load_bytes, length);
    enum checksum checksum = check(&has, sum);
    if (checksum == WRONG)
        return XDP_PASS;
    if (said.header.type_policy >> 4 >= 5)
        return length < HEAD ? XDP_PASS : aggregate(frame, groups, group, sum, checksum);
    __u64 multicast = ONCE(group->multicast);
    if (multicast && length >= 16 && said.header.type_policy == 0x22 && said.header.size == 8 && said.header.flags == 0xc0)
        return feedback(groups, group, source(&has), (__u32)NET16(said.header.id) << 16 | NET16(said.header.order));
    if (!multicast || !is_ordered_request(&said.header))
        return XDP_PASS;
    COUNT(groups->taken);
    if (!(said.header.flags & 0x80) || admits(group, bpf_ktime_get_ns() - groups->zero)) {
        __u8 to[ETH_ALEN] = {1, 0, 0x5e, multicast >> 32 & 0x7f, multicast >> 24, multicast >> 16};
        __builtin_memcpy(has.ethernet.h_source, has.ethernet.h_dest, ETH_ALEN);
        __builtin_memcpy(has.ethernet.h_dest, to, ETH_ALEN);
        has.ip.daddr = NET32(multicast >> 16);
        has.ip.ttl = 1;
        has.udp.dest = NET16(multicast);
        seal(&has, length, sum, checksum);
    } else {
        COUNT(group->refused);
        said.header = (struct r2p2){0xcc, 8, 0x41, 0xc0, said.header.id, NET16(1)};
        said.word = NET32(0x44524f50); /* "DROP" */
        turn_round(&has);
        seal(&has, sizeof(said), sum_of(&said, sizeof(said), 0), checksum);
        if (bpf_xdp_adjust_tail(frame, HEADERS + sizeof(said) - whole) || bpf_xdp_store_bytes(frame, HEADERS, &said, sizeof(said)))
            return XDP_DROP;
    }
    return bpf_xdp_store_bytes(frame, 0, &has.ethernet, HEADERS) ? XDP_DROP : XDP_TX;
}

SEC("classifier") int copy(struct __sk_buff *packet)
{
    struct headers has;
    struct groups *groups = shared_memory();
    if (!groups || packet->vlan_present || bpf_skb_load_bytes(packet, 0, &has.ethernet, HEADERS) || has.ip.protocol != NOTED)
        return TC_NEXT;
    struct note note;
    __builtin_memcpy(&note, has.ethernet.h_source, ETH_ALEN);
    /* Any address of one card, until `route`. */
    __builtin_memset(has.ethernet.h_source, 0, ETH_ALEN);
    has.ip.protocol = IPPROTO_UDP;
    long length = payload_length(&has, packet->len);
    struct group *group = group_at(groups, destination(&has));
    if (length < 0 || !group)
        return TC_NEXT;
    if (note.aggregate) {
        /* From the head's round on; to move words changes no sum. */
        __be32 end[10 + SLOTS] = {};
        __u32 at = HEADERS + __builtin_offsetof(struct head, round);
        length = HEAD + 4 * SLOTS;
        if (bpf_skb_load_bytes(packet, at, &end[10], 4 * SLOTS) || bpf_skb_change_tail(packet, HEADERS + length, 0) ||
            bpf_skb_store_bytes(packet, at, end, sizeof(end), 0))
            return TC_ACT_SHOT;
    }
    turn_round(&has);
    packet->mark = OURS;
    for (int at = 0; at < SLOTS && at < note.voters; at++) {
        if (at == note.but)
            continue;
        __u64 to = ONCE(group->voters[at]);
        has.ip.daddr = NET32(to >> 16);
        has.udp.dest = NET16(to);
        seal(&has, length, note.sum, note.checksum);
        if (bpf_skb_store_bytes(packet, 0, &has.ethernet, HEADERS, 0) || bpf_clone_redirect(packet, packet->ifindex, 0))
            COUNT(groups->lost);
    }
    return TC_ACT_SHOT;
}

/* Routes and ARP stay the kernel's. */
SEC("classifier") int route(struct __sk_buff *packet)
{
    if (packet->mark != OURS)
        return TC_NEXT;
    packet->mark = 0;
    return bpf_redirect_neigh(packet->ifindex, 0, 0, 0);
}
