/* SPDX-License-Identifier: MIT OR Apache-2.0
 *
 * On an interface's way in: stands in for a replica between two of its turns (design HC17). deputy.rs has the rules of the gate;
 * hovercraft/src/deputy.rs says what a mandate is, and has the same decisions in Rust.
 */
#include "message.h"

HELPER(long, redirect, __u32 interface, __u64 flags);

#define RING 32
#define NAMES_MAX 64
#define NODES 16
#define ENTRIES_MAX 21
#define ANSWER NET16(1)
/* Of the gate; below them it counts the packets in the ring. */
#define OPEN 0x100
#define BUSY 0x200

struct mandate {
    __u64 leads, cluster_id, epoch, term, round, first_of_term, commit, last, last_max, counted, lacking, id;
    __u64 log_time, incarnation, applied, protocol;
    struct {
        __u64 incarnation, address;
    } peers[NODES];
    __u64 named;
    struct name {
        __u64 hash, session, number, ip[2], port;
    } names[NAMES_MAX];
};

struct entry {
    __be64 term, session, number, ip[2];
    /* Port 2, hash 8, kind and replier 1, length 3, number above the floor 2. */
    __be64 rest[2];
    __be64 stamp;
};

struct kept {
    __u64 from, length;
    struct head head;
    struct entry entries[ENTRIES_MAX];
};

struct post {
    __u64 own, gate, until;
    __u64 acks_kept, quorums, fast_acks;
    struct mandate mandate;
    struct kept ring[RING];
    /* Set by a datagram for `own`, and cleared by the process: proves that no other program ends the chain before this one. */
    __u64 reached;
};
SHARED(struct post)

/* Whether this is a write or a read of the term, as the replica's parser takes it, whose body the mandate names (HC1a). */
INLINE int holds(const struct mandate *mandate, const struct entry *entry)
{
    __u64 first = NET64(entry->rest[0]), second = NET64(entry->rest[1]);
    __u64 hash = first << 16 | second >> 48, kind = second >> 44 & 15, session = NET64(entry->session);
    if (NET64(entry->term) != mandate->term || NET64(entry->stamp) >> NUMBER_BITS || (kind & 6) != 2 || (kind & 8 && session))
        return 0;
    /* In a session the client's address is no part of the id. */
    __u64 client = session ? 0 : ~0ULL;
#pragma nounroll
    for (int at = 0; at < NAMES_MAX && at < ONCE(mandate->named); at++) {
        const struct name *name = &mandate->names[at];
        __u64 differs = (name->hash ^ hash) | (name->session ^ session) | (name->number ^ NET64(entry->number)) |
                        (name->ip[0] ^ (NET64(entry->ip[0]) & client)) | (name->ip[1] ^ (NET64(entry->ip[1]) & client)) |
                        (name->port ^ (first >> 48 & client));
        OPAQUE(differs);
        if (!differs)
            return 1;
    }
    return 0;
}

/* Not inlined, so that the verifier walks it once. */
__attribute__((noinline)) int holds_entry(__u64 slot, __u64 at)
{
    struct post *post = shared_memory();
    return post && slot < RING && at < ENTRIES_MAX && holds(&post->mandate, &post->ring[slot].entries[at]);
}

INLINE int is_ours(const struct mandate *mandate, const struct kept *kept)
{
    const struct head *head = &kept->head;
    __u64 sender = head->sender;
    OPAQUE(sender);
    if (sender >= NODES || head->way || !head->incarnation)
        return 0;
    return NET64(head->cluster_id) == mandate->cluster_id && NET64(head->epoch) == mandate->epoch && NET64(head->term) == mandate->term &&
           NET64(head->round) == mandate->round && NET64(head->incarnation) == mandate->peers[sender].incarnation &&
           kept->from == mandate->peers[sender].address &&
           !(NET64(head->previous_index | head->commit | head->log_time | head->applied) >> NUMBER_BITS);
}

/* All but the one that completes a majority (HC17d). */
INLINE int keeps_ack(struct post *post, const struct kept *kept)
{
    struct mandate *mandate = &post->mandate;
    const struct head *head = &kept->head;
    if (!is_ack(head) || kept->length != HEAD || head->count || head->flags || head->previous_term || head->first_of_term || head->commit)
        return 0;
    __u64 bit = 1ULL << head->sender;
    if (!mandate->lacking || NET64(head->previous_index) <= mandate->commit || mandate->counted & bit)
        return 1;
    mandate->counted |= bit;
    if (--mandate->lacking)
        return 1;
    COUNT(post->quorums);
    return 0;
}

/* One that continues the log, which has room for it and every body; writes its acknowledgement (HC17b, HC1b). */
INLINE int keeps_append(struct mandate *mandate, struct kept *kept, __u64 slot, struct head *ack)
{
    struct head *head = &kept->head;
    __u64 count = NET16(head->count), last = mandate->last + count;
    if (!is_append(head) || head->flags != ANSWER || !count || kept->length != HEAD + count * sizeof(struct entry))
        return 0;
    if (NET64(head->previous_index) != mandate->last || head->previous_term != head->term ||
        NET64(head->first_of_term) != mandate->first_of_term || last > mandate->last_max)
        return 0;
#pragma nounroll
    for (__u64 at = 0; at < ENTRIES_MAX && at < count; at++)
        if (!holds_entry(slot, at))
            return 0;
    mandate->last = last;
    head->flags = 0;
    *ack = (struct head){
        .r2p2 = R2P2(6), .version = VERSION, .kind = KIND_ACK, .sender = mandate->id,
        .cluster_id = head->cluster_id, .epoch = head->epoch, .term = head->term, .previous_index = NET64(last), .round = head->round,
        .log_time = NET64(mandate->log_time), .incarnation = NET64(mandate->incarnation), .applied = NET64(mandate->applied),
        .state_hash = NET64(mandate->protocol),
    };
    return 1;
}

/* The socket gets a copy that wants no answer. */
INLINE void wake(struct __sk_buff *packet)
{
    __be16 none = 0;
    if (!bpf_skb_store_bytes(packet, HEADERS + __builtin_offsetof(struct head, flags), &none, 2, 0) &&
        !bpf_l4_csum_replace(packet, AT(udp.check), ANSWER, none, BPF_F_MARK_MANGLED_0 | 2))
        bpf_clone_redirect(packet, packet->ifindex, BPF_F_INGRESS);
}

SEC("classifier") int deputy(struct __sk_buff *packet)
{
    struct headers has;
    struct head head;
    struct post *post = shared_memory();
    if (!post || packet->pkt_type || (!(ONCE(post->gate) & OPEN) && ONCE(post->reached)))
        return TC_NEXT;
    long length = read_headers(packet, &has);
    if (length < 0 || destination(&has) != post->own)
        return TC_NEXT;
    if (!ONCE(post->reached))
        ONCE(post->reached) = 1;
    if (!(ONCE(post->gate) & OPEN) || length < HEAD || bpf_skb_load_bytes(packet, HEADERS, &head, HEAD))
        return TC_NEXT;
    if (!is_ack(&head) && !(is_append(&head) && head.flags == ANSWER))
        return TC_NEXT;
    enum checksum checksum = check(&has, payload_sum(packet, bpf_skb_load_bytes, length));
    __u64 gate = ONCE(post->gate), slot = gate ^ OPEN;
    OPAQUE(slot);
    OPAQUE(length);
    if (checksum == WRONG || length < HEAD)
        return TC_NEXT;
    OPAQUE(length);
    if (length > HEAD + ENTRIES_MAX * sizeof(struct entry) || slot >= RING || !SWAP(post->gate, gate, gate | BUSY))
        return TC_NEXT;

    /* The look: until BUSY falls nobody else touches the mandate, or this slot. */
    struct mandate *mandate = &post->mandate;
    /* Before Linux 6.9 the verifier loses the bound of a value that was spilled to the stack before it was checked. */
    OPAQUE(slot);
    struct kept *kept = &post->ring[slot & (RING - 1)];
    kept->from = source(&has);
    kept->length = length;
    int leads = mandate->leads, wakes = NET64(head.commit) > mandate->commit;
    int keeps = !bpf_skb_load_bytes(packet, HEADERS, &kept->head, length) && bpf_ktime_get_ns() < post->until && is_ours(mandate, kept) &&
                (leads ? keeps_ack(post, kept) : keeps_append(mandate, kept, slot, &head));
    if (!keeps || !SWAP(post->gate, gate | BUSY, gate + 1)) {
        __sync_fetch_and_and(&post->gate, ~(__u64)BUSY);
        return TC_NEXT;
    }

    /* The answer: the packet is in the ring, and the replica takes it before anything else. */
    if (leads) {
        COUNT(post->acks_kept);
        return TC_ACT_SHOT;
    }
    COUNT(post->fast_acks);
    if (wakes)
        wake(packet);
    turn_round(&has);
    seal(&has, HEAD, sum_of(&head, HEAD, 0), checksum);
    if (bpf_skb_change_tail(packet, HEADERS + HEAD, 0) || bpf_skb_store_bytes(packet, 0, &has.ethernet, HEADERS, 0) ||
        bpf_skb_store_bytes(packet, HEADERS, &head, HEAD, 0))
        return TC_ACT_SHOT;
    return bpf_redirect(packet->ifindex, 0);
}
