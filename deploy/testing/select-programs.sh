#!/usr/bin/env bash
# A runner for Cargo that divides one `cargo test` between several steps.
#
#   select-programs.sh PATTERN PROGRAM ARGUMENT...      runs the program if its name matches the extended glob
set -euo pipefail
name=${2##*/}
# shellcheck disable=SC2053
[[ ${name%-*} != $1 ]] || exec "${@:2}"
echo "another step runs $name"
