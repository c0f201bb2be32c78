// What a packet has in front, and what is known of it on its way through the switch.

#define TYPE_IPV4 0x0800
#define TYPE_ARP 0x0806
#define PROTOCOL_UDP 17
#define ARP_REPLY 0x0001080006040002
#define R2P2_OF_NODES(type) (R2P2_MAGIC << 24 | R2P2_SIZE << 16 | type << 12 | R2P2_FIXED << 8 | R2P2_WHOLE)

typedef bit<48> mac_t;
typedef bit<32> address_t;
typedef bit<16> port_t;

// What a packet for a group's switch is.
typedef bit<8> what_t;
const what_t WHAT_NOTHING = 0;
const what_t WHAT_ORDER = 1;        // configure
const what_t WHAT_APPEND = 2;
const what_t WHAT_ACK = 3;
const what_t WHAT_IN_SYSTEM = 4;
const what_t WHAT_FINISHED = 5;     // feedback with a running count
const what_t WHAT_SINGLE = 6;       // a request of one packet
const what_t WHAT_FIRST = 7;        // the first packet of a longer one
const what_t WHAT_LATER = 8;

// Where it goes.
typedef bit<8> way_t;
const way_t WAY_NOWHERE = 0;
const way_t WAY_BACK = 1;           // out of the port that it came by
const way_t WAY_PORT = 2;
const way_t WAY_VOTERS = 3;         // to each voter, with its address
const way_t WAY_OTHERS = 4;         // to each but the leader
const way_t WAY_COPIES = 5;         // as it is

// What a packet is, by the registers that say which order is in force.
typedef bit<8> step_t;
const step_t STEP_NONE = 0;
const step_t STEP_NEW = 1;       // an order that begins anew
const step_t STEP_APPEND = 2;
const step_t STEP_ACK = 3;
const step_t STEP_IN_FORCE = 4;  // an order that was in force
const step_t STEP_REFUSED = 5;   // an order, or an append by one, that is not

// What becomes of the number of requests in the system.
typedef bit<8> count_t;
const count_t COUNT_SET = 1;
const count_t COUNT_ANEW = 2;
const count_t COUNT_ADMIT = 3;
const count_t COUNT_FINISHED = 4;

// What a middlebox makes of a packet.
typedef bit<8> path_t;
const path_t PATH_NONE = 0;
const path_t PATH_RECOUNT = 1;
const path_t PATH_FINISHED = 2;
const path_t PATH_ADMIT = 3;        // a request for the log, or its first packet
const path_t PATH_PASS = 4;         // its later packets
const path_t PATH_SINGLE = 5;       // a request that any server may answer
const path_t PATH_FIRST = 6;        // the first packet of a longer one
const path_t PATH_LATER = 7;

header ethernet_t {
    mac_t to;
    mac_t from;
    bit<16> type;
}

header arp_t {
    bit<64> what;   // hardware, protocol, their lengths, operation
    mac_t from_mac;
    address_t from;
    mac_t to_mac;
    address_t to;
}

header ipv4_t {
    bit<8> version_length;
    bit<8> class;
    bit<16> length;
    bit<16> id;
    bit<16> fragment;
    bit<8> life;
    bit<8> protocol;
    bit<16> checksum;
    address_t from;
    address_t to;
}

header udp_t {
    port_t from;
    port_t to;
    bit<16> length;
    bit<16> checksum;
}

// docs/internals/wire.md, 1.1.
header r2p2_t {
    bit<8> magic;
    bit<8> size;
    bit<4> type;
    bit<4> policy;
    bit<8> flags;
    bit<16> id;
    bit<16> order;
}

// Behind a refusal.
header refusal_t {
    bit<32> text;
}

// The fields after the R2P2 header in every message between nodes: docs/internals/wire.md, section 2.
header node_t {
    bit<8> version;
    bit<8> kind;
    bit<8> way;
    bit<8> sender;
    bit<16> count;
    bit<16> flags;
    bit<32> cluster_upper;
    bit<32> cluster;
    bit<64> epoch;
    bit<32> term_upper;
    bit<32> term;
    bit<64> previous_index;
    bit<64> previous_term;
    bit<64> first_of_term;
    bit<32> commit_upper;
    bit<32> commit;
    bit<32> number;         // of an order: its count, then voters and the leader's place, four bits each
    bit<32> index;
    bit<64> log_time;
    bit<64> incarnation;
    bit<32> applied_upper;
    bit<32> applied;
    bit<64> state_hash;
}

// Behind an aggregate: the lower half of each voter's applied index.
header applied_t {
    bit<32> of1;
    bit<32> of2;
    bit<32> of3;
    bit<32> of4;
    bit<32> of5;
    bit<32> of6;
    bit<32> of7;
    bit<32> of8;
    bit<32> of9;
}

struct headers_t {
    ethernet_t ethernet;
    arp_t arp;
    ipv4_t ipv4;
    udp_t udp;
    r2p2_t r2p2;
    refusal_t refusal;
    node_t node;
    applied_t applied;
}

// What egress has to know.
struct onward_t {
    bit<8> group;
    way_t way;
    bit<32> recipients;   // an order's sets of ids: all voters, then all but the leader
}

struct local_t {
    bit<32> now;          // about milliseconds
    what_t what;
    bit<1> ordered;       // a request for the log
    way_t way;            // where the packet goes
    bit<16> copies;       // number of a multicast group
    bit<9> port;
    bit<8> group;         // 0: the packet is not for a group's switch
    bit<32> recipients;
}
