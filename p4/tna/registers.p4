// Registers of Tofino. v1model/registers.p4 has the same controls, and says what each is for: by each a packet touches one entry, once.

// What a register says of a number: one of four bits, for neither, the first, the second, and both.
typedef bit<8> code_t;
#define FOUND_FORSAKEN 4
#define FOUND_SAME 0 &&& 5
#define IS_ABOVE 2
#define IS_EQUAL 4

typedef bit<8> index_t;

struct pair_t {
    bit<32> first;
    bit<32> second;
}

control Cluster(in index_t group, in what_t what, in bit<32> cluster, in bit<32> now, out code_t found) {
    Register<pair_t, index_t>(GROUPS) clusters;
    RegisterAction<pair_t, index_t, code_t>(clusters) look = {
        void apply(inout pair_t known, out code_t code) {
            code = this.predicate(known.first == cluster);
            if (known.first == cluster) {
                known.second = now;
            }
        }
    };
    RegisterAction<pair_t, index_t, code_t>(clusters) claim = {
        void apply(inout pair_t known, out code_t code) {
            code = this.predicate(known.first == cluster, now - known.second >= FORSAKEN);
            if (known.first == cluster || now - known.second >= FORSAKEN) {
                known.first = cluster;
                known.second = now;
            }
        }
    };

    apply {
        if (what == WHAT_ORDER) {
            found = claim.execute(group);
        } else {
            found = look.execute(group);
        }
    }
}

control Equal(in index_t group, in what_t what, in code_t found, in bit<32> value, out code_t code) {
    Register<bit<32>, index_t>(GROUPS) values;
    RegisterAction<bit<32>, index_t, code_t>(values) look = {
        void apply(inout bit<32> known, out code_t result) {
            result = this.predicate(value > known, value == known);
        }
    };
    RegisterAction<bit<32>, index_t, code_t>(values) keep = {
        void apply(inout bit<32> known, out code_t result) {
            known = value;
        }
    };

    apply {
        if (what == WHAT_ORDER && found == FOUND_FORSAKEN) {
            code = keep.execute(group);
        } else {
            code = look.execute(group);
        }
    }
}

control Rank(in index_t group, in what_t what, in code_t found, in code_t before, in bit<32> value, out code_t code) {
    Register<bit<32>, index_t>(GROUPS) values;
    RegisterAction<bit<32>, index_t, code_t>(values) look = {
        void apply(inout bit<32> known, out code_t result) {
            result = this.predicate(value > known, value == known);
        }
    };
    RegisterAction<bit<32>, index_t, code_t>(values) rank = {
        void apply(inout bit<32> known, out code_t result) {
            result = this.predicate(value > known, value == known);
            if (value > known) {
                known = value;
            }
        }
    };
    RegisterAction<bit<32>, index_t, code_t>(values) keep = {
        void apply(inout bit<32> known, out code_t result) {
            result = this.predicate(value > known, value == known);
            known = value;
        }
    };

    action looks() {
        code = look.execute(group);
    }

    action ranks() {
        code = rank.execute(group);
    }

    action keeps() {
        code = keep.execute(group);
    }

    table accesses {
        key = {
            what: ternary;
            found: ternary;
            before: ternary;
        }
        actions = { looks; ranks; keeps; }
        const entries = {
            (WHAT_ORDER, FOUND_FORSAKEN, _): keeps();
            (WHAT_ORDER, FOUND_SAME, IS_ABOVE): keeps();
            (WHAT_ORDER, FOUND_SAME, IS_EQUAL): ranks();
            (_, _, _): looks();
        }
        size = 4;
    }

    apply {
        accesses.apply();
    }
}

control Kept(in index_t group, in step_t step, in bit<32> value, out bit<32> kept) {
    Register<bit<32>, index_t>(GROUPS) values;
    RegisterAction<bit<32>, index_t, bit<32>>(values) keep = {
        void apply(inout bit<32> known) {
            known = value;
        }
    };
    RegisterAction<bit<32>, index_t, bit<32>>(values) look = {
        void apply(inout bit<32> known, out bit<32> result) {
            result = known;
        }
    };

    apply {
        if (step == STEP_NEW) {
            keep.execute(group);
        } else {
            kept = look.execute(group);
        }
    }
}

control Log(in index_t group, in step_t step, in bit<32> index, out code_t holds) {
    Register<pair_t, index_t>(GROUPS) indexes;
    RegisterAction<pair_t, index_t, code_t>(indexes) begin = {
        void apply(inout pair_t known) {
            known.first = 0;
            known.second = index;
        }
    };
    RegisterAction<pair_t, index_t, code_t>(indexes) look = {
        void apply(inout pair_t known, out code_t code) {
            code = this.predicate(known.first >= index, known.second <= index);
        }
    };
    RegisterAction<pair_t, index_t, code_t>(indexes) raise = {
        void apply(inout pair_t known) {
            if (known.first < index) {
                known.first = index;
            }
        }
    };

    apply {
        if (step == STEP_NEW) {
            begin.execute(group);
        } else if (step == STEP_APPEND) {
            raise.execute(group);
        } else {
            holds = look.execute(group);
        }
    }
}

control Held(in index_t group, in step_t step, in bit<8> sender, in bit<32> index, out code_t hold)(bit<8> first, bit<8> second) {
    Register<pair_t, index_t>(GROUPS) indexes;
    RegisterAction<pair_t, index_t, code_t>(indexes) begin = {
        void apply(inout pair_t known) {
            known.first = 0;
            known.second = 0;
        }
    };
    RegisterAction<pair_t, index_t, code_t>(indexes) look = {
        void apply(inout pair_t known, out code_t code) {
            code = this.predicate(known.first >= index, known.second >= index);
        }
    };
    // No index is so high: the sender holds this one.
    RegisterAction<pair_t, index_t, code_t>(indexes) raise_first = {
        void apply(inout pair_t known, out code_t code) {
            code = this.predicate(known.first != UNREACHED, known.second >= index);
            known.first = max(known.first, index);
        }
    };
    RegisterAction<pair_t, index_t, code_t>(indexes) raise_second = {
        void apply(inout pair_t known, out code_t code) {
            code = this.predicate(known.first >= index, known.second != UNREACHED);
            known.second = max(known.second, index);
        }
    };

    apply {
        if (step == STEP_NEW) {
            begin.execute(group);
        } else if (sender == first) {
            hold = raise_first.execute(group);
        } else if (sender == second) {
            hold = raise_second.execute(group);
        } else {
            hold = look.execute(group);
        }
    }
}

control Latest(in index_t group, in step_t step, in bit<8> sender, in bit<32> value, out bit<32> latest)(bit<8> place) {
    Register<bit<32>, index_t>(GROUPS) values;
    RegisterAction<bit<32>, index_t, bit<32>>(values) begin = {
        void apply(inout bit<32> known) {
            known = 0;
        }
    };
    RegisterAction<bit<32>, index_t, bit<32>>(values) look = {
        void apply(inout bit<32> known, out bit<32> result) {
            result = known;
        }
    };
    RegisterAction<bit<32>, index_t, bit<32>>(values) keep = {
        void apply(inout bit<32> known, out bit<32> result) {
            known = value;
            result = known;
        }
    };

    apply {
        if (step == STEP_NEW) {
            begin.execute(group);
        } else if (sender == place) {
            latest = keep.execute(group);
        } else {
            latest = look.execute(group);
        }
    }
}

control Told(in index_t group, in step_t step, in bit<1> quorum, in bit<32> index, out code_t due) {
    Register<pair_t, index_t>(GROUPS) indexes;
    RegisterAction<pair_t, index_t, code_t>(indexes) begin = {
        void apply(inout pair_t known) {
            known.first = 0;
            known.second = NOT_DUE;
        }
    };
    RegisterAction<pair_t, index_t, code_t>(indexes) ask = {
        void apply(inout pair_t known) {
            known.second = index;
        }
    };
    RegisterAction<pair_t, index_t, code_t>(indexes) answer = {
        void apply(inout pair_t known, out code_t code) {
            code = this.predicate(index > known.first, index >= known.second);
            if (index > known.first) {
                known.first = index;
            }
            if (index >= known.second) {
                known.second = NOT_DUE;
            }
        }
    };

    apply {
        if (step == STEP_NEW) {
            begin.execute(group);
        } else if (step == STEP_APPEND) {
            ask.execute(group);
        } else if (quorum == 1) {
            due = answer.execute(group);
        }
    }
}

control Keeper(in index_t group, in bit<32> cluster, in bit<32> now, in bit<32> patience, out code_t found) {
    Register<pair_t, index_t>(GROUPS) clusters;
    RegisterAction<pair_t, index_t, code_t>(clusters) claim = {
        void apply(inout pair_t known, out code_t code) {
            code = this.predicate(known.first == cluster, now - known.second >= PATIENCE);
            if (known.first == cluster || now - known.second >= PATIENCE) {
                known.first = cluster;
                known.second = now;
            }
        }
    };

    apply {
        found = claim.execute(group);
    }
}

control Reign(in index_t group, in code_t found, in bit<32> term, in bit<32> now, in bit<32> patience, out bit<1> heeded) {
    Register<pair_t, index_t>(GROUPS) terms;
    RegisterAction<pair_t, index_t, bit<1>>(terms) rank = {
        void apply(inout pair_t known, out bit<1> result) {
            result = 0;
            if (term >= known.first || now - known.second >= PATIENCE) {
                known.first = term;
                known.second = now;
                result = 1;
            }
        }
    };
    RegisterAction<pair_t, index_t, bit<1>>(terms) keep = {
        void apply(inout pair_t known, out bit<1> result) {
            known.first = term;
            known.second = now;
            result = 1;
        }
    };

    apply {
        if (found == 2) {
            heeded = rank.execute(group);
        } else if (found != 1) {
            heeded = keep.execute(group);
        }
    }
}

control Since(in index_t group, in path_t path, in bit<1> heeded, in bit<32> now, in bit<32> oldest, out bit<1> expired) {
    Register<bit<32>, index_t>(GROUPS) times;
    RegisterAction<bit<32>, index_t, bit<1>>(times) begin = {
        void apply(inout bit<32> at) {
            at = now;
        }
    };
    RegisterAction<bit<32>, index_t, bit<1>>(times) look = {
        void apply(inout bit<32> at, out bit<1> result) {
            result = 0;
            if (oldest >= at) {
                at = now;
                result = 1;
            }
        }
    };

    apply {
        if (heeded == 1) {
            begin.execute(group);
        } else if (path == PATH_ADMIT) {
            expired = look.execute(group);
        }
    }
}

control Count(in index_t group, in count_t does, in bit<32> value, out bit<1> admitted) {
    Register<bit<32>, index_t>(GROUPS) counts;
    RegisterAction<bit<32>, index_t, bit<1>>(counts) set = {
        void apply(inout bit<32> count) {
            count = value;
        }
    };
    RegisterAction<bit<32>, index_t, bit<1>>(counts) begin = {
        void apply(inout bit<32> count, out bit<1> result) {
            count = 1;
            result = 1;
        }
    };
    RegisterAction<bit<32>, index_t, bit<1>>(counts) admit = {
        void apply(inout bit<32> count, out bit<1> result) {
            result = 0;
            if (count < value) {
                count = count + 1;
                result = 1;
            }
        }
    };
    RegisterAction<bit<32>, index_t, bit<1>>(counts) finish = {
        void apply(inout bit<32> count) {
            count = count |-| value;
        }
    };

    apply {
        if (does == COUNT_SET) {
            set.execute(group);
        } else if (does == COUNT_ANEW) {
            admitted = begin.execute(group);
        } else if (does == COUNT_ADMIT) {
            admitted = admit.execute(group);
        } else if (does == COUNT_FINISHED) {
            finish.execute(group);
        }
    }
}

control Finished(in bit<32> server, in bit<32> value, out bit<32> before) {
    Register<bit<32>, bit<8>>(SERVERS) counts;
    RegisterAction<bit<32>, bit<8>, bit<32>>(counts) exchange = {
        void apply(inout bit<32> count, out bit<32> result) {
            result = count;
            count = value;
        }
    };

    apply {
        before = exchange.execute(server[7:0]);
    }
}

control Turn(in index_t group, in path_t path, in bit<32> last, inout bit<32> server) {
    Register<bit<32>, index_t>(GROUPS) turns;
    RegisterAction<bit<32>, index_t, bit<32>>(turns) next = {
        void apply(inout bit<32> turn, out bit<32> result) {
            result = turn;
            if (turn >= last) {
                turn = 0;
            } else {
                turn = turn + 1;
            }
        }
    };

    apply {
        if (path != PATH_LATER) {
            server = next.execute(group);
        }
    }
}

// A number that the first packet leaves for the later ones.
#define NOTE(name, number) \
    Register<bit<32>, bit<10>>(LONG) name; \
    RegisterAction<bit<32>, bit<10>, bit<1>>(name) keep_##name = { \
        void apply(inout bit<32> known) { \
            known = number; \
        } \
    }; \
    RegisterAction<bit<32>, bit<10>, bit<1>>(name) look_##name = { \
        void apply(inout bit<32> known, out bit<1> result) { \
            result = 0; \
            if (known == number) { \
                result = 1; \
            } \
        } \
    };

control Long(in bit<16> entry, in path_t path, in bit<32> client, in bit<32> request, out code_t same) {
    NOTE(clients, client)
    NOTE(requests, request)
    bit<1> same_client;
    bit<1> same_request;

    apply {
        if (path == PATH_FIRST) {
            keep_clients.execute(entry[9:0]);
            keep_requests.execute(entry[9:0]);
        } else if (path == PATH_LATER) {
            same_client = look_clients.execute(entry[9:0]);
            same_request = look_requests.execute(entry[9:0]);
            if (same_client == 1 && same_request == 1) {
                same = 8;
            }
        }
    }
}

control Holder(in bit<16> entry, in path_t path, inout bit<32> server) {
    Register<bit<32>, bit<10>>(LONG) servers;
    RegisterAction<bit<32>, bit<10>, bit<32>>(servers) keep = {
        void apply(inout bit<32> holder) {
            holder = server;
        }
    };
    RegisterAction<bit<32>, bit<10>, bit<32>>(servers) look = {
        void apply(inout bit<32> holder, out bit<32> result) {
            result = holder;
        }
    };

    apply {
        if (path == PATH_FIRST) {
            keep.execute(entry[9:0]);
        } else if (path == PATH_LATER) {
            server = look.execute(entry[9:0]);
        }
    }
}

// Optional, because Tofino 1 has no stage to spare: compile with -DCOUNTS.
#ifdef COUNTS
control Counted(in index_t group, in bit<8> kind) {
    Counter<bit<64>, bit<16>>(GROUPS * 256, CounterType_t.PACKETS) packets;

    apply {
        packets.count(group ++ kind);
    }
}
#endif
