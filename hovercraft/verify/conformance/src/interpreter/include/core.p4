// The part of core.p4 that the interpreter implements. `extern NAME;` enables an extern that is built into it.

enum error { NoError, PacketTooShort }

extern packet_in;
extern packet_out;
