#!/usr/bin/env bash
# Tests deploy/testing/short.sh: --ci leaves out exactly the tests of the ordinary run, and a failure fails its step.
# Needs the step `build`.
set -euo pipefail
cd "$(dirname "$(readlink -f "$0")")/../.."
. deploy/testing/steps.sh
. deploy/testing/checks.sh

awk 'NF && !/^(#|ci )/ { print $1 }' "$SHORT_TESTS" | sort -u | while read -r step; do
    select_tests "$step" <"$TARGET/gate/tests.tsv"
done | cut -f 1,3 | sort >"$work/run"
cargo nextest list --cargo-metadata "$TARGET/gate/debug-crates.json" --binaries-metadata "$TARGET/gate/debug-tests.json" \
    --message-format json -E "$(short_filter)" |
    jq -r '."rust-suites"[] | ."binary-path" as $program | .testcases | to_entries[]
        | select(.value."filter-match".status == "matches") | [.key, $program] | @tsv' | sort >"$work/left-out"
exits_with 0 diff "$work/run" "$work/left-out"

mkdir "$work/gate"
printf 'mock\t%s\t/\t%s\n' good /bin/true bad /bin/false >"$work/gate/tests.tsv"
# mock_step LINE: runs the step `mock`, with a list that has only this line.
mock_step() {
    echo "$1" >"$work/list"
    # shellcheck disable=SC2016
    CARGO_TARGET_DIR=$work HOVERCRAFT_TEST_REPORT=/dev/null bash -c '. deploy/testing/steps.sh; SHORT_TESTS=$TARGET/list; short_tests 2' mock
}
exits_with 0 mock_step 'mock mock good'
said '/ good'
exits_with 1 mock_step 'mock mock'
said FAIL
exits_with 1 mock_step 'mock mock renamed'
said 'no test matches mock renamed'
echo "the ordinary run has the $(wc -l <"$work/run") tests that --ci leaves out"
