/* SPDX-License-Identifier: MIT OR Apache-2.0
 *
 * What BPF programs need for UDP over IPv4 on Ethernet: headers, checksums, and memory that they share with their process.
 */
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/pkt_cls.h>
#include <linux/udp.h>

#define SEC(name) __attribute__((section(name), used))
#define INLINE static inline __attribute__((always_inline, unused))
#define NET16 __builtin_bswap16
#define NET32 __builtin_bswap32
#define NET64 __builtin_bswap64
#define ONCE(word) (*(volatile __u64 *)&(word))
#define COUNT(word) __sync_fetch_and_add(&(word), 1)
#define SWAP(word, old, new) (__sync_val_compare_and_swap(&(word), old, new) == (old))
/* The compiler forgets what it knows of a value, so that the verifier sees the bounds that follow. */
#define OPAQUE(value) asm volatile("" : "+r"(value))
/* On to the interface's next program, and then on its way. */
#define TC_NEXT TC_ACT_UNSPEC

#define HELPER(result, name, ...) static result (*const bpf_##name)(__VA_ARGS__) __attribute__((unused)) = (void *)BPF_FUNC_##name
HELPER(void *, map_lookup_elem, void *map, const void *key);
HELPER(__u64, ktime_get_ns, void);
HELPER(long, skb_load_bytes, void *packet, __u32 at, void *to, __u32 length);
HELPER(long, skb_store_bytes, void *packet, __u32 at, const void *from, __u32 length, __u64 flags);
HELPER(long, l3_csum_replace, void *packet, __u32 at, __u64 from, __u64 to, __u64 size);
HELPER(long, l4_csum_replace, void *packet, __u32 at, __u64 from, __u64 to, __u64 flags);
HELPER(long, clone_redirect, void *packet, __u32 interface, __u64 flags);

/* The map `shared`: one struct of 64-bit words, which the process has in its memory, too (`Program::shared`). */
#define SHARED(of)                                  \
    struct {                                        \
        int (*type)[BPF_MAP_TYPE_ARRAY];            \
        int (*map_flags)[BPF_F_MMAPABLE];           \
        int (*max_entries)[1];                      \
        __u32 *key;                                 \
        of *value;                                  \
    } shared SEC(".maps");                          \
    INLINE of *shared_memory(void)                  \
    {                                               \
        __u32 only = 0;                             \
        return bpf_map_lookup_elem(&shared, &only); \
    }

/* A frame's first HEADERS bytes, from `ethernet` on. */
struct headers {
    __u16 alignment;
    struct ethhdr ethernet;
    struct iphdr ip;
    struct udphdr udp;
};
#define HEADERS 42
#define AT(field) (__builtin_offsetof(struct headers, field) - 2)

/* Address and port in a word, as `bpf::word_of` has them. */
INLINE __u64 source(const struct headers *of)
{
    return (__u64)NET32(of->ip.saddr) << 16 | NET16(of->udp.source);
}

INLINE __u64 destination(const struct headers *of)
{
    return (__u64)NET32(of->ip.daddr) << 16 | NET16(of->udp.dest);
}

/* Bytes of payload in a frame of this length; negative for anything but one whole datagram. */
INLINE long payload_length(const struct headers *of, __u32 frame)
{
    long length = NET16(of->ip.tot_len);
    if (of->ethernet.h_proto != NET16(ETH_P_IP) || of->ip.version != 4 || of->ip.ihl != 5 || of->ip.protocol != IPPROTO_UDP)
        return -1;
    if (of->ip.frag_off & NET16(0x3fff) || NET16(of->udp.len) + 20 != length || length + ETH_HLEN > frame)
        return -1;
    return length - 28;
}

/* Reads the headers; as `payload_length`. */
INLINE long read_headers(struct __sk_buff *packet, struct headers *to)
{
    if (bpf_skb_load_bytes(packet, 0, &to->ethernet, HEADERS) || packet->gso_size || packet->vlan_present)
        return -1;
    return payload_length(to, packet->len);
}

/* Gives a packet another destination. The helpers know whether its checksum is done, or left to the card. Not zero: it is spoilt. */
INLINE long readdress(struct __sk_buff *packet, struct headers *has, __u64 to)
{
    __be32 ip = NET32(to >> 16);
    __be16 port = NET16(to);
    long failed = bpf_l3_csum_replace(packet, AT(ip.check), has->ip.daddr, ip, 4);
    failed |= bpf_l4_csum_replace(packet, AT(udp.check), has->ip.daddr, ip, BPF_F_PSEUDO_HDR | BPF_F_MARK_MANGLED_0 | 4);
    failed |= bpf_l4_csum_replace(packet, AT(udp.check), has->udp.dest, port, BPF_F_MARK_MANGLED_0 | 2);
    has->ip.daddr = ip;
    has->udp.dest = port;
    failed |= bpf_skb_store_bytes(packet, AT(ip.daddr), &ip, 4, 0);
    return failed | bpf_skb_store_bytes(packet, AT(udp.dest), &port, 2, 0);
}
