# shellcheck shell=bash
# Sourced by test scripts: their assertions, and a directory `work` for their files and logs.
#
# The processes in `pids` must keep running, and are killed when the script ends. A script can redefine `clean_up`, which
# runs before that, and `diagnose`, which adds to the report of a failure.
# shellcheck source=deploy/script.sh
. "$(dirname "${BASH_SOURCE[0]}")/../script.sh"

work=$(mktemp -d) patience=60
declare -A pids=()
clean_up() { :; }
diagnose() { :; }
trap 'clean_up; crash "${!pids[@]}"; rm -rf --one-file-system "$work"' EXIT
trap 'exit 130' INT TERM

fail() {
    printf 'FAILED: %s\n' "$*"
    tail -v -n 30 "$work/said" "$work"/*.log 2>/dev/null || true
    diagnose || true
    exit 1
} >&2

# succeeds COMMAND..., fails COMMAND..., exits_with STATUS COMMAND...: the output goes to $work/said.
succeeds() { exits_with 0 "$@"; }
fails() { ! "$@" >"$work/said" 2>&1 || fail "no error: $*"; }
exits_with() {
    local status=0
    "${@:2}" >"$work/said" 2>&1 || status=$?
    [ "$status" -eq "$1" ] || fail "status $status instead of $1: ${*:2}"
}
said() { grep -qF -- "$1" "$work/said" || fail "not said: $1"; }

# eventually COMMAND...: repeats a command until it succeeds, for at most $patience seconds. An emulated guest gets longer.
eventually() {
    local seconds=$((patience * ${HOVERCRAFT_SLOWDOWN:-1})) began=$SECONDS name
    until "$@" >"$work/said" 2>&1; do
        for name in "${!pids[@]}"; do kill -0 "${pids[$name]}" 2>/dev/null || fail "$name has ended before: $*"; done
        ((SECONDS - began < seconds)) || fail "not within $seconds s: $*"
        sleep 0.3
    done
}

# spawn NAME COMMAND...: starts a process, whose output goes to $work/NAME.log.
spawn() {
    : >"$work/$1.log"
    "${@:2}" >>"$work/$1.log" 2>&1 &
    pids[$1]=$!
}

# stop NAME [STATUS]: the process must exit with this status on SIGTERM. The default is 0.
stop() {
    local status=0
    kill "${pids[$1]}"
    wait "${pids[$1]}" || status=$?
    unset "pids[$1]"
    [ "$status" -eq "${2:-0}" ] || fail "$1 exited with status $status"
}

# crash NAME...
crash() {
    local name
    for name; do
        { kill -9 "${pids[$name]}" && wait "${pids[$name]}"; } 2>/dev/null || true
        unset "pids[$name]"
    done
}
