#!/usr/bin/env bash
# Runs one test for short.sh or cargo-nextest: runner.sh TEST_PROGRAM ARGUMENT...
#
# A test that fails is never repeated. A test that passes, but reports a missed time limit (testing::timely!), is run up to
# three times. Its reports go to the file in HOVERCRAFT_TEST_REPORT, for the summary of deploy/test.sh.
set -euo pipefail

attempts=3
name=${NEXTEST_TEST_NAME:-$(basename "$1")}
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
