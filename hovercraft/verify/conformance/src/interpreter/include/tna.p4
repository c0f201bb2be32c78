// The part of the Tofino Native Architecture that the interpreter implements, for both chips.

typedef bit<9> PortId_t;
const bit<32> PORT_METADATA_SIZE = 64;

// The interpreter puts one of these two headers before the packet that a parser reads.
header ingress_intrinsic_metadata_t {
    @padding bit<7> unused;
    PortId_t ingress_port;
}

header egress_intrinsic_metadata_t {
    @padding bit<7> unused;
    PortId_t egress_port;
    bit<16> egress_rid;
}

struct ingress_intrinsic_metadata_from_parser_t { bit<48> global_tstamp; }
struct ingress_intrinsic_metadata_for_deparser_t { bit<3> drop_ctl; }
struct ingress_intrinsic_metadata_for_tm_t { PortId_t ucast_egress_port; bit<16> mcast_grp_a; }
struct egress_intrinsic_metadata_from_parser_t { }
struct egress_intrinsic_metadata_for_deparser_t { bit<3> drop_ctl; }
struct egress_intrinsic_metadata_for_output_port_t { }

enum CounterType_t { PACKETS }

extern Register;
extern RegisterAction;
extern Counter;
extern Checksum;
extern max;
extern Pipeline;
extern Switch;
