// The part of the v1model architecture that the interpreter implements.

struct standard_metadata_t {
    bit<9> ingress_port;
    bit<9> egress_spec;
    bit<9> egress_port;
    bit<16> mcast_grp;
    bit<16> egress_rid;
    bit<48> ingress_global_timestamp;
    error parser_error;
    bit<1> checksum_error;
}

enum HashAlgorithm { csum16 }
enum CounterType { packets }

action mark_to_drop(inout standard_metadata_t standard) {
    standard.egress_spec = 511;
    standard.mcast_grp = 0;
}

extern register;
extern counter;
extern verify_checksum;
extern update_checksum;
extern V1Switch;
