# shellcheck shell=bash
# Sourced by deploy/test.sh: runs steps, and prints their summary when the script ends.
#
# The report file has a line for each finished step, skipped check and repeated test: a kind, a tab and a text.
set -euo pipefail
shopt -s inherit_errexit

testing=$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")
# shellcheck source=deploy/testing/skip.sh
. "$testing/skip.sh"

HOVERCRAFT_TEST_REPORT=$(mktemp)
export HOVERCRAFT_TEST_REPORT
running_step='' background_group='' background_log='' step_prefix=''

# step NAME COMMAND...: runs a command, and ends the script when it fails.
#
# Never call it, or the command, in a condition or before `||`: bash would switch `set -e` off inside the called function.
step() {
    local start=$SECONDS
    running_step=$1
    shift
    printf '\n== %s\n' "$running_step"
    "$@"
    printf -- '-- %s: %d s\n' "$running_step" "$((SECONDS - start))"
    printf 'time\t%5d s  %s\n' "$((SECONDS - start))" "$step_prefix$running_step" >>"$HOVERCRAFT_TEST_REPORT"
    running_step=''
}

# in_background FUNCTION: runs its steps at idle priority, because many tests wait more than they compute.
in_background() {
    background_log=$(mktemp)
    # In its own process group, which ends with this script.
    set -m
    (
        renice -n 19 -p "$BASHPID" >/dev/null
        chrt --idle --pid 0 "$BASHPID" || printf 'running at the lowest ordinary priority\n'
        step_prefix='in the background: '
        trap '[ -z "$running_step" ] || printf "FAILED: %s\n" "$running_step"' EXIT
        "$1"
    ) </dev/null >"$background_log" 2>&1 &
    background_group=$!
    set +m
}

# Shows the output of the background steps, and waits for their end.
join_background() {
    tail -n +1 -f -s 0.2 --pid "$background_group" "$background_log"
    wait "$background_group"
    background_group=''
}

# Runs cargo-nextest with the runner that decides which tests are repeated.
nextest() {
    local host
    host=$(rustc --print host-tuple | tr 'a-z-' 'A-Z_')
    env "CARGO_TARGET_${host}_RUNNER=$testing/runner.sh" NEXTEST_RETRIES=0 cargo nextest run --locked --no-fail-fast "$@"
}

reported() { sed -n "s/^$1\t//p" "$HOVERCRAFT_TEST_REPORT"; }

# print_section TITLE LINES
print_section() { [ -z "$2" ] || printf '\n%s\n%s\n' "$1" "$2"; }

summary() {
    local status=$? unexpected
    [ -z "$background_group" ] || kill -- "-$background_group" 2>/dev/null || true
    # After a failure, the log ends with the output of the failed step. A CI service may show only the last lines.
    if [ "$status" -eq 0 ]; then
        print_section 'Steps:' "$(reported time)"
        print_section 'Repeated after a missed time limit:' "$(reported late | sed 's/^/  /')"
        print_section 'Skipped:' "$(reported skipped | sort -u | sed 's/^/  /')"
    fi
    unexpected=$(reported skipped | sort -u | grep -vEf <(grep -v '^#' "$testing/expected-skips.txt") | sed 's/^/  /' || true)
    rm -f "$HOVERCRAFT_TEST_REPORT" "$background_log"
    if [ "$status" -ne 0 ]; then
        printf '\nFAILED after %d s%s\n' "$SECONDS" "${running_step:+: $running_step}"
    elif [ -n "${CI:-}" ] && [ -n "$unexpected" ]; then
        print_section 'FAILED: CI must not skip these checks (see deploy/testing/expected-skips.txt):' "$unexpected"
        status=1
    else
        printf '\nall passed in %d s\n' "$SECONDS"
    fi
    exit "$status"
}
trap summary EXIT
trap 'exit 130' INT TERM
