#!/usr/bin/env bash
# Tests what deploy/quickstart.sh builds for its options, with a mock Cargo and a mock lab.
set -euo pipefail
cd "$(dirname "$(readlink -f "$0")")/../.."
. deploy/testing/checks.sh
mkdir "$work"/{bin,quickstart,release}
cat >"$work/bin/cargo" <<'MOCK'
#!/bin/sh
echo "${0##*/} $*"
exit "${MOCK_STATUS:-0}"
MOCK
chmod +x "$work/bin/cargo"
for program in {quickstart,release}/hovercraft-lab bin/redis-server; do cp "$work/bin/cargo" "$work/$program"; done

# check STATUS WANTED UNWANTED OPTION...: the two patterns apply to the output and to Cargo's command line.
check() {
    : >"$work/quickstart.log"
    exits_with "$1" env PATH="$work/bin:$PATH" CARGO_TARGET_DIR="$work" deploy/quickstart.sh "${@:4}"
    local output
    output=$(cat "$work/said" "$work/quickstart.log")
    [[ $output =~ $2 && ! $output =~ $3 ]] || fail "${*:4}"
}

check 0 'run --preset=init --wire udp.*--profile quickstart' 'headline|dpdk|jemalloc|tools|/services|redis|disks|xdp' --wire udp
check 0 simulated-disks /services --loopback --durability=disk
check 0 'run --headline --preset=init.*profile release.*jemalloc' 'headline.*--release' --release --loopback
check 0 'tools.*bin=hovercraft-switch' /services --loopback --mode=hovercraft++
check 0 'bin=hovercraft-switch' /services deploy/lab/scenarios/power-cut.ron
check 0 'bin=kvctl.*bin=hovercraft-ctl' proxy --loopback --keep
check 0 'redis-service.opt-level=2.*/services.*bin=hovercraft-redis' proxy --loopback --service redis
check 2 'needs one of udp' cargo --wire upd
check 2 'needs one of kv' cargo --service
MOCK_STATUS=101 check 1 'building failed' preset --loopback
echo 'each option selects its programs'
