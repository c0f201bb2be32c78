// The middlebox (design 6, HC10; M1 to M3 of hovercraft/src/middlebox.rs hold here): admission in front of the group, and whose turn it is to
// answer what any server may.

control Admission(inout headers_t headers, inout local_t local) {
    Keeper() keeper;
    Reign() reign;
    Since() since;
    Count() in_system;
    Finished() finished;
    Turn() turn;
    Long() known;
    Holder() holders;

    path_t path ZERO;
    bit<1> has_log ZERO;
    bit<32> limit ZERO;
    bit<32> oldest ZERO;         // what came before this time has expired
    bit<32> patience ZERO;       // with leaders, as `now`
    bit<32> last ZERO;           // of the servers' numbers
    bit<32> server ZERO;
    bit<32> said ZERO;           // a running count
    bit<32> before ZERO;
    bit<32> done ZERO;
    bit<32> amount ZERO;
    count_t does ZERO;
    code_t found ZERO;
    bit<1> heeded ZERO;
    bit<1> expired ZERO;
    bit<1> admitted ZERO;
    bit<32> request ZERO;
    bit<16> entry ZERO;
    code_t same ZERO;

    action admits(bit<1> log, bit<32> most, bit<32> ago, bit<32> periods, bit<32> highest) {
        has_log = log;
        limit = most;
        oldest = local.now + ago;   // a negative number
        patience = periods;
        last = highest;
    }

    // What the groups with a middlebox admit by.
    table limits {
        key = { local.group: exact @name("group"); }
        actions = { admits; }
        size = GROUPS;
    }

    // The frame leaves with the switch's Ethernet address. With the client's, a learning switch on the way would send the
    // replies here.
    action to_group(mac_t mac, address_t address, port_t port, bit<16> copies) {
        headers.ethernet.from = headers.ethernet.to;
        headers.ethernet.to = mac;
        headers.ipv4.to = address;
        headers.udp.to = port;
        headers.udp.checksum = 0;
        local.copies = copies;
        local.way = WAY_COPIES;
    }

    // Where ordered requests go on, from their client's address.
    table multicasts {
        key = { local.group: exact @name("group"); }
        actions = { to_group; }
        size = GROUPS;
    }

    action goes(path_t by) {
        path = by;
    }

    // A group without a log has all requests routed.
    table paths {
        key = {
            local.what: ternary;
            local.ordered: ternary;
            has_log: ternary;
        }
        actions = { goes; }
        ENTRIES(16)
        const entries = {
            (WHAT_IN_SYSTEM, _, _): goes(PATH_RECOUNT);
            (WHAT_FINISHED, _, _): goes(PATH_FINISHED);
            (WHAT_SINGLE, 1, 1): goes(PATH_ADMIT);
            (WHAT_FIRST, 1, 1): goes(PATH_ADMIT);
            (WHAT_LATER, 1, 1): goes(PATH_PASS);
            (WHAT_SINGLE, _, _): goes(PATH_SINGLE);
            (WHAT_FIRST, _, _): goes(PATH_FIRST);
            (WHAT_LATER, _, _): goes(PATH_LATER);
        }
    }

    action is_server(bit<32> number) {
        server = number;
        said = headers.r2p2.id ++ headers.r2p2.order;
    }

    // Whose words that they finished something count.
    table senders {
        key = {
            local.group: exact @name("group");
            headers.ipv4.from: exact @name("address");
            headers.udp.from: exact @name("port");
        }
        actions = { is_server; }
        size = SERVERS;
    }

    action to_server(mac_t mac, address_t address, port_t port, bit<9> out_of) {
        headers.ethernet.from = headers.ethernet.to;
        headers.ethernet.to = mac;
        headers.ipv4.to = address;
        headers.udp.to = port;
        headers.udp.checksum = 0;
        local.port = out_of;
        local.way = WAY_PORT;
    }

    // By the number that its turn has.
    table turns {
        key = {
            local.group: exact @name("group");
            server: exact @name("server");
        }
        actions = { to_server; }
        size = SERVERS;
    }

    action recounts() {
        does = COUNT_SET;
        amount = headers.node.index;
    }

    action lets_in(count_t by) {
        does = by;
        amount = limit;
    }

    action finishes() {
        does = COUNT_FINISHED;
        amount = done;
    }

    action finishes_one() {
        does = COUNT_FINISHED;
        amount = 1;
    }

    // What is counted. A running count that leaps is another life's, or came late: it says one.
    table amounts {
        key = {
            path: ternary;
            heeded: ternary;
            expired: ternary;
            done: ternary;
        }
        actions = { recounts; lets_in; finishes; finishes_one; }
        ENTRIES(8)
        const entries = {
            (PATH_RECOUNT, 1, _, _): recounts();
            (PATH_ADMIT, _, 1, _): lets_in(COUNT_ANEW);
            (PATH_ADMIT, _, 0, _): lets_in(COUNT_ADMIT);
            (PATH_FINISHED, _, _, 0 &&& 0xffff0000): finishes();
            (PATH_FINISHED, _, _, _): finishes_one();
        }
    }

    action refuse() {
        headers.r2p2.size = R2P2_SIZE;
        headers.r2p2.type = R2P2_DROP;
        headers.r2p2.policy = R2P2_FIXED;
        headers.r2p2.flags = R2P2_WHOLE;
        headers.r2p2.order = 1;
        headers.refusal.setValid();
        headers.refusal.text = REFUSAL;
        headers.ipv4.length = 20 + 8 + 12;
        headers.udp.length = 8 + 12;
        headers.udp.checksum = 0;
        local.way = WAY_BACK;
    }

    action names_request() {
        request = headers.udp.from ++ headers.r2p2.id;
        entry = headers.udp.from ^ headers.r2p2.id;
    }

    apply {
        if (limits.apply().hit) {
            paths.apply();
            if (path == PATH_RECOUNT) {
                keeper.apply(local.group, headers.node.cluster, local.now, patience, found);
                reign.apply(local.group, found, headers.node.term, local.now, patience, heeded);
            } else if (path == PATH_FINISHED) {
                if (senders.apply().hit) {
                    finished.apply(server, said, before);
                    done = said - before;
                } else {
                    path = PATH_NONE;
                }
            }
            since.apply(local.group, path, heeded, local.now, oldest, expired);
            amounts.apply();
            in_system.apply(local.group, does, amount, admitted);

            if (path == PATH_PASS) {
                multicasts.apply();
            } else if (path == PATH_ADMIT) {
                if (admitted == 1) {
                    multicasts.apply();
                } else {
                    refuse();
                }
            } else if (path == PATH_SINGLE || path == PATH_FIRST || path == PATH_LATER) {
                names_request();
                turn.apply(local.group, path, last, server);
                known.apply(entry, path, headers.ipv4.from, request, same);
                holders.apply(entry, path, server);
                if (path != PATH_LATER || same == 8) {
                    turns.apply();
                }
            }
        }
    }
}
