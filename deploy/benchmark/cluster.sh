# shellcheck shell=bash
# Sourced by ../benchmark.sh: writes the cluster.ron and the commands for a benchmark on several machines.

# a_list WORD NAME: addresses in a list, one per line; ends the script where they are none.
a_list() {
    local address found=0
    while IFS= read -r address; do
        [[ $address =~ ^[0-9]{1,3}(\.[0-9]{1,3}){3}$ ]] || wrong "$2: '$address' is no IPv4 address"
        found=$((found + 1))
    done < <(tr ',' '\n' <<<"$1")
    case $found in 3 | 5 | 7 | 9) ;; *) wrong "$2: $found addresses, not 3, 5, 7 or 9" ;; esac
    tr ',' '\n' <<<"$1"
}

# cluster_file MODE DATA ADMIN: cluster.ron; lists of addresses.
cluster_file() {
    local -a addresses kernel_addresses
    local place sum
    # No two clusters may share a group: its address follows from theirs.
    sum=$(cksum <<<"$2")
    sum=${sum%% *}
    mapfile -t addresses <<<"$2"
    mapfile -t kernel_addresses <<<"$3"
    cat <<END
// Written by deploy/benchmark.sh: one node on each of ${#addresses[@]} machines, with the data address on DPDK and the admin address on the kernel.
(
  name: "benchmark",
  // openssl rand -hex 32 > cluster.key, and copy it next to this file on every machine.
  key_file: "cluster.key",
  groups: [(
    mode: $1,
    multicast: "239.$((192 + sum % 4)).$((sum / 4 % 256)).$((sum / 1024 % 254 + 1)):8000",
    service: synthetic,
    // Each thread has a core of its own.
    idle: spin,
    members: [
END
    for place in "${!addresses[@]}"; do
        printf '      (id: %d, data: "%s:8000", admin: "%s:9000"),\n' "$((place + 1))" "${addresses[place]}" "${kernel_addresses[place]}"
    done
    printf '    ],\n  )],\n)\n'
}

# cluster_commands PORT CORES DATA ADMIN: what to type where.
cluster_commands() {
    local port=$1 cores=$2 network=${2%%[,-]*} place=0 address n
    cat <<END
On every machine of the cluster, as root, in the same commit of this repository:

  deploy/host.sh apply --device $port --cores $cores          # omit \`apply\` for a preview
  cargo build --profile dist --locked --features hovercraft-node/dpdk -p hovercraft-node
  target/dist/hovercraft-node doctor --for dpdk --config cluster.ron --id N --cores ${cores//-/,}

Then one node on each (the first core polls the network, the second executes):

END
    while IFS= read -r address; do
        place=$((place + 1))
        printf '  %-16s target/dist/hovercraft-node --dpdk -l %s -a %s -- --config cluster.ron --id %d\n' \
            "$address:" "$cores" "$port" "$place"
    done <<<"$3"
    cat <<END

On another machine of the same network, on kernel UDP (the measured latency includes that machine's kernel):

  target/dist/hovercraft-ctl --config cluster.ron status
END
    for n in 1 16 64 256; do
        printf '  target/dist/lancet --config cluster.ron --open %s --duration 30s' "$n"
        printf ' --workload stss_0_0_0 --json open-%s.json\n' "$n"
    done
    cat <<END
  target/dist/lancet --config cluster.ron --rate 100000 --duration 30s --workload stss_0_0_0 --json rate-100000.json

Do the same with mode raft, and unreplicated with the first member alone. Then, on one of the machines of the cluster:

  deploy/benchmark.sh --add open-1.json --add open-16.json --add open-64.json --add open-256.json --add rate-100000.json
  deploy/host.sh undo

Core $network and the next must be on the NIC's NUMA node. \`doctor\` and \`host.sh\` warn if they are not.

To run the papers' experiments on these machines with one command, see \`hovercraft-lab figures --hosts\` in
docs/guide/papers.md.
END
}
