#!/usr/bin/env bash
# Tracks which P4 source the real compilers last accepted. The ordinary tests only interpret it.
#
#   deploy/p4-record.sh check                fails if the source differs from a record in p4/tested
#   deploy/p4-record.sh print bmv2|tofino    prints the record of this source and of the tools on PATH
#
# The gate's steps p4-bmv2 and p4-tofino print a record after their tests have passed.
set -euo pipefail
cd "$(dirname "$0")/.."
export LC_ALL=C

checksums() {
    case $1 in
    bmv2) sha256sum p4/hovercraft_v1model.p4 p4/common/*.p4 p4/v1model/*.p4 ;;
    tofino) sha256sum p4/hovercraft*_tna.p4 p4/common/*.p4 p4/tna/*.p4 ;;
    esac
}

check() {
    local target changed failed=0
    for target in bmv2 tofino; do
        changed=$({ grep -v '^#' "p4/tested/$target.txt"; checksums "$target"; } | sort | uniq -u | cut -d' ' -f3 | sort -u)
        [ -n "$changed" ] || continue
        failed=1
        printf '%s\n' "These files have changed since the real tools for $target last ran:" "$changed" \
            "Install the tools as p4/README.md describes, and run: deploy/test.sh --only p4-$target" \
            "Then copy target/gate/p4-$target.txt to p4/tested/$target.txt." >&2
    done
    return "$failed"
}

print() {
    local tools=(p4c-bm2-ss simple_switch) tool version
    [ "$1" = bmv2 ] || tools=(p4c-barefoot)
    for tool in "${tools[@]}"; do
        version=$("$tool" --version 2>&1)
        printf '# %s: %s\n' "$tool" "$(tail -n 1 <<<"$version" | sed 's/^Version //; s/ (SHA.*//')"
    done
    checksums "$1"
}

case $* in
check) check ;;
'print bmv2' | 'print tofino') print "$2" ;;
-h | --help) sed -n '2,/^set/{/^#/s/^# \{0,1\}//p}' "$0" ;;
*)
    echo 'usage: deploy/p4-record.sh check | print bmv2 | print tofino' >&2
    exit 2
    ;;
esac
