// What both targets do with a packet that comes in, and with each copy that leaves.

control Core(inout headers_t headers, inout local_t local) {
#ifdef AGGREGATES
    Aggregator() aggregator;
#endif
#ifdef ADMITS
    Admission() admission;
#endif
#ifdef COUNTS
    Counted() received;
#endif

    action is_for(bit<8> number, bit<16> members) {
        local.group = number;
        local.copies = members;
    }

    // A group's switch has an address and a port, as a server.
    table groups {
        key = {
            headers.ipv4.to: exact @name("address");
            headers.udp.to: exact @name("port");
        }
        actions = { is_for; }
        size = GROUPS;
    }

    action is(what_t what) {
        local.what = what;
    }

    // Messages between nodes that say something to a switch. What goes by it has a ticket whose numbers can be.
    table messages {
        key = {
            headers.node.version: ternary;
            headers.node.kind: ternary;
            headers.r2p2.type: ternary;
            headers.node.term_upper: ternary;
            headers.node.way: ternary;
            headers.node.number: ternary;
            headers.node.index: ternary;
            headers.node.epoch[63:62]: ternary;
            headers.node.previous_index[63:62]: ternary;
        }
        actions = { is; }
        ENTRIES(128)
        const entries = {
            MESSAGES
        }
    }

    action asks(what_t what, bit<1> ordered) {
        local.what = what;
        local.ordered = ordered;
    }

    // What clients and repliers say: docs/internals/wire.md.
    table packets {
        key = {
            headers.r2p2.magic: ternary;
            headers.r2p2.size: ternary;
            headers.r2p2.type: ternary;
            headers.r2p2.policy: ternary;
            headers.r2p2.flags: ternary;
            headers.r2p2.order: ternary;
            headers.udp.length: ternary;
        }
        actions = { asks; }
        ENTRIES(32)
        const entries = {
            PACKET_KINDS
        }
    }

    action resolve(mac_t mac) {
        headers.ethernet.to = headers.ethernet.from;
        headers.ethernet.from = mac;
        headers.arp.what = ARP_REPLY;
        headers.arp.to_mac = headers.arp.from_mac;
        headers.arp.from_mac = mac;
        address_t own = headers.arp.to;
        headers.arp.to = headers.arp.from;
        headers.arp.from = own;
        local.way = WAY_BACK;
    }

    // Who asks for a switch's own address.
    table own {
        key = {
            headers.arp.what: exact @name("what");
            headers.arp.to: exact @name("address");
        }
        actions = { resolve; }
        size = GROUPS;
    }

    action leave_by(bit<9> port) {
        local.port = port;
        local.way = WAY_PORT;
    }

    action leave_as_copies(bit<16> copies) {
        local.copies = copies;
        local.way = WAY_COPIES;
    }

    // Ordinary forwarding.
    table hosts {
        key = { headers.ethernet.to: exact @name("mac"); }
        actions = { leave_by; }
        size = HOSTS;
    }

    // Broadcast and multicast go to all ports. Unknown unicast spares the ports that have only members.
    table floods {
        key = { headers.ethernet.to[40:40]: exact @name("is_group"); }
        actions = { leave_as_copies; }
        ENTRIES(2)
        const entries = {
            1: leave_as_copies(EVERYWHERE);
            0: leave_as_copies(UNLISTED);
        }
    }

    apply {
        if (headers.node.isValid()) {
            messages.apply();
        } else if (headers.r2p2.isValid()) {
            packets.apply();
        }
        if (headers.udp.isValid()) {
            groups.apply();
        } else if (headers.arp.isValid()) {
            own.apply();
        }
        if (local.group == 0) {
            if (local.way == WAY_NOWHERE) {
                if (!hosts.apply().hit) {
                    floods.apply();
                }
            }
        } else {
#ifdef COUNTS
            received.apply(local.group, local.what);
#endif
#ifdef AGGREGATES
            if (local.what == WHAT_ORDER || local.what == WHAT_APPEND || local.what == WHAT_ACK) {
                aggregator.apply(headers, local);
            }
#endif
#ifdef ADMITS
            if (local.what == WHAT_IN_SYSTEM || local.what == WHAT_FINISHED || local.what == WHAT_SINGLE
                    || local.what == WHAT_FIRST || local.what == WHAT_LATER) {
                admission.apply(headers, local);
            }
#endif
        }
    }
}

// Addresses of what leaves: of an answer, and of each copy for a member, by its id.
control Leaving(
        inout ethernet_t ethernet, inout ipv4_t ipv4, inout udp_t udp,
        in way_t way, in bit<8> group, in bit<32> recipients, in bit<16> id, inout bit<1> leaves) {
#ifdef COUNTS
    Counted() sent;
#endif

    // Back to who sent it, from the switch's own address.
    action turn_around() {
        mac_t mac = ethernet.to;
        ethernet.to = ethernet.from;
        ethernet.from = mac;
        address_t address = ipv4.to;
        ipv4.to = ipv4.from;
        ipv4.from = address;
        port_t port = udp.to;
        udp.to = udp.from;
        udp.from = port;
    }

    // From the switch's own address as well: to it members answer.
    action to_member(mac_t mac, address_t address, port_t port) {
        ethernet.from = ethernet.to;
        ipv4.from = ipv4.to;
        udp.from = udp.to;
        ethernet.to = mac;
        ipv4.to = address;
        udp.to = port;
    }

    table members {
        key = {
            group: exact @name("group");
            id: exact @name("id");
        }
        actions = { to_member; }
        size = MEMBERS;
    }

    action is_recipient() {
        leaves = 1;
    }

    table recipients_of {
        key = {
            way: exact;
            id: exact;
            recipients: ternary;
        }
        actions = { is_recipient; }
        ENTRIES(32)
        const entries = {
            RECIPIENTS
        }
    }

    apply {
        if (way == WAY_VOTERS || way == WAY_OTHERS) {
            leaves = 0;
            recipients_of.apply();
            members.apply();
        } else if (way == WAY_BACK && group != 0) {
            turn_around();
        }
#ifdef COUNTS
        if (group != 0 && leaves == 1) {
            sent.apply(group, way);
        }
#endif
    }
}
