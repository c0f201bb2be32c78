/* For the processor sets of <sched.h>. */
#define _GNU_SOURCE
/* DPDK 23.11 marks the renamed functions of bonds as experimental. */
#define ALLOW_EXPERIMENTAL_API
#include <errno.h>
#include <string.h>

#include <rte_bus.h>
#include <rte_dev.h>
#include <rte_devargs.h>
#include <rte_eal.h>
#include <rte_errno.h>
#include <rte_ethdev.h>
#include <rte_flow.h>
#include <rte_lcore.h>
#include <rte_log.h>
#include <rte_mbuf_pool_ops.h>
#include <rte_version.h>

#include "shim.h"

/* Header and check sequence, as rte_eth_dev_configure counts. */
#define ETHERNET_OVERHEAD (RTE_ETHER_HDR_LEN + RTE_ETHER_CRC_LEN)

int shim_errno(void)
{
	return rte_errno;
}

unsigned int shim_lcore_id(void)
{
	return rte_lcore_id();
}

unsigned int shim_lcore_cpus(unsigned int lcore, uint32_t *cpus, unsigned int room)
{
	rte_cpuset_t set = rte_lcore_cpuset(lcore);
	unsigned int count = 0;

	for (uint32_t cpu = 0; cpu < CPU_SETSIZE && count < room; cpu++)
		if (CPU_ISSET(cpu, &set))
			cpus[count++] = cpu;
	return count;
}

int shim_log_to(FILE *stream)
{
	return rte_openlog_stream(stream);
}

struct rte_mbuf *shim_mbuf_alloc(struct rte_mempool *pool)
{
	return rte_pktmbuf_alloc(pool);
}

int shim_mbuf_alloc_bulk(struct rte_mempool *pool, struct rte_mbuf **mbufs, unsigned int count)
{
	return rte_pktmbuf_alloc_bulk(pool, mbufs, count);
}

bool shim_pool_has(struct rte_mempool *pool, unsigned int count)
{
	const struct rte_mempool_cache *own = rte_mempool_default_cache(pool, rte_lcore_id());
	unsigned int cached = own == NULL ? 0 : own->len;

	/* As rte_mempool_ops_get_count() does, which no library exports. */
	return cached >= count || cached + rte_mempool_get_ops(pool->ops_index)->get_count(pool) >= count;
}

bool shim_has_pool_driver(void)
{
	for (uint32_t i = 0; i < rte_mempool_ops_table.num_ops; i++)
		if (strcmp(rte_mempool_ops_table.ops[i].name, rte_mbuf_best_mempool_ops()) == 0)
			return true;
	return false;
}

void shim_mbuf_free(struct rte_mbuf *mbuf)
{
	rte_pktmbuf_free(mbuf);
}

void shim_mbuf_free_bulk(struct rte_mbuf **mbufs, unsigned int count)
{
	struct rte_mempool *pool = mbufs[0]->pool;

	for (unsigned int i = 0; i < count; i++) {
		const struct rte_mbuf *mbuf = mbufs[i];

		if (mbuf->pool != pool || mbuf->nb_segs != 1 || !RTE_MBUF_DIRECT(mbuf) || rte_mbuf_refcnt_read(mbuf) != 1) {
			rte_pktmbuf_free_bulk(mbufs, count);
			return;
		}
	}
	/* The pool takes such buffers as they are. */
	if (count == 1)
		rte_mempool_put(pool, mbufs[0]);
	else
		rte_mempool_put_bulk(pool, (void **)mbufs, count);
}

void shim_mbuf_reference(struct rte_mbuf *mbuf, int16_t more)
{
	rte_mbuf_refcnt_update(mbuf, more);
}

uint16_t shim_mbuf_references(const struct rte_mbuf *mbuf)
{
	return rte_mbuf_refcnt_read(mbuf);
}

const void *shim_mbuf_read(const struct rte_mbuf *mbuf, uint32_t offset, uint32_t len, void *copy)
{
	return rte_pktmbuf_read(mbuf, offset, len, copy);
}

int shim_port_info(uint16_t port, struct shim_port_info *info)
{
	struct rte_eth_dev_info theirs;
	int status = rte_eth_dev_info_get(port, &theirs);

	if (status != 0)
		return status;
	memset(info, 0, sizeof(*info));
	info->driver = theirs.driver_name;
	info->socket = rte_eth_dev_socket_id(port);
	info->min_mtu = theirs.min_mtu;
	info->max_mtu = theirs.max_mtu;
	/* Some drivers tell the longest frame only. */
	if (theirs.max_mtu == UINT16_MAX && theirs.max_rx_pktlen > ETHERNET_OVERHEAD &&
	    theirs.max_rx_pktlen - ETHERNET_OVERHEAD < UINT16_MAX)
		info->max_mtu = theirs.max_rx_pktlen - ETHERNET_OVERHEAD;
	info->max_rx_queues = theirs.max_rx_queues;
	info->max_tx_queues = theirs.max_tx_queues;
	info->rx_descriptors_max = theirs.rx_desc_lim.nb_max;
	info->tx_descriptors_max = theirs.tx_desc_lim.nb_max;
	info->max_rx_segments = theirs.rx_desc_lim.nb_seg_max;
	info->max_tx_segments = theirs.tx_desc_lim.nb_seg_max;
	info->rx_offloads = theirs.rx_offload_capa;
	info->tx_offloads = theirs.tx_offload_capa;
	info->link_interrupt = theirs.dev_flags != NULL && (*theirs.dev_flags & RTE_ETH_DEV_INTR_LSC) != 0;
	info->removal_interrupt = theirs.dev_flags != NULL && (*theirs.dev_flags & RTE_ETH_DEV_INTR_RMV) != 0;
	return 0;
}

int shim_port_device(uint16_t port, char *device, size_t device_room, char *bus, size_t bus_room)
{
	struct rte_eth_dev_info info;
	const struct rte_devargs *arguments;
	const char *text;
	int status = rte_eth_dev_info_get(port, &info);

	if (status != 0)
		return status;
	if (info.device == NULL)
		return -ENODEV;
	arguments = rte_dev_devargs(info.device);
	text = arguments == NULL || arguments->args == NULL ? "" : arguments->args;
	snprintf(device, device_room, "%s%s%s", rte_dev_name(info.device), *text == '\0' ? "" : ",", text);
	snprintf(bus, bus_room, "%s", rte_bus_name(rte_dev_bus(info.device)));
	return 0;
}

int shim_port_configure(uint16_t port, const struct shim_port_setup *setup)
{
	struct rte_eth_conf theirs;

	memset(&theirs, 0, sizeof(theirs));
	theirs.rxmode.mtu = setup->mtu;
	theirs.rxmode.offloads = setup->rx_offloads;
	theirs.txmode.offloads = setup->tx_offloads;
	theirs.intr_conf.lsc = setup->link_interrupt;
	theirs.intr_conf.rmv = setup->removal_interrupt;
	return rte_eth_dev_configure(port, setup->rx_queues, setup->tx_queues, &theirs);
}

int shim_rx_queue(uint16_t port, uint16_t queue, uint16_t descriptors, uint64_t offloads, struct rte_mempool *pool)
{
	struct rte_eth_dev_info info;
	int status = rte_eth_dev_info_get(port, &info);

	if (status != 0)
		return status;
	/* Offloads of the whole port, such as the VLAN filter, are in force already. */
	info.default_rxconf.offloads = offloads & info.rx_queue_offload_capa;
	return rte_eth_rx_queue_setup(port, queue, descriptors, rte_eth_dev_socket_id(port), &info.default_rxconf, pool);
}

int shim_tx_queue(uint16_t port, uint16_t queue, uint16_t descriptors, uint64_t offloads)
{
	struct rte_eth_dev_info info;
	int status = rte_eth_dev_info_get(port, &info);

	if (status != 0)
		return status;
	info.default_txconf.offloads = offloads;
	return rte_eth_tx_queue_setup(port, queue, descriptors, rte_eth_dev_socket_id(port), &info.default_txconf);
}

int shim_port_stats(uint16_t port, struct shim_port_stats *stats)
{
	struct rte_eth_stats theirs;
	int status = rte_eth_stats_get(port, &theirs);

	if (status != 0)
		return status;
	stats->received = theirs.ipackets;
	stats->sent = theirs.opackets;
	stats->missed = theirs.imissed;
	stats->errors_in = theirs.ierrors;
	stats->errors_out = theirs.oerrors;
	stats->no_buffer = theirs.rx_nombuf;
	return 0;
}

int shim_link_nowait(uint16_t port, struct shim_link *link)
{
	struct rte_eth_link theirs;
	int status;

	memset(&theirs, 0, sizeof(theirs));
	status = rte_eth_link_get_nowait(port, &theirs);
	if (status != 0)
		return status;
	link->megabits = theirs.link_speed;
	link->is_up = theirs.link_status == RTE_ETH_LINK_UP;
	link->full_duplex = theirs.link_duplex == RTE_ETH_LINK_FULL_DUPLEX;
	return 0;
}

int shim_port_mac(uint16_t port, uint8_t mac[6])
{
	struct rte_ether_addr theirs;
	int status = rte_eth_macaddr_get(port, &theirs);

	if (status == 0)
		memcpy(mac, theirs.addr_bytes, sizeof(theirs.addr_bytes));
	return status;
}

int shim_port_groups(uint16_t port, const uint8_t *macs, uint32_t count)
{
	struct rte_ether_addr theirs[64];

	if (count > 64)
		return -EINVAL;
	for (uint32_t i = 0; i < count; i++)
		memcpy(theirs[i].addr_bytes, macs + 6 * i, 6);
	return rte_eth_dev_set_mc_addr_list(port, theirs, count);
}

unsigned int shim_port_interface(uint16_t port)
{
	struct rte_eth_dev_info info;

	return rte_eth_dev_info_get(port, &info) == 0 ? info.if_index : 0;
}

int shim_port_isolate(uint16_t port, const char **message)
{
	struct rte_flow_error error = { 0 };
	int status = rte_flow_isolate(port, 1, &error);

	*message = error.message;
	return status;
}

int shim_port_steer(uint16_t port, const struct shim_flow *flow, const char **message)
{
	/* Each pair is a value and its mask. */
	struct rte_flow_item_eth eth[2] = { 0 };
	struct rte_flow_item_vlan vlan[2] = { 0 };
	struct rte_flow_item_ipv4 ipv4[2] = { 0 };
	struct rte_flow_item_ipv6 ipv6[2] = { 0 };
	struct rte_flow_item_udp udp[2] = { 0 };
	struct rte_flow_item pattern[5] = { 0 }, *next = pattern;
	const struct rte_flow_attr attributes = { .ingress = 1 };
	const struct rte_flow_action_queue queue = { .index = 0 };
	const struct rte_flow_action actions[] = {
		{ .type = RTE_FLOW_ACTION_TYPE_QUEUE, .conf = &queue },
		{ .type = RTE_FLOW_ACTION_TYPE_END },
	};
	struct rte_flow_error error = { 0 };

#define MATCH(kind, pair, field, value) do { \
		memcpy(&pair[0].hdr.field, value, sizeof(pair[0].hdr.field)); \
		memset(&pair[1].hdr.field, 0xff, sizeof(pair[1].hdr.field)); \
		*next++ = (struct rte_flow_item){ .type = RTE_FLOW_ITEM_TYPE_##kind, .spec = &pair[0], .mask = &pair[1] }; \
	} while (0)

	/* mlx4 accepts no rule without a MAC address. */
	MATCH(ETH, eth, dst_addr, flow->mac);
	if (flow->vlan != 0) {
		MATCH(VLAN, vlan, vlan_tci, &(rte_be16_t){ rte_cpu_to_be_16(flow->vlan) });
		/* Any priority. */
		vlan[1].hdr.vlan_tci = RTE_BE16(0x0fff);
	}
	if (flow->is_ipv6)
		MATCH(IPV6, ipv6, dst_addr, flow->address);
	else
		MATCH(IPV4, ipv4, dst_addr, flow->address);
	if (flow->udp_port != 0)
		MATCH(UDP, udp, dst_port, &(rte_be16_t){ rte_cpu_to_be_16(flow->udp_port) });
#undef MATCH
	next->type = RTE_FLOW_ITEM_TYPE_END;

	/* Closing the port removes the rule. */
	if (rte_flow_create(port, &attributes, pattern, actions, &error) != NULL)
		return 0;
	*message = error.message;
	return -1;
}

#ifdef RTE_NET_BOND
#include <rte_eth_bond.h>

#if RTE_VERSION < RTE_VERSION_NUM(23, 11, 0, 0)
#define rte_eth_bond_member_add rte_eth_bond_slave_add
#define rte_eth_bond_member_remove rte_eth_bond_slave_remove
#define rte_eth_bond_members_get rte_eth_bond_slaves_get
#define rte_eth_bond_active_members_get rte_eth_bond_active_slaves_get
#endif

/* Vector drivers receive nothing into a shorter array. */
#define BURST 32

int shim_bond_members(uint16_t port, uint16_t members[RTE_MAX_ETHPORTS])
{
	return rte_eth_bond_members_get(port, members, RTE_MAX_ETHPORTS);
}

int shim_bond_add(uint16_t port, uint16_t member)
{
	return rte_eth_bond_member_add(port, member);
}

int shim_bond_remove(uint16_t port, uint16_t member)
{
	return rte_eth_bond_member_remove(port, member);
}

int shim_bond_state(uint16_t port, struct shim_bond *bond)
{
	uint16_t ports[RTE_MAX_ETHPORTS];
	int members = rte_eth_bond_members_get(port, ports, RTE_DIM(ports));
	int active = rte_eth_bond_active_members_get(port, ports, RTE_DIM(ports));
	int primary = rte_eth_bond_primary_get(port);

	if (members < 0 || active < 0 || primary < 0)
		return -EINVAL;
	*bond = (struct shim_bond){ .members = members, .active = active, .primary = primary };
	return 0;
}

bool shim_bond_uses_lacp(uint16_t port)
{
	return rte_eth_bond_mode_get(port) == BONDING_MODE_8023AD;
}

unsigned int shim_bond_discard(uint16_t port)
{
	uint16_t members[RTE_MAX_ETHPORTS], polled[RTE_MAX_ETHPORTS];
	struct rte_mbuf *frames[BURST];
	int count = rte_eth_bond_members_get(port, members, RTE_DIM(members));
	int mode = rte_eth_bond_mode_get(port), polled_count = 1;
	unsigned int discarded = 0;

	if (mode == BONDING_MODE_ACTIVE_BACKUP || mode == BONDING_MODE_TLB)
		polled[0] = rte_eth_bond_primary_get(port);
	else
		polled_count = rte_eth_bond_active_members_get(port, polled, RTE_DIM(polled));
	for (int i = 0; i < count; i++) {
		bool is_polled = false;
		uint16_t received;

		for (int j = 0; j < polled_count; j++)
			is_polled |= polled[j] == members[i];
		if (is_polled)
			continue;
		received = rte_eth_rx_burst(members[i], 0, frames, BURST);
		rte_pktmbuf_free_bulk(frames, received);
		discarded += received;
	}
	return discarded;
}
#else
int shim_bond_members(uint16_t port __rte_unused, uint16_t members[RTE_MAX_ETHPORTS] __rte_unused)
{
	return -ENOTSUP;
}

int shim_bond_add(uint16_t port __rte_unused, uint16_t member __rte_unused)
{
	return -ENOTSUP;
}

int shim_bond_remove(uint16_t port __rte_unused, uint16_t member __rte_unused)
{
	return -ENOTSUP;
}

int shim_bond_state(uint16_t port __rte_unused, struct shim_bond *bond __rte_unused)
{
	return -ENOTSUP;
}

bool shim_bond_uses_lacp(uint16_t port __rte_unused)
{
	return false;
}

unsigned int shim_bond_discard(uint16_t port __rte_unused)
{
	return 0;
}
#endif

unsigned int shim_ring_put(struct rte_ring *ring, void *const *objects, unsigned int count)
{
	return rte_ring_enqueue_burst(ring, objects, count, NULL);
}

unsigned int shim_ring_count(const struct rte_ring *ring)
{
	return rte_ring_count(ring);
}

unsigned int shim_ring_take(struct rte_ring *ring, void **objects, unsigned int count)
{
	return rte_ring_dequeue_burst(ring, objects, count, NULL);
}
