#!/usr/bin/env bash
# Tests the RDMA back end on Soft-RoCE, in guests of deploy/guest.sh. Needs root.
#
#   deploy/tests/rdma.sh PROGRAMS [SUITE]...      PROGRAMS: a directory with the node, hovercraft-ctl, the lab, lancet and kvctl
#
#   contract          the back-end contract
#   cluster           doctor, status, lancet, a member without RDMA, and a link that goes down
#   replace           the write gap while the leader of five nodes is replaced, on kernel UDP and on RDMA
#   chaos-3, chaos-5  the chaos test with that many nodes, while links go down and writes are cut off
#   instructions      an RDMA leader needs at most 0.5 % more instructions than a DPDK leader of 0.2.0, in the dist build
#
# The default is all of them. The chaos tests need release programs.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
. "$here/../packages.sh"
help_for "${1:--h}"
programs=$(realpath -e "$1")
shift
[ $# -gt 0 ] || set -- contract cluster replace chaos-3 chaos-5 instructions

# guest DEVICES COMMAND...
guest() { need_rdma && "$here/../guest.sh" --seconds 3600 -- "$here/../guest/soft-roce.sh" "$@"; }

# cluster_test DEVICES NAME
cluster_test() { guest "$1" env HOVERCRAFT_PROGRAMS="$programs" "$(test_program labs)" --ignored --nocapture "operations::rdma::$2"; }

# leader WIRE: prints a line for each row, with the leader's instructions outside the driver.
leader() {
    local rows
    rows=$(mktemp)
    "$programs/hovercraft-bench" --wire "$1" --nodes 3 --request 24 --reply 8 --ops 2000 --rounds 1 --json "$rows" >&2
    jq -r '.rows[] | "\(.mode),batch=\(.batch) \(.leader_instructions_per_op - .stages.driver | round)"' "$rows"
    rm "$rows"
}

instructions() {
    local rdma
    rdma=$(leader rdma)
    paste <(echo "$rdma") <(printf '%s\n' 11980 3826 10937 2854) |
        awk '{ print $1 ": RDMA " $2 ", DPDK of 0.2.0 " $3; if ($2 > 1.005 * $3) failed = 1 } END { exit failed || NR != 4 }'
}

for suite; do
    printf '\nsuite %s\n' "$suite"
    case $suite in
    contract) guest 6 "$(test_program backend_contract)" --ignored real_rdma ;;
    cluster) cluster_test 4 members_and_links_come_and_go ;;
    replace) cluster_test 6 the_leader_is_replaced ;;
    chaos-3) guest 5 "$here/rdma/chaos.sh" "$programs" 3 hovercraft ;;
    chaos-5) guest 7 "$here/rdma/chaos.sh" "$programs" 5 raft ;;
    instructions) instructions ;;
    *) missing "unknown suite $suite; see --help" ;;
    esac
done
