// Registers of v1model. tna/registers.p4 has the same controls: by each a packet reads and writes one entry, once.

// What a register says of a number, as Tofino's do: one of four bits, for neither, the first, the second, and both.
typedef bit<8> code_t;
#define FOUND_FORSAKEN 4
#define FOUND_SAME 0 &&& 5
#define IS_ABOVE 2
#define IS_EQUAL 4
#define CODE(one, other) (code_t)(one ? (other ? 4w8 : 2) : (other ? 4w4 : 1))

// Whose switch this is. A cluster that was silent for a second has lost it to the next one that orders.
control Cluster(in bit<8> group, in what_t what, in bit<32> cluster, in bit<32> now, out code_t found) {
    register<bit<32>>(GROUPS) clusters;
    register<bit<32>>(GROUPS) heard;

    apply {
        bit<32> known;
        bit<32> at;
        clusters.read(known, (bit<32>)group);
        heard.read(at, (bit<32>)group);
        found = 1;
        if (known == cluster) {
            found = 2;
        } else if (what == WHAT_ORDER && now - at >= FORSAKEN) {
            found = FOUND_FORSAKEN;
        }
        if (found != 1) {
            clusters.write((bit<32>)group, cluster);
            heard.write((bit<32>)group, now);
        }
    }
}

// The rest of what the cluster is known by.
control Equal(in bit<8> group, in what_t what, in code_t found, in bit<32> value, out code_t code) {
    register<bit<32>>(GROUPS) values;

    apply {
        bit<32> known;
        values.read(known, (bit<32>)group);
        code = known == value ? (code_t)IS_EQUAL : 1;
        if (what == WHAT_ORDER && found == FOUND_FORSAKEN) {
            values.write((bit<32>)group, value);
        }
    }
}

// A part of what ranks orders; `before` says how the part before it compares. Only an order that ranks above the last one is taken in.
control Rank(in bit<8> group, in what_t what, in code_t found, in code_t before, in bit<32> value, out code_t code) {
    register<bit<32>>(GROUPS) values;

    apply {
        bit<32> known;
        values.read(known, (bit<32>)group);
        code = 1;
        if (value > known) {
            code = IS_ABOVE;
        } else if (value == known) {
            code = IS_EQUAL;
        }
        bool same = found != 1 && found != FOUND_FORSAKEN;
        bool above = before == IS_ABOVE || (before == IS_EQUAL && code == IS_ABOVE);
        if (what == WHAT_ORDER && (found == FOUND_FORSAKEN || (same && above))) {
            values.write((bit<32>)group, value);
        }
    }
}

// What an order says, for all that goes by it.
control Kept(in bit<8> group, in step_t step, in bit<32> value, out bit<32> kept) {
    register<bit<32>>(GROUPS) values;

    apply {
        if (step == STEP_NEW) {
            values.write((bit<32>)group, value);
        }
        values.read(kept, (bit<32>)group);
    }
}

// Whether the leader has appended an index, and whether that is not below the order's floor.
control Log(in bit<8> group, in step_t step, in bit<32> index, out code_t holds) {
    register<bit<32>>(GROUPS) indexes;
    register<bit<32>>(GROUPS) floors;

    apply {
        bit<32> highest;
        bit<32> floor;
        indexes.read(highest, (bit<32>)group);
        floors.read(floor, (bit<32>)group);
        if (step == STEP_NEW) {
            indexes.write((bit<32>)group, 0);
            floors.write((bit<32>)group, index);
        } else if (step == STEP_APPEND && index > highest) {
            indexes.write((bit<32>)group, index);
        }
        holds = CODE(highest >= index, index >= floor);
    }
}

// Whether the voters in two places hold an index; the sender does.
control Held(in bit<8> group, in step_t step, in bit<8> sender, in bit<32> index, out code_t hold)(bit<8> first, bit<8> second) {
    register<bit<32>>(GROUPS) of_first;
    register<bit<32>>(GROUPS) of_second;

    apply {
        bit<32> one;
        bit<32> other;
        of_first.read(one, (bit<32>)group);
        of_second.read(other, (bit<32>)group);
        if (sender == first && index > one) {
            one = index;
        } else if (sender == second && index > other) {
            other = index;
        }
        if (step == STEP_NEW) {
            one = 0;
            other = 0;
        }
        of_first.write((bit<32>)group, one);
        of_second.write((bit<32>)group, other);
        hold = CODE(one >= index, other >= index);
    }
}

// The last word of the voter in a place.
control Latest(in bit<8> group, in step_t step, in bit<8> sender, in bit<32> value, out bit<32> latest)(bit<8> place) {
    register<bit<32>>(GROUPS) values;

    apply {
        if (step == STEP_NEW) {
            values.write((bit<32>)group, 0);
        } else if (sender == place) {
            values.write((bit<32>)group, value);
        }
        values.read(latest, (bit<32>)group);
    }
}

// Whether a quorum's index is above all before, and whether the leader waits for it: each append asks for its last one.
control Told(in bit<8> group, in step_t step, in bit<1> quorum, in bit<32> index, out code_t due) {
    register<bit<32>>(GROUPS) indexes;
    register<bit<32>>(GROUPS) wanted;

    apply {
        bit<32> highest;
        bit<32> asked;
        indexes.read(highest, (bit<32>)group);
        wanted.read(asked, (bit<32>)group);
        due = 1;
        if (step == STEP_NEW) {
            highest = 0;
            asked = NOT_DUE;
        } else if (step == STEP_APPEND) {
            asked = index;
        } else if (quorum == 1) {
            due = CODE(index > highest, index >= asked);
            if (index > highest) {
                highest = index;
            }
            if (index >= asked) {
                asked = NOT_DUE;
            }
        }
        indexes.write((bit<32>)group, highest);
        wanted.write((bit<32>)group, asked);
    }
}

// Whose leaders' words count in front of the group: another cluster's once this one was silent for `patience`.
control Keeper(in bit<8> group, in bit<32> cluster, in bit<32> now, in bit<32> patience, out code_t found) {
    register<bit<32>>(GROUPS) clusters;
    register<bit<32>>(GROUPS) heard;

    apply {
        bit<32> known;
        bit<32> at;
        clusters.read(known, (bit<32>)group);
        heard.read(at, (bit<32>)group);
        found = CODE(known == cluster, now - at >= patience);
        if (found != 1) {
            clusters.write((bit<32>)group, cluster);
            heard.write((bit<32>)group, now);
        }
    }
}

// Whether a leader's word counts: one of a lower term once the higher one was silent for `patience`.
control Reign(in bit<8> group, in code_t found, in bit<32> term, in bit<32> now, in bit<32> patience, out bit<1> heeded) {
    register<bit<32>>(GROUPS) terms;
    register<bit<32>>(GROUPS) heard;

    apply {
        bit<32> highest;
        bit<32> at;
        terms.read(highest, (bit<32>)group);
        heard.read(at, (bit<32>)group);
        heeded = 0;
        if (found == 4 || found == 8 || (found == 2 && (term >= highest || now - at >= patience))) {
            heeded = 1;
            terms.write((bit<32>)group, term);
            heard.write((bit<32>)group, now);
        }
    }
}

// Whether all that was counted is older than `oldest`; from then on, and from a leader's word on, it counts anew.
control Since(in bit<8> group, in path_t path, in bit<1> heeded, in bit<32> now, in bit<32> oldest, out bit<1> expired) {
    register<bit<32>>(GROUPS) times;

    apply {
        bit<32> at;
        times.read(at, (bit<32>)group);
        expired = 0;
        if (path == PATH_ADMIT && now - at >= now - oldest) {
            expired = 1;
        }
        if (heeded == 1 || expired == 1) {
            times.write((bit<32>)group, now);
        }
    }
}

// Requests in the system, and whether there was room for one more. `value` is the leader's count, the limit, or how many were finished.
control Count(in bit<8> group, in count_t does, in bit<32> value, out bit<1> admitted) {
    register<bit<32>>(GROUPS) counts;

    apply {
        bit<32> count;
        counts.read(count, (bit<32>)group);
        admitted = 0;
        if (does == COUNT_SET) {
            count = value;
        } else if (does == COUNT_ANEW) {
            count = 1;
            admitted = 1;
        } else if (does == COUNT_ADMIT && count < value) {
            count = count + 1;
            admitted = 1;
        } else if (does == COUNT_FINISHED) {
            count = count |-| value;
        }
        counts.write((bit<32>)group, count);
    }
}

// What a server's running count was before.
control Finished(in bit<32> server, in bit<32> value, out bit<32> before) {
    register<bit<32>>(SERVERS) counts;

    apply {
        counts.read(before, server);
        counts.write(server, value);
    }
}

// Whose turn it is: 0 to `last`, and then from the beginning.
control Turn(in bit<8> group, in path_t path, in bit<32> last, inout bit<32> server) {
    register<bit<32>>(GROUPS) turns;

    apply {
        if (path != PATH_LATER) {
            turns.read(server, (bit<32>)group);
            turns.write((bit<32>)group, server >= last ? 32w0 : server + 1);
        }
    }
}

// Whether a long request's first packet came by here: its client, and the client's port and number.
control Long(in bit<16> entry, in path_t path, in bit<32> client, in bit<32> request, out code_t same) {
    register<bit<32>>(LONG) clients;
    register<bit<32>>(LONG) requests;

    apply {
        bit<32> index = (bit<32>)(entry & (LONG - 1));
        bit<32> known;
        bit<32> number;
        clients.read(known, index);
        requests.read(number, index);
        same = CODE(known == client, number == request);
        if (path == PATH_FIRST) {
            clients.write(index, client);
            requests.write(index, request);
        }
    }
}

// The server that was given it.
control Holder(in bit<16> entry, in path_t path, inout bit<32> server) {
    register<bit<32>>(LONG) servers;

    apply {
        bit<32> index = (bit<32>)(entry & (LONG - 1));
        if (path == PATH_FIRST) {
            servers.write(index, server);
        } else if (path == PATH_LATER) {
            servers.read(server, index);
        }
    }
}

// Packet counters for the control plane: 256 for each group.
control Counted(in bit<8> group, in bit<8> kind) {
    counter(GROUPS * 256, CounterType.packets) packets;

    apply {
        packets.count((bit<32>)(group ++ kind));
    }
}
