#!/usr/bin/env bash
# Runs Redis's own test suite against a proxy for three nodes on loopback, and compares the nodes' digests after each
# file. Fails when a test fails that redis-suite.txt does not explain.
#
#   deploy/tests/redis-suite.sh [--tls] SOURCE [PROGRAMS [FILE...]]
#
# SOURCE is the source tree of the installed redis-server (`apt-get source redis`). It is not changed. The suite needs
# tclsh. With --tls, every client connects with TLS and a certificate, which also needs tcl-tls and openssl.
# SUITE_OPTIONS has further options for the suite, such as `--only /^ACL`. SUITE_LOGS names a directory for its output.
set -euo pipefail

here=$(dirname "$(readlink -f "$0")")
tls=''
[ "${1:-}" != --tls ] || { tls=--tls && shift; }
if [ ! -f "${1:-}/tests/test_helper.tcl" ] || ! command -v tclsh >/dev/null; then
    sed -n '2,/^set/{/^#/s/^# \{0,1\}//p}' "$0" >&2
    exit 2
fi
source=$(realpath "$1")
programs=$(realpath "${2:-$here/../../target/release}")
logs=$(realpath "${SUITE_LOGS:-/dev/null}")
files=("${@:3}")
read -ra options <<<"${SUITE_OPTIONS:-}"
work=$(mktemp -d)
prefix=redis-suite-$$

lab() { "$programs/hovercraft-lab" --name "$prefix-$1" "${@:2}"; }

# Starts a cluster with the name $1 and its proxy. Prints the proxy's port and process ID.
start_cluster() {
    local directory=$work/clusters/$1 listen=(--listen 127.0.0.1:0) keys=$work/tests/tls
    [ -z "$tls" ] || listen=(--tls-listen 127.0.0.1:0 --tls-cert-file "$keys/server.crt"
        --tls-key-file "$keys/server.key" --tls-ca-cert-file "$keys/ca.crt")
    mkdir -p "$directory"
    lab "$1" up --preset paper --service redis --loopback --idle sleep >"$directory/lab.log" 2>&1 ||
        { cat "$directory/lab.log" >&2 && return 1; }
    "$programs/hovercraft-redis" --config "$(lab "$1" exec -- pwd)/cluster.ron" "${listen[@]}" --timeout 2min \
        >"$directory/proxy.log" 2>&1 </dev/null &
    echo $! >"$directory/pid"
    until grep -soP 'listening at \S*:\K[0-9]+' "$directory/proxy.log"; do
        kill -0 $! || { cat "$directory/proxy.log" >&2 && return 1; }
        sleep 0.1
    done
    echo $!
}

# Fails if the digests of the cluster $1 differ.
compare() {
    "$programs/hovercraft-ctl" --config "$(lab "$1" exec -- pwd)/cluster.ron" compare >"$work/compared" 2>&1 ||
        { cat "$work/compared" >&2 && return 1; }
}

stop_cluster() {
    local directory=$work/clusters/$1
    [ ! -f "$directory/pid" ] || kill "$(cat "$directory/pid")" || cat "$directory/proxy.log" >&2
    lab "$1" down >/dev/null
    rm -rf "$directory"
}

stop_all() {
    local directory
    for directory in "$work"/clusters/*; do
        [ ! -d "$directory" ] || stop_cluster "${directory##*/}"
    done
}

# redis-suite.tcl calls these.
export -f lab start_cluster compare stop_cluster
export programs work prefix tls
trap 'stop_all; rm -rf "$work"' EXIT

cp -r "$source/tests" "$work"
cd "$work"
cat "$here/redis-suite.tcl" >>tests/support/server.tcl
mkdir src
ln -s "$(command -v redis-cli)" "$(command -v redis-benchmark)" src
if [ -n "$tls" ]; then
    # The script would spend a minute on Diffie-Hellman parameters that the proxy does not use.
    mkdir -p tests/tls && touch tests/tls/redis.dh
    bash "$source/utils/gen-test-certs.sh" >log 2>&1 || { cat log && exit 1; }
fi
[ "${#files[@]}" -gt 0 ] || mapfile -t files < <(tclsh tests/test_helper.tcl --list-tests)
grep -v '^#\|^$' "$here/redis-suite.txt" >explained

failed=0
count() { grep -ac "^\[$1" log || true; }
printf '%-34s %7s %10s %9s\n' file passed explained 'left out'
for file in "${files[@]}"; do
    if grep -qxF "$file" explained; then
        printf '%-34s cannot run\n' "$file"
        continue
    fi
    own_servers=$(grep -cxF "+$file" explained || true)
    port=$(start_cluster shared | sed -n 1p)
    if ! OWN_SERVERS=$own_servers TERM=dumb timeout 30m tclsh tests/test_helper.tcl --host 127.0.0.1 --port "$port" \
        --single "$file" --durable --ignore-digest --baseport $((11000 + $$ % 8000)) --skipfile explained \
        --tags '-needs:debug -needs:repl -needs:save' ${tls:+"$tls"} "${options[@]}" >log 2>&1; then
        failed=1
        printf 'FAILED: %s\n' "$file"
        grep -a -A1 '^\[err\|^\[exception' log || tail log
    fi
    [ ! -d "$logs" ] || cp log "$logs/${file//\//-}.log"
    printf '%-34s %7d %10d %9d\n' "$file" "$(count ok)" "$(count skip)" "$(count ignore)"
    compare shared
    stop_all
done
exit "$failed"
