#!/usr/bin/env bash
# Runs one test for short.sh or cargo-nextest: runner.sh TEST_PROGRAM ARGUMENT...
#
# A test that fails is never repeated. A test that passes, but reports a missed time limit (testing::timely!), is run up to
# three times. Its reports go to the file in HOVERCRAFT_TEST_REPORT, for the summary of deploy/test.sh.
#
# Most tests of nodes run in virtual time, except with HOVERCRAFT_TESTS=long.
set -euo pipefail
# shellcheck source=deploy/testing/virtual-time.sh
. "$(dirname "$0")/virtual-time.sh"

attempts=3
name=${NEXTEST_TEST_NAME:-$(basename "$1")}
if [ "${HOVERCRAFT_TESTS:-}" != long ] && uses_virtual_time "$1" "${NEXTEST_TEST_NAME:-}"; then
    virtual_time=${1%/build/*}/virtual-time
    status=0
    error=$("$virtual_time" true 2>&1) || status=$?
    # Only a machine without support falls back to real time. Any other failure fails the test.
    if [ "$status" = 69 ]; then
        printf 'skipped\t%s: it ran in real time: %s\n' "$name" "$error" >>"${HOVERCRAFT_TEST_REPORT:-/dev/null}"
    else
        set -- "$virtual_time" "$@"
    fi
fi
HOVERCRAFT_TEST_NOTES=$(mktemp)
export HOVERCRAFT_TEST_NOTES
trap 'rm -f "$HOVERCRAFT_TEST_NOTES"' EXIT

# report KIND: passes the test's notes of this kind on.
report() {
    awk -F '\t' -v kind="$1" -v name="$name" '$1 == kind { print kind "\t" name ": " substr($2, 1, 200) }' \
        "$HOVERCRAFT_TEST_NOTES" >>"${HOVERCRAFT_TEST_REPORT:-/dev/null}"
}

for ((attempt = 1; attempt <= attempts; attempt++)); do
    : >"$HOVERCRAFT_TEST_NOTES"
    "$@" || exit
    [ -s "$HOVERCRAFT_TEST_NOTES" ] || exit 0
    if ! grep -q '^late' "$HOVERCRAFT_TEST_NOTES"; then
        report skipped
        exit 0
    fi
    report late
done
printf '%s missed a time limit in each of %d attempts\n' "$name" "$attempts" >&2
exit 1
