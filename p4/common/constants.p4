// Generated from the Rust crates by `cargo run -p switch-conformance -- constants p4/common/constants.p4`; a test keeps it fresh.

#define HEAD_LEN 112
#define VERSION 1
#define KIND_APPEND 3
#define KIND_ACK 4
#define KIND_AGGREGATE 7
#define KIND_CONFIGURE 21
#define KIND_CONFIGURED 22
#define KIND_IN_SYSTEM 23
#define FLAG_IN_FORCE 4
#define R2P2_MAGIC 204
#define R2P2_SIZE 8
#define R2P2_WHOLE 192
#define R2P2_FIXED 1
#define R2P2_DROP 4
#define R2P2_NODE_REQUEST 5
#define R2P2_NODE_REPLY 6
#define R2P2_NODE_MESSAGE 7
#define REFUSAL 1146244944
#define NOT_DUE 4294967295
#define UNREACHED 2147483647
#define NOBODY 255
#define GROUPS 17
#define MEMBERS 288
#define SERVERS 256
#define HOSTS 1024
#define LONG 1024
#define EVERYWHERE 1
#define UNLISTED 2

#define MESSAGES \
    (VERSION, KIND_IN_SYSTEM, R2P2_NODE_MESSAGE, 0, 0, 0, _, _, _): is(WHAT_IN_SYSTEM); \
    (_, _, _, _, _, _, 0, _, _): is(WHAT_NOTHING); \
    (_, _, _, _, _, _, UNREACHED, _, _): is(WHAT_NOTHING); \
    (_, _, _, _, _, _, 0x80000000 &&& 0x80000000, _, _): is(WHAT_NOTHING); \
    (_, _, _, _, _, _, _, 1 &&& 1, _): is(WHAT_NOTHING); \
    (_, _, _, _, _, _, _, _, 1 &&& 1): is(WHAT_NOTHING); \
    (_, _, _, _, _, _, _, 2 &&& 2, _): is(WHAT_NOTHING); \
    (_, _, _, _, _, _, _, _, 2 &&& 2): is(WHAT_NOTHING); \
    (_, KIND_ACK, _, _, 1, 0 &&& 0xf, _, _, _): is(WHAT_NOTHING); \
    (_, KIND_ACK, _, _, 2, 1 &&& 0xf, _, _, _): is(WHAT_NOTHING); \
    (_, KIND_ACK, _, _, 3, 2 &&& 0xf, _, _, _): is(WHAT_NOTHING); \
    (_, KIND_ACK, _, _, 4, 3 &&& 0xf, _, _, _): is(WHAT_NOTHING); \
    (_, KIND_ACK, _, _, 5, 4 &&& 0xf, _, _, _): is(WHAT_NOTHING); \
    (_, KIND_ACK, _, _, 6, 5 &&& 0xf, _, _, _): is(WHAT_NOTHING); \
    (_, KIND_ACK, _, _, 7, 6 &&& 0xf, _, _, _): is(WHAT_NOTHING); \
    (_, KIND_ACK, _, _, 8, 7 &&& 0xf, _, _, _): is(WHAT_NOTHING); \
    (_, KIND_ACK, _, _, 9, 8 &&& 0xf, _, _, _): is(WHAT_NOTHING); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 1, 0x10 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 1, 0x10 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 1, 0x20 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 1, 0x20 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 2, 0x20 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 2, 0x21 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 1, 0x30 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 1, 0x30 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 2, 0x30 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 2, 0x31 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 3, 0x30 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 3, 0x32 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 1, 0x40 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 1, 0x40 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 2, 0x40 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 2, 0x41 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 3, 0x40 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 3, 0x42 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 4, 0x40 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 4, 0x43 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 1, 0x50 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 1, 0x50 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 2, 0x50 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 2, 0x51 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 3, 0x50 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 3, 0x52 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 4, 0x50 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 4, 0x53 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 5, 0x50 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 5, 0x54 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 1, 0x60 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 1, 0x60 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 2, 0x60 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 2, 0x61 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 3, 0x60 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 3, 0x62 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 4, 0x60 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 4, 0x63 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 5, 0x60 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 5, 0x64 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 6, 0x60 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 6, 0x65 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 1, 0x70 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 1, 0x70 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 2, 0x70 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 2, 0x71 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 3, 0x70 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 3, 0x72 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 4, 0x70 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 4, 0x73 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 5, 0x70 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 5, 0x74 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 6, 0x70 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 6, 0x75 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 7, 0x70 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 7, 0x76 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 1, 0x80 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 1, 0x80 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 2, 0x80 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 2, 0x81 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 3, 0x80 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 3, 0x82 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 4, 0x80 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 4, 0x83 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 5, 0x80 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 5, 0x84 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 6, 0x80 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 6, 0x85 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 7, 0x80 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 7, 0x86 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 8, 0x80 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 8, 0x87 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 1, 0x90 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 1, 0x90 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 2, 0x90 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 2, 0x91 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 3, 0x90 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 3, 0x92 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 4, 0x90 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 4, 0x93 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 5, 0x90 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 5, 0x94 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 6, 0x90 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 6, 0x95 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 7, 0x90 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 7, 0x96 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 8, 0x90 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 8, 0x97 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_ACK, R2P2_NODE_REPLY, 0, 9, 0x90 &&& 0xf0, _, _, _): is(WHAT_ACK); \
    (VERSION, KIND_APPEND, R2P2_NODE_REQUEST, 0, 9, 0x98 &&& 0xff, _, _, _): is(WHAT_APPEND); \
    (VERSION, KIND_CONFIGURE, R2P2_NODE_REQUEST, 0, 0, _, _, _, _): is(WHAT_ORDER);

#define PACKET_KINDS \
    (_, _, 0, _, 128 &&& 192, 0 &&& 0xfffe, _): asks(WHAT_NOTHING, 0); \
    (_, _, 0, _, 0 &&& 128, 0, _): asks(WHAT_NOTHING, 0); \
    (_, _, 2, _, _, _, 0x10 &&& 0xfff8): asks(WHAT_NOTHING, 0); \
    (R2P2_MAGIC, R2P2_SIZE, 2, 2, R2P2_WHOLE, _, _): asks(WHAT_FINISHED, 0); \
    (R2P2_MAGIC, 8, 0, 2 &&& 0xe, 192 &&& 192, 1, _): asks(WHAT_SINGLE, 1); \
    (R2P2_MAGIC, 8, 0, 2 &&& 0xe, 128 &&& 192, 0 &&& 64512, _): asks(WHAT_FIRST, 1); \
    (R2P2_MAGIC, 8, 0, 2 &&& 0xe, 128 &&& 192, 1024, _): asks(WHAT_FIRST, 1); \
    (R2P2_MAGIC, 8, 0, 2 &&& 0xe, 0 &&& 128, 0 &&& 64512, _): asks(WHAT_LATER, 1); \
    (R2P2_MAGIC, 32, 0, 2 &&& 0xe, 192 &&& 192, 1, _): asks(WHAT_SINGLE, 1); \
    (R2P2_MAGIC, 32, 0, 2 &&& 0xe, 128 &&& 192, 0 &&& 64512, _): asks(WHAT_FIRST, 1); \
    (R2P2_MAGIC, 32, 0, 2 &&& 0xe, 128 &&& 192, 1024, _): asks(WHAT_FIRST, 1); \
    (R2P2_MAGIC, 32, 0, 2 &&& 0xe, 0 &&& 128, 0 &&& 64512, _): asks(WHAT_LATER, 1); \
    (R2P2_MAGIC, 8, 0, 0 &&& 0xe, 192 &&& 192, 1, _): asks(WHAT_SINGLE, 0); \
    (R2P2_MAGIC, 8, 0, 0 &&& 0xe, 128 &&& 192, 0 &&& 64512, _): asks(WHAT_FIRST, 0); \
    (R2P2_MAGIC, 8, 0, 0 &&& 0xe, 128 &&& 192, 1024, _): asks(WHAT_FIRST, 0); \
    (R2P2_MAGIC, 8, 0, 0 &&& 0xe, 0 &&& 128, 0 &&& 64512, _): asks(WHAT_LATER, 0); \
    (R2P2_MAGIC, 32, 0, 0 &&& 0xe, 192 &&& 192, 1, _): asks(WHAT_SINGLE, 0); \
    (R2P2_MAGIC, 32, 0, 0 &&& 0xe, 128 &&& 192, 0 &&& 64512, _): asks(WHAT_FIRST, 0); \
    (R2P2_MAGIC, 32, 0, 0 &&& 0xe, 128 &&& 192, 1024, _): asks(WHAT_FIRST, 0); \
    (R2P2_MAGIC, 32, 0, 0 &&& 0xe, 0 &&& 128, 0 &&& 64512, _): asks(WHAT_LATER, 0);

#define QUORUMS \
    (STEP_ACK, 8, 1, 0 &&& 5, _, _, _, _): is_quorum(); \
    (STEP_ACK, 8, 2, 8, _, _, _, _): is_quorum(); \
    (STEP_ACK, 8, 3, 8, _, _, _, _): is_quorum(); \
    (STEP_ACK, 8, 3, 0 &&& 5, 0 &&& 5, _, _, _): is_quorum(); \
    (STEP_ACK, 8, 3, 0 &&& 3, 0 &&& 5, _, _, _): is_quorum(); \
    (STEP_ACK, 8, 4, 8, 0 &&& 5, _, _, _): is_quorum(); \
    (STEP_ACK, 8, 4, 8, 0 &&& 3, _, _, _): is_quorum(); \
    (STEP_ACK, 8, 4, 0 &&& 5, 8, _, _, _): is_quorum(); \
    (STEP_ACK, 8, 4, 0 &&& 3, 8, _, _, _): is_quorum(); \
    (STEP_ACK, 8, 5, 8, 0 &&& 5, _, _, _): is_quorum(); \
    (STEP_ACK, 8, 5, 8, 0 &&& 3, _, _, _): is_quorum(); \
    (STEP_ACK, 8, 5, 0 &&& 5, 8, _, _, _): is_quorum(); \
    (STEP_ACK, 8, 5, 0 &&& 3, 8, _, _, _): is_quorum(); \
    (STEP_ACK, 8, 5, 8, _, 0 &&& 5, _, _): is_quorum(); \
    (STEP_ACK, 8, 5, 0 &&& 5, 0 &&& 5, 0 &&& 5, _, _): is_quorum(); \
    (STEP_ACK, 8, 5, 0 &&& 3, 0 &&& 5, 0 &&& 5, _, _): is_quorum(); \
    (STEP_ACK, 8, 5, 0 &&& 5, 0 &&& 3, 0 &&& 5, _, _): is_quorum(); \
    (STEP_ACK, 8, 5, 0 &&& 3, 0 &&& 3, 0 &&& 5, _, _): is_quorum(); \
    (STEP_ACK, 8, 5, _, 8, 0 &&& 5, _, _): is_quorum(); \
    (STEP_ACK, 8, 6, 8, 8, _, _, _): is_quorum(); \
    (STEP_ACK, 8, 6, 8, 0 &&& 5, 0 &&& 5, _, _): is_quorum(); \
    (STEP_ACK, 8, 6, 8, 0 &&& 3, 0 &&& 5, _, _): is_quorum(); \
    (STEP_ACK, 8, 6, 0 &&& 5, 8, 0 &&& 5, _, _): is_quorum(); \
    (STEP_ACK, 8, 6, 0 &&& 3, 8, 0 &&& 5, _, _): is_quorum(); \
    (STEP_ACK, 8, 6, 8, 0 &&& 5, 0 &&& 3, _, _): is_quorum(); \
    (STEP_ACK, 8, 6, 8, 0 &&& 3, 0 &&& 3, _, _): is_quorum(); \
    (STEP_ACK, 8, 6, 0 &&& 5, 8, 0 &&& 3, _, _): is_quorum(); \
    (STEP_ACK, 8, 6, 0 &&& 3, 8, 0 &&& 3, _, _): is_quorum(); \
    (STEP_ACK, 8, 6, 8, _, 8, _, _): is_quorum(); \
    (STEP_ACK, 8, 6, 0 &&& 5, 0 &&& 5, 8, _, _): is_quorum(); \
    (STEP_ACK, 8, 6, 0 &&& 3, 0 &&& 5, 8, _, _): is_quorum(); \
    (STEP_ACK, 8, 6, 0 &&& 5, 0 &&& 3, 8, _, _): is_quorum(); \
    (STEP_ACK, 8, 6, 0 &&& 3, 0 &&& 3, 8, _, _): is_quorum(); \
    (STEP_ACK, 8, 6, _, 8, 8, _, _): is_quorum(); \
    (STEP_ACK, 8, 7, 8, 8, _, _, _): is_quorum(); \
    (STEP_ACK, 8, 7, 8, 0 &&& 5, 0 &&& 5, _, _): is_quorum(); \
    (STEP_ACK, 8, 7, 8, 0 &&& 3, 0 &&& 5, _, _): is_quorum(); \
    (STEP_ACK, 8, 7, 0 &&& 5, 8, 0 &&& 5, _, _): is_quorum(); \
    (STEP_ACK, 8, 7, 0 &&& 3, 8, 0 &&& 5, _, _): is_quorum(); \
    (STEP_ACK, 8, 7, 8, 0 &&& 5, 0 &&& 3, _, _): is_quorum(); \
    (STEP_ACK, 8, 7, 8, 0 &&& 3, 0 &&& 3, _, _): is_quorum(); \
    (STEP_ACK, 8, 7, 0 &&& 5, 8, 0 &&& 3, _, _): is_quorum(); \
    (STEP_ACK, 8, 7, 0 &&& 3, 8, 0 &&& 3, _, _): is_quorum(); \
    (STEP_ACK, 8, 7, 8, _, 8, _, _): is_quorum(); \
    (STEP_ACK, 8, 7, 0 &&& 5, 0 &&& 5, 8, _, _): is_quorum(); \
    (STEP_ACK, 8, 7, 0 &&& 3, 0 &&& 5, 8, _, _): is_quorum(); \
    (STEP_ACK, 8, 7, 0 &&& 5, 0 &&& 3, 8, _, _): is_quorum(); \
    (STEP_ACK, 8, 7, 0 &&& 3, 0 &&& 3, 8, _, _): is_quorum(); \
    (STEP_ACK, 8, 7, _, 8, 8, _, _): is_quorum(); \
    (STEP_ACK, 8, 7, 8, 0 &&& 5, _, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 7, 8, 0 &&& 3, _, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 7, 0 &&& 5, 8, _, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 7, 0 &&& 3, 8, _, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 7, 8, _, 0 &&& 5, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 7, 0 &&& 5, 0 &&& 5, 0 &&& 5, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 7, 0 &&& 3, 0 &&& 5, 0 &&& 5, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 7, 0 &&& 5, 0 &&& 3, 0 &&& 5, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 7, 0 &&& 3, 0 &&& 3, 0 &&& 5, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 7, _, 8, 0 &&& 5, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 7, 8, _, 0 &&& 3, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 7, 0 &&& 5, 0 &&& 5, 0 &&& 3, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 7, 0 &&& 3, 0 &&& 5, 0 &&& 3, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 7, 0 &&& 5, 0 &&& 3, 0 &&& 3, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 7, 0 &&& 3, 0 &&& 3, 0 &&& 3, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 7, _, 8, 0 &&& 3, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 7, 0 &&& 5, _, 8, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 7, 0 &&& 3, _, 8, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 7, _, 0 &&& 5, 8, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 7, _, 0 &&& 3, 8, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 8, 8, 8, 0 &&& 5, _, _): is_quorum(); \
    (STEP_ACK, 8, 8, 8, 8, 0 &&& 3, _, _): is_quorum(); \
    (STEP_ACK, 8, 8, 8, 0 &&& 5, 8, _, _): is_quorum(); \
    (STEP_ACK, 8, 8, 8, 0 &&& 3, 8, _, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 5, 8, 8, _, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 3, 8, 8, _, _): is_quorum(); \
    (STEP_ACK, 8, 8, 8, 8, _, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 8, 8, 0 &&& 5, 0 &&& 5, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 8, 8, 0 &&& 3, 0 &&& 5, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 5, 8, 0 &&& 5, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 3, 8, 0 &&& 5, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 8, 8, 0 &&& 5, 0 &&& 3, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 8, 8, 0 &&& 3, 0 &&& 3, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 5, 8, 0 &&& 3, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 3, 8, 0 &&& 3, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 8, 8, _, 8, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 5, 0 &&& 5, 8, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 3, 0 &&& 5, 8, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 5, 0 &&& 3, 8, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 3, 0 &&& 3, 8, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 8, _, 8, 8, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 8, 8, 8, _, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 8, 8, 0 &&& 5, 0 &&& 5, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 8, 8, 0 &&& 3, 0 &&& 5, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 5, 8, 0 &&& 5, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 3, 8, 0 &&& 5, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 8, 8, 0 &&& 5, 0 &&& 3, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 8, 8, 0 &&& 3, 0 &&& 3, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 5, 8, 0 &&& 3, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 3, 8, 0 &&& 3, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 8, 8, _, 8, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 5, 0 &&& 5, 8, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 3, 0 &&& 5, 8, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 5, 0 &&& 3, 8, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 3, 0 &&& 3, 8, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 8, _, 8, 8, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 8, 8, 0 &&& 5, _, 8, _): is_quorum(); \
    (STEP_ACK, 8, 8, 8, 0 &&& 3, _, 8, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 5, 8, _, 8, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 3, 8, _, 8, _): is_quorum(); \
    (STEP_ACK, 8, 8, 8, _, 0 &&& 5, 8, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 5, 0 &&& 5, 0 &&& 5, 8, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 3, 0 &&& 5, 0 &&& 5, 8, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 5, 0 &&& 3, 0 &&& 5, 8, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 3, 0 &&& 3, 0 &&& 5, 8, _): is_quorum(); \
    (STEP_ACK, 8, 8, _, 8, 0 &&& 5, 8, _): is_quorum(); \
    (STEP_ACK, 8, 8, 8, _, 0 &&& 3, 8, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 5, 0 &&& 5, 0 &&& 3, 8, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 3, 0 &&& 5, 0 &&& 3, 8, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 5, 0 &&& 3, 0 &&& 3, 8, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 3, 0 &&& 3, 0 &&& 3, 8, _): is_quorum(); \
    (STEP_ACK, 8, 8, _, 8, 0 &&& 3, 8, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 5, _, 8, 8, _): is_quorum(); \
    (STEP_ACK, 8, 8, 0 &&& 3, _, 8, 8, _): is_quorum(); \
    (STEP_ACK, 8, 8, _, 0 &&& 5, 8, 8, _): is_quorum(); \
    (STEP_ACK, 8, 8, _, 0 &&& 3, 8, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 8, 0 &&& 5, _, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 8, 0 &&& 3, _, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 0 &&& 5, 8, _, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 0 &&& 3, 8, _, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 8, 8, _, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 8, 8, _, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 8, _, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 0 &&& 5, 0 &&& 5, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 0 &&& 3, 0 &&& 5, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 8, 0 &&& 5, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 8, 0 &&& 5, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 0 &&& 5, 0 &&& 3, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 0 &&& 3, 0 &&& 3, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 8, 0 &&& 3, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 8, 0 &&& 3, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, _, 8, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 0 &&& 5, 8, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 0 &&& 5, 8, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 0 &&& 3, 8, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 0 &&& 3, 8, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 9, _, 8, 8, 0 &&& 5, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 8, _, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 0 &&& 5, 0 &&& 5, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 0 &&& 3, 0 &&& 5, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 8, 0 &&& 5, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 8, 0 &&& 5, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 0 &&& 5, 0 &&& 3, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 0 &&& 3, 0 &&& 3, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 8, 0 &&& 3, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 8, 0 &&& 3, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, _, 8, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 0 &&& 5, 8, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 0 &&& 5, 8, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 0 &&& 3, 8, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 0 &&& 3, 8, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 9, _, 8, 8, 0 &&& 3, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 0 &&& 5, _, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 0 &&& 3, _, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 8, _, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 8, _, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, _, 0 &&& 5, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 0 &&& 5, 0 &&& 5, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 0 &&& 5, 0 &&& 5, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 0 &&& 3, 0 &&& 5, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 0 &&& 3, 0 &&& 5, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, _, 8, 0 &&& 5, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, _, 0 &&& 3, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 0 &&& 5, 0 &&& 3, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 0 &&& 5, 0 &&& 3, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 0 &&& 3, 0 &&& 3, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 0 &&& 3, 0 &&& 3, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, _, 8, 0 &&& 3, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, _, 8, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, _, 8, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, _, 0 &&& 5, 8, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, _, 0 &&& 3, 8, 8, _): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 8, _, _, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 0 &&& 5, 0 &&& 5, _, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 0 &&& 3, 0 &&& 5, _, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 8, 0 &&& 5, _, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 8, 0 &&& 5, _, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 0 &&& 5, 0 &&& 3, _, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 0 &&& 3, 0 &&& 3, _, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 8, 0 &&& 3, _, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 8, 0 &&& 3, _, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 8, _, 8, _, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 0 &&& 5, 8, _, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 0 &&& 5, 8, _, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 0 &&& 3, 8, _, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 0 &&& 3, 8, _, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, _, 8, 8, _, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 0 &&& 5, _, 0 &&& 5, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 0 &&& 3, _, 0 &&& 5, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 8, _, 0 &&& 5, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 8, _, 0 &&& 5, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 8, _, 0 &&& 5, 0 &&& 5, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 0 &&& 5, 0 &&& 5, 0 &&& 5, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 0 &&& 5, 0 &&& 5, 0 &&& 5, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 0 &&& 3, 0 &&& 5, 0 &&& 5, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 0 &&& 3, 0 &&& 5, 0 &&& 5, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, _, 8, 0 &&& 5, 0 &&& 5, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 8, _, 0 &&& 3, 0 &&& 5, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 0 &&& 5, 0 &&& 3, 0 &&& 5, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 0 &&& 5, 0 &&& 3, 0 &&& 5, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 0 &&& 3, 0 &&& 3, 0 &&& 5, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 0 &&& 3, 0 &&& 3, 0 &&& 5, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, _, 8, 0 &&& 3, 0 &&& 5, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, _, 8, 0 &&& 5, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, _, 8, 0 &&& 5, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, _, 0 &&& 5, 8, 0 &&& 5, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, _, 0 &&& 3, 8, 0 &&& 5, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 0 &&& 5, _, 0 &&& 3, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 8, 0 &&& 3, _, 0 &&& 3, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 8, _, 0 &&& 3, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 8, _, 0 &&& 3, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 8, _, 0 &&& 5, 0 &&& 3, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 0 &&& 5, 0 &&& 5, 0 &&& 3, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 0 &&& 5, 0 &&& 5, 0 &&& 3, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 0 &&& 3, 0 &&& 5, 0 &&& 3, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 0 &&& 3, 0 &&& 5, 0 &&& 3, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, _, 8, 0 &&& 5, 0 &&& 3, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 8, _, 0 &&& 3, 0 &&& 3, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 0 &&& 5, 0 &&& 3, 0 &&& 3, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 0 &&& 5, 0 &&& 3, 0 &&& 3, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 0 &&& 3, 0 &&& 3, 0 &&& 3, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 0 &&& 3, 0 &&& 3, 0 &&& 3, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, _, 8, 0 &&& 3, 0 &&& 3, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, _, 8, 0 &&& 3, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, _, 8, 0 &&& 3, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, _, 0 &&& 5, 8, 0 &&& 3, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, _, 0 &&& 3, 8, 0 &&& 3, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 8, _, _, 8, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 0 &&& 5, _, 8, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 0 &&& 5, _, 8, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, 0 &&& 3, _, 8, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, 0 &&& 3, _, 8, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, _, 8, _, 8, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, _, 0 &&& 5, 8, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, _, 0 &&& 5, 8, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, _, 0 &&& 5, 0 &&& 5, 8, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, _, 0 &&& 3, 0 &&& 5, 8, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 5, _, 0 &&& 3, 8, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, 0 &&& 3, _, 0 &&& 3, 8, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, _, 0 &&& 5, 0 &&& 3, 8, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, _, 0 &&& 3, 0 &&& 3, 8, 0 &&& 5): is_quorum(); \
    (STEP_ACK, 8, 9, _, _, 8, 8, 0 &&& 5): is_quorum();

#define HOLDERS \
    (1, 1, 1, 1, 1): are(0); \
    (2, 1, 1, 1, 1): are(1); \
    (4, 1, 1, 1, 1): are(2); \
    (8, 1, 1, 1, 1): are(3); \
    (1, 2, 1, 1, 1): are(4); \
    (2, 2, 1, 1, 1): are(5); \
    (4, 2, 1, 1, 1): are(6); \
    (8, 2, 1, 1, 1): are(7); \
    (1, 4, 1, 1, 1): are(8); \
    (2, 4, 1, 1, 1): are(9); \
    (4, 4, 1, 1, 1): are(10); \
    (8, 4, 1, 1, 1): are(11); \
    (1, 8, 1, 1, 1): are(12); \
    (2, 8, 1, 1, 1): are(13); \
    (4, 8, 1, 1, 1): are(14); \
    (8, 8, 1, 1, 1): are(15); \
    (1, 1, 2, 1, 1): are(16); \
    (2, 1, 2, 1, 1): are(17); \
    (4, 1, 2, 1, 1): are(18); \
    (8, 1, 2, 1, 1): are(19); \
    (1, 2, 2, 1, 1): are(20); \
    (2, 2, 2, 1, 1): are(21); \
    (4, 2, 2, 1, 1): are(22); \
    (8, 2, 2, 1, 1): are(23); \
    (1, 4, 2, 1, 1): are(24); \
    (2, 4, 2, 1, 1): are(25); \
    (4, 4, 2, 1, 1): are(26); \
    (8, 4, 2, 1, 1): are(27); \
    (1, 8, 2, 1, 1): are(28); \
    (2, 8, 2, 1, 1): are(29); \
    (4, 8, 2, 1, 1): are(30); \
    (8, 8, 2, 1, 1): are(31); \
    (1, 1, 4, 1, 1): are(32); \
    (2, 1, 4, 1, 1): are(33); \
    (4, 1, 4, 1, 1): are(34); \
    (8, 1, 4, 1, 1): are(35); \
    (1, 2, 4, 1, 1): are(36); \
    (2, 2, 4, 1, 1): are(37); \
    (4, 2, 4, 1, 1): are(38); \
    (8, 2, 4, 1, 1): are(39); \
    (1, 4, 4, 1, 1): are(40); \
    (2, 4, 4, 1, 1): are(41); \
    (4, 4, 4, 1, 1): are(42); \
    (8, 4, 4, 1, 1): are(43); \
    (1, 8, 4, 1, 1): are(44); \
    (2, 8, 4, 1, 1): are(45); \
    (4, 8, 4, 1, 1): are(46); \
    (8, 8, 4, 1, 1): are(47); \
    (1, 1, 8, 1, 1): are(48); \
    (2, 1, 8, 1, 1): are(49); \
    (4, 1, 8, 1, 1): are(50); \
    (8, 1, 8, 1, 1): are(51); \
    (1, 2, 8, 1, 1): are(52); \
    (2, 2, 8, 1, 1): are(53); \
    (4, 2, 8, 1, 1): are(54); \
    (8, 2, 8, 1, 1): are(55); \
    (1, 4, 8, 1, 1): are(56); \
    (2, 4, 8, 1, 1): are(57); \
    (4, 4, 8, 1, 1): are(58); \
    (8, 4, 8, 1, 1): are(59); \
    (1, 8, 8, 1, 1): are(60); \
    (2, 8, 8, 1, 1): are(61); \
    (4, 8, 8, 1, 1): are(62); \
    (8, 8, 8, 1, 1): are(63); \
    (1, 1, 1, 2, 1): are(64); \
    (2, 1, 1, 2, 1): are(65); \
    (4, 1, 1, 2, 1): are(66); \
    (8, 1, 1, 2, 1): are(67); \
    (1, 2, 1, 2, 1): are(68); \
    (2, 2, 1, 2, 1): are(69); \
    (4, 2, 1, 2, 1): are(70); \
    (8, 2, 1, 2, 1): are(71); \
    (1, 4, 1, 2, 1): are(72); \
    (2, 4, 1, 2, 1): are(73); \
    (4, 4, 1, 2, 1): are(74); \
    (8, 4, 1, 2, 1): are(75); \
    (1, 8, 1, 2, 1): are(76); \
    (2, 8, 1, 2, 1): are(77); \
    (4, 8, 1, 2, 1): are(78); \
    (8, 8, 1, 2, 1): are(79); \
    (1, 1, 2, 2, 1): are(80); \
    (2, 1, 2, 2, 1): are(81); \
    (4, 1, 2, 2, 1): are(82); \
    (8, 1, 2, 2, 1): are(83); \
    (1, 2, 2, 2, 1): are(84); \
    (2, 2, 2, 2, 1): are(85); \
    (4, 2, 2, 2, 1): are(86); \
    (8, 2, 2, 2, 1): are(87); \
    (1, 4, 2, 2, 1): are(88); \
    (2, 4, 2, 2, 1): are(89); \
    (4, 4, 2, 2, 1): are(90); \
    (8, 4, 2, 2, 1): are(91); \
    (1, 8, 2, 2, 1): are(92); \
    (2, 8, 2, 2, 1): are(93); \
    (4, 8, 2, 2, 1): are(94); \
    (8, 8, 2, 2, 1): are(95); \
    (1, 1, 4, 2, 1): are(96); \
    (2, 1, 4, 2, 1): are(97); \
    (4, 1, 4, 2, 1): are(98); \
    (8, 1, 4, 2, 1): are(99); \
    (1, 2, 4, 2, 1): are(100); \
    (2, 2, 4, 2, 1): are(101); \
    (4, 2, 4, 2, 1): are(102); \
    (8, 2, 4, 2, 1): are(103); \
    (1, 4, 4, 2, 1): are(104); \
    (2, 4, 4, 2, 1): are(105); \
    (4, 4, 4, 2, 1): are(106); \
    (8, 4, 4, 2, 1): are(107); \
    (1, 8, 4, 2, 1): are(108); \
    (2, 8, 4, 2, 1): are(109); \
    (4, 8, 4, 2, 1): are(110); \
    (8, 8, 4, 2, 1): are(111); \
    (1, 1, 8, 2, 1): are(112); \
    (2, 1, 8, 2, 1): are(113); \
    (4, 1, 8, 2, 1): are(114); \
    (8, 1, 8, 2, 1): are(115); \
    (1, 2, 8, 2, 1): are(116); \
    (2, 2, 8, 2, 1): are(117); \
    (4, 2, 8, 2, 1): are(118); \
    (8, 2, 8, 2, 1): are(119); \
    (1, 4, 8, 2, 1): are(120); \
    (2, 4, 8, 2, 1): are(121); \
    (4, 4, 8, 2, 1): are(122); \
    (8, 4, 8, 2, 1): are(123); \
    (1, 8, 8, 2, 1): are(124); \
    (2, 8, 8, 2, 1): are(125); \
    (4, 8, 8, 2, 1): are(126); \
    (8, 8, 8, 2, 1): are(127); \
    (1, 1, 1, 4, 1): are(128); \
    (2, 1, 1, 4, 1): are(129); \
    (4, 1, 1, 4, 1): are(130); \
    (8, 1, 1, 4, 1): are(131); \
    (1, 2, 1, 4, 1): are(132); \
    (2, 2, 1, 4, 1): are(133); \
    (4, 2, 1, 4, 1): are(134); \
    (8, 2, 1, 4, 1): are(135); \
    (1, 4, 1, 4, 1): are(136); \
    (2, 4, 1, 4, 1): are(137); \
    (4, 4, 1, 4, 1): are(138); \
    (8, 4, 1, 4, 1): are(139); \
    (1, 8, 1, 4, 1): are(140); \
    (2, 8, 1, 4, 1): are(141); \
    (4, 8, 1, 4, 1): are(142); \
    (8, 8, 1, 4, 1): are(143); \
    (1, 1, 2, 4, 1): are(144); \
    (2, 1, 2, 4, 1): are(145); \
    (4, 1, 2, 4, 1): are(146); \
    (8, 1, 2, 4, 1): are(147); \
    (1, 2, 2, 4, 1): are(148); \
    (2, 2, 2, 4, 1): are(149); \
    (4, 2, 2, 4, 1): are(150); \
    (8, 2, 2, 4, 1): are(151); \
    (1, 4, 2, 4, 1): are(152); \
    (2, 4, 2, 4, 1): are(153); \
    (4, 4, 2, 4, 1): are(154); \
    (8, 4, 2, 4, 1): are(155); \
    (1, 8, 2, 4, 1): are(156); \
    (2, 8, 2, 4, 1): are(157); \
    (4, 8, 2, 4, 1): are(158); \
    (8, 8, 2, 4, 1): are(159); \
    (1, 1, 4, 4, 1): are(160); \
    (2, 1, 4, 4, 1): are(161); \
    (4, 1, 4, 4, 1): are(162); \
    (8, 1, 4, 4, 1): are(163); \
    (1, 2, 4, 4, 1): are(164); \
    (2, 2, 4, 4, 1): are(165); \
    (4, 2, 4, 4, 1): are(166); \
    (8, 2, 4, 4, 1): are(167); \
    (1, 4, 4, 4, 1): are(168); \
    (2, 4, 4, 4, 1): are(169); \
    (4, 4, 4, 4, 1): are(170); \
    (8, 4, 4, 4, 1): are(171); \
    (1, 8, 4, 4, 1): are(172); \
    (2, 8, 4, 4, 1): are(173); \
    (4, 8, 4, 4, 1): are(174); \
    (8, 8, 4, 4, 1): are(175); \
    (1, 1, 8, 4, 1): are(176); \
    (2, 1, 8, 4, 1): are(177); \
    (4, 1, 8, 4, 1): are(178); \
    (8, 1, 8, 4, 1): are(179); \
    (1, 2, 8, 4, 1): are(180); \
    (2, 2, 8, 4, 1): are(181); \
    (4, 2, 8, 4, 1): are(182); \
    (8, 2, 8, 4, 1): are(183); \
    (1, 4, 8, 4, 1): are(184); \
    (2, 4, 8, 4, 1): are(185); \
    (4, 4, 8, 4, 1): are(186); \
    (8, 4, 8, 4, 1): are(187); \
    (1, 8, 8, 4, 1): are(188); \
    (2, 8, 8, 4, 1): are(189); \
    (4, 8, 8, 4, 1): are(190); \
    (8, 8, 8, 4, 1): are(191); \
    (1, 1, 1, 8, 1): are(192); \
    (2, 1, 1, 8, 1): are(193); \
    (4, 1, 1, 8, 1): are(194); \
    (8, 1, 1, 8, 1): are(195); \
    (1, 2, 1, 8, 1): are(196); \
    (2, 2, 1, 8, 1): are(197); \
    (4, 2, 1, 8, 1): are(198); \
    (8, 2, 1, 8, 1): are(199); \
    (1, 4, 1, 8, 1): are(200); \
    (2, 4, 1, 8, 1): are(201); \
    (4, 4, 1, 8, 1): are(202); \
    (8, 4, 1, 8, 1): are(203); \
    (1, 8, 1, 8, 1): are(204); \
    (2, 8, 1, 8, 1): are(205); \
    (4, 8, 1, 8, 1): are(206); \
    (8, 8, 1, 8, 1): are(207); \
    (1, 1, 2, 8, 1): are(208); \
    (2, 1, 2, 8, 1): are(209); \
    (4, 1, 2, 8, 1): are(210); \
    (8, 1, 2, 8, 1): are(211); \
    (1, 2, 2, 8, 1): are(212); \
    (2, 2, 2, 8, 1): are(213); \
    (4, 2, 2, 8, 1): are(214); \
    (8, 2, 2, 8, 1): are(215); \
    (1, 4, 2, 8, 1): are(216); \
    (2, 4, 2, 8, 1): are(217); \
    (4, 4, 2, 8, 1): are(218); \
    (8, 4, 2, 8, 1): are(219); \
    (1, 8, 2, 8, 1): are(220); \
    (2, 8, 2, 8, 1): are(221); \
    (4, 8, 2, 8, 1): are(222); \
    (8, 8, 2, 8, 1): are(223); \
    (1, 1, 4, 8, 1): are(224); \
    (2, 1, 4, 8, 1): are(225); \
    (4, 1, 4, 8, 1): are(226); \
    (8, 1, 4, 8, 1): are(227); \
    (1, 2, 4, 8, 1): are(228); \
    (2, 2, 4, 8, 1): are(229); \
    (4, 2, 4, 8, 1): are(230); \
    (8, 2, 4, 8, 1): are(231); \
    (1, 4, 4, 8, 1): are(232); \
    (2, 4, 4, 8, 1): are(233); \
    (4, 4, 4, 8, 1): are(234); \
    (8, 4, 4, 8, 1): are(235); \
    (1, 8, 4, 8, 1): are(236); \
    (2, 8, 4, 8, 1): are(237); \
    (4, 8, 4, 8, 1): are(238); \
    (8, 8, 4, 8, 1): are(239); \
    (1, 1, 8, 8, 1): are(240); \
    (2, 1, 8, 8, 1): are(241); \
    (4, 1, 8, 8, 1): are(242); \
    (8, 1, 8, 8, 1): are(243); \
    (1, 2, 8, 8, 1): are(244); \
    (2, 2, 8, 8, 1): are(245); \
    (4, 2, 8, 8, 1): are(246); \
    (8, 2, 8, 8, 1): are(247); \
    (1, 4, 8, 8, 1): are(248); \
    (2, 4, 8, 8, 1): are(249); \
    (4, 4, 8, 8, 1): are(250); \
    (8, 4, 8, 8, 1): are(251); \
    (1, 8, 8, 8, 1): are(252); \
    (2, 8, 8, 8, 1): are(253); \
    (4, 8, 8, 8, 1): are(254); \
    (8, 8, 8, 8, 1): are(255); \
    (1, 1, 1, 1, 2): are(256); \
    (2, 1, 1, 1, 2): are(257); \
    (4, 1, 1, 1, 2): are(258); \
    (8, 1, 1, 1, 2): are(259); \
    (1, 2, 1, 1, 2): are(260); \
    (2, 2, 1, 1, 2): are(261); \
    (4, 2, 1, 1, 2): are(262); \
    (8, 2, 1, 1, 2): are(263); \
    (1, 4, 1, 1, 2): are(264); \
    (2, 4, 1, 1, 2): are(265); \
    (4, 4, 1, 1, 2): are(266); \
    (8, 4, 1, 1, 2): are(267); \
    (1, 8, 1, 1, 2): are(268); \
    (2, 8, 1, 1, 2): are(269); \
    (4, 8, 1, 1, 2): are(270); \
    (8, 8, 1, 1, 2): are(271); \
    (1, 1, 2, 1, 2): are(272); \
    (2, 1, 2, 1, 2): are(273); \
    (4, 1, 2, 1, 2): are(274); \
    (8, 1, 2, 1, 2): are(275); \
    (1, 2, 2, 1, 2): are(276); \
    (2, 2, 2, 1, 2): are(277); \
    (4, 2, 2, 1, 2): are(278); \
    (8, 2, 2, 1, 2): are(279); \
    (1, 4, 2, 1, 2): are(280); \
    (2, 4, 2, 1, 2): are(281); \
    (4, 4, 2, 1, 2): are(282); \
    (8, 4, 2, 1, 2): are(283); \
    (1, 8, 2, 1, 2): are(284); \
    (2, 8, 2, 1, 2): are(285); \
    (4, 8, 2, 1, 2): are(286); \
    (8, 8, 2, 1, 2): are(287); \
    (1, 1, 4, 1, 2): are(288); \
    (2, 1, 4, 1, 2): are(289); \
    (4, 1, 4, 1, 2): are(290); \
    (8, 1, 4, 1, 2): are(291); \
    (1, 2, 4, 1, 2): are(292); \
    (2, 2, 4, 1, 2): are(293); \
    (4, 2, 4, 1, 2): are(294); \
    (8, 2, 4, 1, 2): are(295); \
    (1, 4, 4, 1, 2): are(296); \
    (2, 4, 4, 1, 2): are(297); \
    (4, 4, 4, 1, 2): are(298); \
    (8, 4, 4, 1, 2): are(299); \
    (1, 8, 4, 1, 2): are(300); \
    (2, 8, 4, 1, 2): are(301); \
    (4, 8, 4, 1, 2): are(302); \
    (8, 8, 4, 1, 2): are(303); \
    (1, 1, 8, 1, 2): are(304); \
    (2, 1, 8, 1, 2): are(305); \
    (4, 1, 8, 1, 2): are(306); \
    (8, 1, 8, 1, 2): are(307); \
    (1, 2, 8, 1, 2): are(308); \
    (2, 2, 8, 1, 2): are(309); \
    (4, 2, 8, 1, 2): are(310); \
    (8, 2, 8, 1, 2): are(311); \
    (1, 4, 8, 1, 2): are(312); \
    (2, 4, 8, 1, 2): are(313); \
    (4, 4, 8, 1, 2): are(314); \
    (8, 4, 8, 1, 2): are(315); \
    (1, 8, 8, 1, 2): are(316); \
    (2, 8, 8, 1, 2): are(317); \
    (4, 8, 8, 1, 2): are(318); \
    (8, 8, 8, 1, 2): are(319); \
    (1, 1, 1, 2, 2): are(320); \
    (2, 1, 1, 2, 2): are(321); \
    (4, 1, 1, 2, 2): are(322); \
    (8, 1, 1, 2, 2): are(323); \
    (1, 2, 1, 2, 2): are(324); \
    (2, 2, 1, 2, 2): are(325); \
    (4, 2, 1, 2, 2): are(326); \
    (8, 2, 1, 2, 2): are(327); \
    (1, 4, 1, 2, 2): are(328); \
    (2, 4, 1, 2, 2): are(329); \
    (4, 4, 1, 2, 2): are(330); \
    (8, 4, 1, 2, 2): are(331); \
    (1, 8, 1, 2, 2): are(332); \
    (2, 8, 1, 2, 2): are(333); \
    (4, 8, 1, 2, 2): are(334); \
    (8, 8, 1, 2, 2): are(335); \
    (1, 1, 2, 2, 2): are(336); \
    (2, 1, 2, 2, 2): are(337); \
    (4, 1, 2, 2, 2): are(338); \
    (8, 1, 2, 2, 2): are(339); \
    (1, 2, 2, 2, 2): are(340); \
    (2, 2, 2, 2, 2): are(341); \
    (4, 2, 2, 2, 2): are(342); \
    (8, 2, 2, 2, 2): are(343); \
    (1, 4, 2, 2, 2): are(344); \
    (2, 4, 2, 2, 2): are(345); \
    (4, 4, 2, 2, 2): are(346); \
    (8, 4, 2, 2, 2): are(347); \
    (1, 8, 2, 2, 2): are(348); \
    (2, 8, 2, 2, 2): are(349); \
    (4, 8, 2, 2, 2): are(350); \
    (8, 8, 2, 2, 2): are(351); \
    (1, 1, 4, 2, 2): are(352); \
    (2, 1, 4, 2, 2): are(353); \
    (4, 1, 4, 2, 2): are(354); \
    (8, 1, 4, 2, 2): are(355); \
    (1, 2, 4, 2, 2): are(356); \
    (2, 2, 4, 2, 2): are(357); \
    (4, 2, 4, 2, 2): are(358); \
    (8, 2, 4, 2, 2): are(359); \
    (1, 4, 4, 2, 2): are(360); \
    (2, 4, 4, 2, 2): are(361); \
    (4, 4, 4, 2, 2): are(362); \
    (8, 4, 4, 2, 2): are(363); \
    (1, 8, 4, 2, 2): are(364); \
    (2, 8, 4, 2, 2): are(365); \
    (4, 8, 4, 2, 2): are(366); \
    (8, 8, 4, 2, 2): are(367); \
    (1, 1, 8, 2, 2): are(368); \
    (2, 1, 8, 2, 2): are(369); \
    (4, 1, 8, 2, 2): are(370); \
    (8, 1, 8, 2, 2): are(371); \
    (1, 2, 8, 2, 2): are(372); \
    (2, 2, 8, 2, 2): are(373); \
    (4, 2, 8, 2, 2): are(374); \
    (8, 2, 8, 2, 2): are(375); \
    (1, 4, 8, 2, 2): are(376); \
    (2, 4, 8, 2, 2): are(377); \
    (4, 4, 8, 2, 2): are(378); \
    (8, 4, 8, 2, 2): are(379); \
    (1, 8, 8, 2, 2): are(380); \
    (2, 8, 8, 2, 2): are(381); \
    (4, 8, 8, 2, 2): are(382); \
    (8, 8, 8, 2, 2): are(383); \
    (1, 1, 1, 4, 2): are(384); \
    (2, 1, 1, 4, 2): are(385); \
    (4, 1, 1, 4, 2): are(386); \
    (8, 1, 1, 4, 2): are(387); \
    (1, 2, 1, 4, 2): are(388); \
    (2, 2, 1, 4, 2): are(389); \
    (4, 2, 1, 4, 2): are(390); \
    (8, 2, 1, 4, 2): are(391); \
    (1, 4, 1, 4, 2): are(392); \
    (2, 4, 1, 4, 2): are(393); \
    (4, 4, 1, 4, 2): are(394); \
    (8, 4, 1, 4, 2): are(395); \
    (1, 8, 1, 4, 2): are(396); \
    (2, 8, 1, 4, 2): are(397); \
    (4, 8, 1, 4, 2): are(398); \
    (8, 8, 1, 4, 2): are(399); \
    (1, 1, 2, 4, 2): are(400); \
    (2, 1, 2, 4, 2): are(401); \
    (4, 1, 2, 4, 2): are(402); \
    (8, 1, 2, 4, 2): are(403); \
    (1, 2, 2, 4, 2): are(404); \
    (2, 2, 2, 4, 2): are(405); \
    (4, 2, 2, 4, 2): are(406); \
    (8, 2, 2, 4, 2): are(407); \
    (1, 4, 2, 4, 2): are(408); \
    (2, 4, 2, 4, 2): are(409); \
    (4, 4, 2, 4, 2): are(410); \
    (8, 4, 2, 4, 2): are(411); \
    (1, 8, 2, 4, 2): are(412); \
    (2, 8, 2, 4, 2): are(413); \
    (4, 8, 2, 4, 2): are(414); \
    (8, 8, 2, 4, 2): are(415); \
    (1, 1, 4, 4, 2): are(416); \
    (2, 1, 4, 4, 2): are(417); \
    (4, 1, 4, 4, 2): are(418); \
    (8, 1, 4, 4, 2): are(419); \
    (1, 2, 4, 4, 2): are(420); \
    (2, 2, 4, 4, 2): are(421); \
    (4, 2, 4, 4, 2): are(422); \
    (8, 2, 4, 4, 2): are(423); \
    (1, 4, 4, 4, 2): are(424); \
    (2, 4, 4, 4, 2): are(425); \
    (4, 4, 4, 4, 2): are(426); \
    (8, 4, 4, 4, 2): are(427); \
    (1, 8, 4, 4, 2): are(428); \
    (2, 8, 4, 4, 2): are(429); \
    (4, 8, 4, 4, 2): are(430); \
    (8, 8, 4, 4, 2): are(431); \
    (1, 1, 8, 4, 2): are(432); \
    (2, 1, 8, 4, 2): are(433); \
    (4, 1, 8, 4, 2): are(434); \
    (8, 1, 8, 4, 2): are(435); \
    (1, 2, 8, 4, 2): are(436); \
    (2, 2, 8, 4, 2): are(437); \
    (4, 2, 8, 4, 2): are(438); \
    (8, 2, 8, 4, 2): are(439); \
    (1, 4, 8, 4, 2): are(440); \
    (2, 4, 8, 4, 2): are(441); \
    (4, 4, 8, 4, 2): are(442); \
    (8, 4, 8, 4, 2): are(443); \
    (1, 8, 8, 4, 2): are(444); \
    (2, 8, 8, 4, 2): are(445); \
    (4, 8, 8, 4, 2): are(446); \
    (8, 8, 8, 4, 2): are(447); \
    (1, 1, 1, 8, 2): are(448); \
    (2, 1, 1, 8, 2): are(449); \
    (4, 1, 1, 8, 2): are(450); \
    (8, 1, 1, 8, 2): are(451); \
    (1, 2, 1, 8, 2): are(452); \
    (2, 2, 1, 8, 2): are(453); \
    (4, 2, 1, 8, 2): are(454); \
    (8, 2, 1, 8, 2): are(455); \
    (1, 4, 1, 8, 2): are(456); \
    (2, 4, 1, 8, 2): are(457); \
    (4, 4, 1, 8, 2): are(458); \
    (8, 4, 1, 8, 2): are(459); \
    (1, 8, 1, 8, 2): are(460); \
    (2, 8, 1, 8, 2): are(461); \
    (4, 8, 1, 8, 2): are(462); \
    (8, 8, 1, 8, 2): are(463); \
    (1, 1, 2, 8, 2): are(464); \
    (2, 1, 2, 8, 2): are(465); \
    (4, 1, 2, 8, 2): are(466); \
    (8, 1, 2, 8, 2): are(467); \
    (1, 2, 2, 8, 2): are(468); \
    (2, 2, 2, 8, 2): are(469); \
    (4, 2, 2, 8, 2): are(470); \
    (8, 2, 2, 8, 2): are(471); \
    (1, 4, 2, 8, 2): are(472); \
    (2, 4, 2, 8, 2): are(473); \
    (4, 4, 2, 8, 2): are(474); \
    (8, 4, 2, 8, 2): are(475); \
    (1, 8, 2, 8, 2): are(476); \
    (2, 8, 2, 8, 2): are(477); \
    (4, 8, 2, 8, 2): are(478); \
    (8, 8, 2, 8, 2): are(479); \
    (1, 1, 4, 8, 2): are(480); \
    (2, 1, 4, 8, 2): are(481); \
    (4, 1, 4, 8, 2): are(482); \
    (8, 1, 4, 8, 2): are(483); \
    (1, 2, 4, 8, 2): are(484); \
    (2, 2, 4, 8, 2): are(485); \
    (4, 2, 4, 8, 2): are(486); \
    (8, 2, 4, 8, 2): are(487); \
    (1, 4, 4, 8, 2): are(488); \
    (2, 4, 4, 8, 2): are(489); \
    (4, 4, 4, 8, 2): are(490); \
    (8, 4, 4, 8, 2): are(491); \
    (1, 8, 4, 8, 2): are(492); \
    (2, 8, 4, 8, 2): are(493); \
    (4, 8, 4, 8, 2): are(494); \
    (8, 8, 4, 8, 2): are(495); \
    (1, 1, 8, 8, 2): are(496); \
    (2, 1, 8, 8, 2): are(497); \
    (4, 1, 8, 8, 2): are(498); \
    (8, 1, 8, 8, 2): are(499); \
    (1, 2, 8, 8, 2): are(500); \
    (2, 2, 8, 8, 2): are(501); \
    (4, 2, 8, 8, 2): are(502); \
    (8, 2, 8, 8, 2): are(503); \
    (1, 4, 8, 8, 2): are(504); \
    (2, 4, 8, 8, 2): are(505); \
    (4, 4, 8, 8, 2): are(506); \
    (8, 4, 8, 8, 2): are(507); \
    (1, 8, 8, 8, 2): are(508); \
    (2, 8, 8, 8, 2): are(509); \
    (4, 8, 8, 8, 2): are(510); \
    (8, 8, 8, 8, 2): are(511);

#define RECIPIENTS \
    (WAY_VOTERS, 1, 0x20000 &&& 0x20000): is_recipient(); \
    (WAY_OTHERS, 1, 0x2 &&& 0x2): is_recipient(); \
    (WAY_VOTERS, 2, 0x40000 &&& 0x40000): is_recipient(); \
    (WAY_OTHERS, 2, 0x4 &&& 0x4): is_recipient(); \
    (WAY_VOTERS, 3, 0x80000 &&& 0x80000): is_recipient(); \
    (WAY_OTHERS, 3, 0x8 &&& 0x8): is_recipient(); \
    (WAY_VOTERS, 4, 0x100000 &&& 0x100000): is_recipient(); \
    (WAY_OTHERS, 4, 0x10 &&& 0x10): is_recipient(); \
    (WAY_VOTERS, 5, 0x200000 &&& 0x200000): is_recipient(); \
    (WAY_OTHERS, 5, 0x20 &&& 0x20): is_recipient(); \
    (WAY_VOTERS, 6, 0x400000 &&& 0x400000): is_recipient(); \
    (WAY_OTHERS, 6, 0x40 &&& 0x40): is_recipient(); \
    (WAY_VOTERS, 7, 0x800000 &&& 0x800000): is_recipient(); \
    (WAY_OTHERS, 7, 0x80 &&& 0x80): is_recipient(); \
    (WAY_VOTERS, 8, 0x1000000 &&& 0x1000000): is_recipient(); \
    (WAY_OTHERS, 8, 0x100 &&& 0x100): is_recipient(); \
    (WAY_VOTERS, 9, 0x2000000 &&& 0x2000000): is_recipient(); \
    (WAY_OTHERS, 9, 0x200 &&& 0x200): is_recipient(); \
    (WAY_VOTERS, 10, 0x4000000 &&& 0x4000000): is_recipient(); \
    (WAY_OTHERS, 10, 0x400 &&& 0x400): is_recipient(); \
    (WAY_VOTERS, 11, 0x8000000 &&& 0x8000000): is_recipient(); \
    (WAY_OTHERS, 11, 0x800 &&& 0x800): is_recipient(); \
    (WAY_VOTERS, 12, 0x10000000 &&& 0x10000000): is_recipient(); \
    (WAY_OTHERS, 12, 0x1000 &&& 0x1000): is_recipient(); \
    (WAY_VOTERS, 13, 0x20000000 &&& 0x20000000): is_recipient(); \
    (WAY_OTHERS, 13, 0x2000 &&& 0x2000): is_recipient(); \
    (WAY_VOTERS, 14, 0x40000000 &&& 0x40000000): is_recipient(); \
    (WAY_OTHERS, 14, 0x4000 &&& 0x4000): is_recipient(); \
    (WAY_VOTERS, 15, 0x80000000 &&& 0x80000000): is_recipient(); \
    (WAY_OTHERS, 15, 0x8000 &&& 0x8000): is_recipient();
