#!/usr/bin/env bash
# Builds the release programs and runs `hovercraft-lab soak`: a cluster under load and faults, which fails if a node's
# memory, packet buffers, request bodies or unordered requests grow.
#
#   deploy/soak.sh [OPTION...]
#
#   --minutes N         duration (default 30)
#   --wire NAME         af_packet, vhost or udp (default af_packet)
#   --nodes 3|5         number of nodes (default 3)
#   --rate N            requests per second, of both generators together (default 1000)
#   --seed N            selects the faults and their timing (default: a random seed, which is printed)
#   --json FILE         also write the samples and the verdict as JSON
#   --built             do not build: use the programs in the target directory as they are
#
# At half time the leader is killed and stays dead. Slopes are fitted to the last two thirds of each half.
# `hovercraft-lab soak --help` describes the faults and the method.
#
# Needs root and nftables. Run it as `nice deploy/soak.sh` to give other work priority.
#
# Exit status:
#   0    nothing grows
#   1    a metric grows, a node or generator failed, the cluster stalled, or the test could not run
#   2    usage error
#   130  interrupted by a signal
set -euo pipefail

here=$(dirname "$(readlink -f "$0")")
# shellcheck source=deploy/packages.sh
. "$here/packages.sh"

usage_error() {
    printf 'soak.sh: %s; see --help\n' "$*" >&2
    exit 2
}

minutes=30 wire=af_packet nodes=3 rate=1000 seed=$((RANDOM)) json='' built=''
while [ $# -gt 0 ]; do
    case $1 in
    -h | --help)
        sed -n '2,/^set/{/^#/s/^# \{0,1\}//p}' "$0"
        exit 0
        ;;
    --built) built=yes ;;
    --minutes | --wire | --nodes | --rate | --seed | --json)
        [ $# -gt 1 ] || usage_error "$1 needs a value"
        printf -v "${1#--}" %s "$2"
        shift
        ;;
    *) usage_error "unknown argument '$1'" ;;
    esac
    shift
done
[[ $minutes =~ ^[1-9][0-9]{0,3}$ ]] || usage_error "--minutes: '$minutes' is not 1 to 9999"
[[ $rate =~ ^[1-9][0-9]{1,6}$ ]] || usage_error "--rate: '$rate' is not 10 to 9999999"
[[ $seed =~ ^[0-9]{1,5}$ ]] || usage_error "--seed: '$seed' is not 0 to 99999"
case $nodes in 3 | 5) ;; *) usage_error "--nodes: '$nodes' is not 3 or 5" ;; esac
case $wire in af_packet | vhost | udp) ;; *) usage_error "--wire: '$wire' is not af_packet, vhost or udp" ;; esac
if [ -n "$json" ]; then json=$(readlink -f "$json") || usage_error '--json: no such directory'; fi

[ "$(id -u)" -eq 0 ] || missing 'network namespaces need root'
command -v nft >/dev/null || install nftables

cd "$here/.."
if [ -z "$built" ]; then
    need_all
    need_dpdk
    cargo build --quiet --release --locked --features hovercraft-node/dpdk,lancet-rs/dpdk \
        -p hovercraft-node -p lancet-rs -p hovercraft-lab
fi
exec "${CARGO_TARGET_DIR:-target}/release/hovercraft-lab" --name "soak-$$" soak --minutes "$minutes" --wire "$wire" \
    --nodes "$nodes" --rate "$rate" --seed "$seed" ${json:+--json "$json"}
