// The switch for BMv2's simple_switch.
//
//   p4c-bm2-ss hovercraft_v1model.p4 -o hovercraft.json

#include <core.p4>
#include <v1model.p4>

// Its compiler counts the entries of a table itself.
#define ENTRIES(count)
#define ZERO = 0
#define AGGREGATES
#define ADMITS
#define COUNTS
#include "common/constants.p4"
#include "common/headers.p4"

// Microseconds to ticks of 1,024 of them. They begin high, so that registers of zeros are old.
#define TICKS(time) (bit<32>)(time >> 10) + 0x80000000
// A second.
#define FORSAKEN 977

#include "v1model/registers.p4"
#include "common/aggregator.p4"
#include "common/admission.p4"
#include "common/switch.p4"

// What its checksum is of.
#define IPV4 { \
    headers.ipv4.version_length, headers.ipv4.class, headers.ipv4.length, headers.ipv4.id, headers.ipv4.fragment, \
    headers.ipv4.life, headers.ipv4.protocol, headers.ipv4.from, headers.ipv4.to }

struct metadata_t {
    onward_t onward;
}

parser Taken(packet_in packet, out headers_t headers, inout metadata_t metadata, inout standard_metadata_t standard) {
    state start {
        transition parse_ethernet;
    }

#define CHECKSUM_BEGINS
#define CHECKSUM_ENDS
#include "common/parser.p4"
}

control Verified(inout headers_t headers, inout metadata_t metadata) {
    apply {
        verify_checksum(headers.udp.isValid(), IPV4, headers.ipv4.checksum, HashAlgorithm.csum16);
    }
}

control Coming(inout headers_t headers, inout metadata_t metadata, inout standard_metadata_t standard) {
    Core() core;

    apply {
        local_t local = { TICKS(standard.ingress_global_timestamp), WHAT_NOTHING, 0, WAY_NOWHERE, 0, 0, 0, 0 };
        if (standard.parser_error == error.NoError && standard.checksum_error == 0) {
            core.apply(headers, local);
        }
        metadata.onward = { local.group, local.way, local.recipients };
        if (local.way == WAY_BACK) {
            standard.egress_spec = standard.ingress_port;
        } else if (local.way == WAY_PORT) {
            standard.egress_spec = local.port;
        } else if (local.way != WAY_NOWHERE) {
            standard.mcast_grp = local.copies;
        } else {
            mark_to_drop(standard);
        }
    }
}

control Going(inout headers_t headers, inout metadata_t metadata, inout standard_metadata_t standard) {
    Leaving() leaving;

    apply {
        bit<1> leaves = 1;
        leaving.apply(headers.ethernet, headers.ipv4, headers.udp, metadata.onward.way, metadata.onward.group,
            metadata.onward.recipients, standard.egress_rid, leaves);
        // What is only forwarded is never sent back.
        if (metadata.onward.group == 0 && metadata.onward.way != WAY_BACK
                && standard.egress_port == standard.ingress_port) {
            leaves = 0;
        }
        if (leaves == 0) {
            mark_to_drop(standard);
        }
    }
}

control Checked(inout headers_t headers, inout metadata_t metadata) {
    apply {
        // What is only forwarded stays as it came, right or wrong.
        update_checksum(metadata.onward.group != 0, IPV4, headers.ipv4.checksum, HashAlgorithm.csum16);
    }
}

control Assembled(packet_out packet, in headers_t headers) {
    apply {
        packet.emit(headers);
    }
}

V1Switch(Taken(), Verified(), Coming(), Going(), Checked(), Assembled()) main;
