#!/usr/bin/env bash
# Runs in a guest, for a test that drives it from outside: commands.sh SHARED_DIRECTORY
#
# It runs each script `command` that appears there. It writes the output to `output`, and then the exit status to `status`.
set -u
cd || exit
while :; do
    until [ -e "$1/command" ]; do sleep 1; done
    mv "$1/command" "$1/running"
    bash -e "$1/running" >"$1/output" 2>&1
    echo $? >"$1/status"
done
