# shellcheck shell=bash
# Sourced by scripts that may have to leave a check out.

# skip CHECK REASON: says that a check does not run. deploy/test.sh lists it in its summary.
skip() {
    printf 'SKIPPED: %s: %s\n' "$1" "$2"
    printf 'skipped\t%s: %s\n' "$1" "$2" >>"${HOVERCRAFT_TEST_REPORT:-/dev/null}"
}
