/*
 * Preloaded into a node on net_af_packet. It gives the port the name and the known behaviour of the driver in $DRIVER, as
 * read from that driver's source. It shows how the node reacts, and nothing about the real driver.
 *
 *   net_ena      knows of its link only if the link interrupt was requested
 *   net_mute     never reports a link
 *   net_gve      has a largest MTU of 1460, and must be told its MTU before it starts
 *   net_netvsc   logs each link query, which is slow on the real device
 *   mlx5_pci     takes the host's traffic unless it is isolated, and then receives only what its flow rules match.
 *                It sets the MTU of the kernel interface
 *   net_mlx4     like mlx5_pci, without rules for IPv6
 *   net_mana     takes the host's traffic, and has no flow rules
 *   net_bonding  is the real driver. Transmit calls without a frame are logged. It polls its members' links, because tap
 *                advertises a link interrupt and never raises it
 *   net_iavf     for the members of a real bond. It has a VLAN filter, and logs each registration. A file `resetN` resets
 *                port N, and no device can be added while the file `absent` exists
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <rte_ethdev.h>
#include <rte_flow.h>

#define REAL(function) ((__typeof__(&function))dlsym(RTLD_NEXT, #function))
#define SAY(...) (fprintf(stderr, "stand-in: " __VA_ARGS__))

/* A flow rule, as the first bytes of a frame without IP options. */
struct rule {
	uint8_t value[64], mask[64];
};

static struct rule rules[8];
static unsigned int rule_count;
static bool has_link_interrupt, knows_mtu, is_isolated, is_started;
static struct {
	bool filters_vlans;
	rte_eth_dev_cb_fn on_reset;
	void *argument;
} functions[RTE_MAX_ETHPORTS];
static eth_rx_burst_t real_receive;
static eth_tx_burst_t real_transmit;

static bool is(const char *driver)
{
	return strcmp(getenv("DRIVER"), driver) == 0;
}

static bool is_bifurcated(void)
{
	return is("mlx5_pci") || is("net_mlx4") || is("net_mana");
}

static bool is_bond(uint16_t port)
{
	char name[RTE_ETH_NAME_MAX_LEN];

	return rte_eth_dev_get_name_by_port(port, name) == 0 && strstr(name, "net_bonding");
}

static bool is_virtual_function(uint16_t port)
{
	return is("net_iavf") && !is_bond(port);
}

int rte_eth_dev_info_get(uint16_t port, struct rte_eth_dev_info *info)
{
	static const uint32_t link_interrupt = RTE_ETH_DEV_INTR_LSC;
	int status = REAL(rte_eth_dev_info_get)(port, info);

	if (is_virtual_function(port))
		info->rx_offload_capa |= RTE_ETH_RX_OFFLOAD_VLAN_FILTER;
	if (!is("net_bonding") && !is_bond(port))
		info->driver_name = getenv("DRIVER");
	else if (status == 0)
		*(uint32_t *)info->dev_flags &= ~RTE_ETH_DEV_INTR_LSC;
	if (is("net_ena"))
		info->dev_flags = &link_interrupt;
	if (is("net_gve")) {
		info->max_mtu = 1460;
		info->max_rx_pktlen = 1474;
	}
	return status;
}

int rte_eth_dev_configure(uint16_t port, uint16_t rx, uint16_t tx, const struct rte_eth_conf *wanted)
{
	struct rte_eth_conf possible = *wanted;

	has_link_interrupt = wanted->intr_conf.lsc;
	possible.intr_conf.lsc = 0;
	if (is_virtual_function(port)) {
		functions[port].filters_vlans = wanted->rxmode.offloads & RTE_ETH_RX_OFFLOAD_VLAN_FILTER;
		possible.rxmode.offloads &= ~RTE_ETH_RX_OFFLOAD_VLAN_FILTER;
	}
	if (is_bifurcated()) {
		SAY("the interface gets the MTU %u\n", wanted->rxmode.mtu);
		possible.rxmode.mtu = RTE_ETHER_MTU;
	}
	return REAL(rte_eth_dev_configure)(port, rx, tx, &possible);
}

int rte_eth_dev_set_mtu(uint16_t port, uint16_t mtu)
{
	knows_mtu = !is_started;
	return REAL(rte_eth_dev_set_mtu)(port, mtu);
}

int rte_eth_dev_vlan_filter(uint16_t port, uint16_t vlan, int on)
{
	if (!functions[port].filters_vlans || !on)
		return REAL(rte_eth_dev_vlan_filter)(port, vlan, on);
	SAY("port %u passes VLAN %u\n", port, vlan);
	return 0;
}

int rte_eth_dev_callback_register(uint16_t port, enum rte_eth_event_type event, rte_eth_dev_cb_fn call, void *argument)
{
	if (event == RTE_ETH_EVENT_INTR_RESET && port < RTE_MAX_ETHPORTS) {
		functions[port].on_reset = call;
		functions[port].argument = argument;
	}
	return REAL(rte_eth_dev_callback_register)(port, event, call, argument);
}

int rte_dev_probe(const char *device)
{
	return access("absent", F_OK) == 0 ? -ENODEV : REAL(rte_dev_probe)(device);
}

static void raise_resets(void)
{
	for (uint16_t port = 0; port < RTE_MAX_ETHPORTS; port++) {
		char file[16];

		snprintf(file, sizeof(file), "reset%u", port);
		if (functions[port].on_reset != NULL && unlink(file) == 0)
			functions[port].on_reset(port, RTE_ETH_EVENT_INTR_RESET, functions[port].argument, NULL);
	}
}

int rte_eth_link_get_nowait(uint16_t port, struct rte_eth_link *link)
{
	int status = REAL(rte_eth_link_get_nowait)(port, link);

	if (is("net_mute") || (is("net_ena") && !has_link_interrupt))
		link->link_status = RTE_ETH_LINK_DOWN;
	if (is("net_iavf"))
		raise_resets();
	if (is("net_netvsc"))
		SAY("link query\n");
	return status;
}

int rte_flow_isolate(uint16_t port __rte_unused, int set, struct rte_flow_error *error)
{
	if (is("net_mana") || is_started)
		return rte_flow_error_set(error, ENOTSUP, RTE_FLOW_ERROR_TYPE_UNSPECIFIED, NULL, "no isolation");
	is_isolated = set;
	return 0;
}

struct rte_flow *rte_flow_create(uint16_t port __rte_unused, const struct rte_flow_attr *attributes,
	const struct rte_flow_item *item, const struct rte_flow_action *actions, struct rte_flow_error *error)
{
	static const size_t lengths[] = {
		[RTE_FLOW_ITEM_TYPE_ETH] = 14, [RTE_FLOW_ITEM_TYPE_IPV4] = 20,
		[RTE_FLOW_ITEM_TYPE_IPV6] = 40, [RTE_FLOW_ITEM_TYPE_UDP] = 8,
	};
	struct rule *rule = &rules[rule_count];

	if (!is_started || !attributes->ingress || actions->type != RTE_FLOW_ACTION_TYPE_QUEUE || rule_count == RTE_DIM(rules))
		abort();
	for (size_t at = 0; item->type != RTE_FLOW_ITEM_TYPE_END; at += lengths[item++->type]) {
		if (item->type == RTE_FLOW_ITEM_TYPE_IPV6 && is("net_mlx4")) {
			rte_flow_error_set(error, ENOTSUP, RTE_FLOW_ERROR_TYPE_ITEM, item, "item not supported");
			return NULL;
		}
		memcpy(rule->value + at, item->spec, lengths[item->type]);
		memcpy(rule->mask + at, item->mask, lengths[item->type]);
		if (item->type == RTE_FLOW_ITEM_TYPE_UDP)
			SAY("a rule for UDP port %u\n", rte_be_to_cpu_16(((const struct rte_udp_hdr *)item->spec)->dst_port));
	}
	rule_count++;
	return (struct rte_flow *)rule;
}

static bool is_steered(const uint8_t *frame)
{
	for (const struct rule *rule = rules; rule < rules + rule_count; rule++) {
		uint8_t differs = 0;

		for (size_t at = 0; at < sizeof(rule->mask); at++)
			differs |= (frame[at] ^ rule->value[at]) & rule->mask[at];
		if (!differs)
			return true;
	}
	return false;
}

static uint16_t receive_steered(void *queue, struct rte_mbuf **frames, uint16_t room)
{
	uint16_t count = real_receive(queue, frames, room), kept = 0;

	for (uint16_t i = 0; i < count; i++) {
		if (is_steered(rte_pktmbuf_mtod(frames[i], uint8_t *)))
			frames[kept++] = frames[i];
		else
			rte_pktmbuf_free(frames[i]);
	}
	return kept;
}

static uint16_t transmit_logged(void *queue, struct rte_mbuf **frames, uint16_t count)
{
	if (count == 0)
		SAY("empty transmit call\n");
	return real_transmit(queue, frames, count);
}

int rte_eth_dev_start(uint16_t port)
{
	struct rte_eth_fp_ops *calls = &rte_eth_fp_ops[port];
	int status = is("net_gve") && !knows_mtu ? -EINVAL : REAL(rte_eth_dev_start)(port);

	is_started = true;
	if (is_bifurcated() && !is_isolated)
		SAY("the host loses its traffic\n");
	if (is_isolated) {
		real_receive = calls->rx_pkt_burst;
		calls->rx_pkt_burst = receive_steered;
	}
	if (is_bond(port)) {
		real_transmit = calls->tx_pkt_burst;
		calls->tx_pkt_burst = transmit_logged;
	}
	return status;
}
