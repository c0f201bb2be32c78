# shellcheck shell=bash
# Sourced by runner.sh and steps.sh: selects the tests that run in virtual time.

REAL_TIME_TESTS=$(dirname "${BASH_SOURCE[0]}")/real-time-tests.txt

real_time_prefixes() { grep -v '^\(#\|$\)' "$REAL_TIME_TESTS"; }

# uses_virtual_time PROGRAM NAME: whether this test of this test program runs under `virtual-time`.
uses_virtual_time() {
    local prefix
    [[ $1 == */out/nodes-* && -n $2 ]] || return 1
    while read -r prefix; do
        [[ $2 != "$prefix"* ]] || return 1
    done < <(real_time_prefixes)
}

# check_virtual_share TESTS: checks the list against the output of list_tests. At least half must be in virtual time.
check_virtual_share() {
    local names prefix name all=0 virtual=0
    names=$(awk -F '\t' '$1 == "nodes" { print $2 }' "$1")
    while read -r prefix; do
        # Only a build with DPDK has that module.
        [ "$prefix" = dpdk:: ] || grep -q "^$prefix" <<<"$names" || missing "$REAL_TIME_TESTS: no test matches $prefix"
    done < <(real_time_prefixes)
    for name in $names; do
        all=$((all + 1))
        if uses_virtual_time /out/nodes- "$name"; then virtual=$((virtual + 1)); fi
    done
    printf "result\t%d of the node's %d tests use virtual time\n" "$virtual" "$all" | tee -a "$HOVERCRAFT_TEST_REPORT"
    ((2 * virtual >= all))
}
