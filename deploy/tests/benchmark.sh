#!/usr/bin/env bash
# Runs the tests of deploy/benchmark.sh.
cd "$(dirname "$(readlink -f "$0")")/../.." && exec cargo test --locked --package benchmark-archive
