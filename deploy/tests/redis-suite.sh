#!/usr/bin/env bash
# Runs Redis's own test suite against a proxy for three nodes on loopback, and compares the nodes' digests after each file.
# Fails when a test fails that redis-suite.txt does not explain.
#
#   deploy/tests/redis-suite.sh SOURCE [PROGRAMS [FILE...]]
#
# SOURCE is the source tree of the installed redis-server (`apt-get source redis`); it is not changed. Needs tclsh.
set -euo pipefail

here=$(dirname "$(readlink -f "$0")")
if [ ! -f "${1:-}/tests/test_helper.tcl" ] || ! command -v tclsh >/dev/null; then
    sed -n '2,/^set/{/^#/s/^# \{0,1\}//p}' "$0" >&2
    exit 2
fi
programs=$(realpath "${2:-$here/../../target/release}")
files=("${@:3}")
work=$(mktemp -d)
lab() { "$programs/hovercraft-lab" --name "redis-suite-$$" "$@"; }
door=''
trap '[ -z "$door" ] || kill "$door"; lab down >/dev/null; rm -rf "$work"' EXIT

cp -r "$1/tests" "$work"
cd "$work"
mkdir src
ln -s "$(command -v redis-cli)" "$(command -v redis-benchmark)" src
[ "${#files[@]}" -gt 0 ] || mapfile -t files < <(tclsh tests/test_helper.tcl --list-tests)
grep -v '^#\|^$' "$here/redis-suite.txt" >explained

lab up --service redis --loopback --idle sleep >/dev/null
config=$(lab exec -- pwd)/cluster.ron
"$programs/hovercraft-redis" --config "$config" --listen 127.0.0.1:0 --timeout 2min 2>door.log &
door=$!
until port=$(grep -soP 'listening at .*:\K[0-9]+' door.log); do
    kill -0 "$door" || { cat door.log && door='' && exit 1; }
    sleep 0.1
done

failed=0
compare() { "$programs/hovercraft-ctl" --config "$config" compare >compared; }
count() { grep -ac "^\[$1" log || true; }
printf '%-34s %7s %10s %9s\n' file passed explained 'left out'
for file in "${files[@]}"; do
    if grep -qxF "$file" explained; then
        printf '%-34s cannot run\n' "$file"
        continue
    fi
    if ! TERM=dumb timeout 30m tclsh tests/test_helper.tcl --host 127.0.0.1 --port "$port" --single "$file" --durable --ignore-digest \
        --baseport $((11000 + $$ % 8000)) --skipfile explained --tags '-needs:debug -needs:repl -needs:save -needs:config-maxmemory' >log 2>&1; then
        failed=1
        printf 'FAILED: %s\n' "$file"
        grep -a -A1 '^\[err\|^\[exception' log || tail log
    fi
    printf '%-34s %7d %10d %9d\n' "$file" "$(count ok)" "$(count skip)" "$(count ignore)"
    compare || { cat compared && exit 1; }
done
exit "$failed"
