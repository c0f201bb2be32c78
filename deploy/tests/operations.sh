#!/usr/bin/env bash
# Runs tests of deploy/lab/tests/operations on a directory of programs: operations.sh PROGRAMS PREFIX
set -euo pipefail
HOVERCRAFT_PROGRAMS=$(realpath -e "$1")
export HOVERCRAFT_PROGRAMS HOVERCRAFT_TEST_REPORT=${HOVERCRAFT_TEST_REPORT:-/dev/null}
cd "$(dirname "$(readlink -f "$0")")/../.."
# The gate's selection of crates reuses its build.
. deploy/testing/steps.sh
exec cargo test --locked "${OTHERS[@]}" --test labs -- --ignored --nocapture --test-threads 1 "operations::$2"
