#!/usr/bin/env bash
# Turns a new mount namespace into a machine for the tests in deploy/lab/tests/manual. The machine sees this one's
# files, and keeps its changes to /etc, /usr and /var/lib in memory. It prints `ready`, and lasts until its input ends.
set -euo pipefail
[ "${1:-}" = --unshared ] || exec unshare --mount "$0" --unshared
here=$(dirname "$(readlink -f "$0")")

mount -t tmpfs -o mode=755 machine /run
mkdir -p /run/machine/{bin,units}
cp -r "$here/../../package" /run/machine/package
for tool in apt journalctl sudo systemctl; do
    install -m 755 "$here/tools.sh" "/run/machine/bin/$tool"
done
for directory in /etc /usr /var/lib; do
    changes=/run/machine/changes$directory
    mkdir -p "$changes"{,.work}
    mount -t overlay -o "lowerdir=$directory,upperdir=$changes,workdir=$changes.work" machine "$directory"
done
# These hide a cluster that is installed outside.
for directory in /etc/hovercraft /etc/systemd/system /var/lib/hovercraft{,-observer}; do
    mkdir -p "$directory"
    mount -t tmpfs -o mode=755 machine "$directory"
done
# The operator's home directory.
install -d -o nobody /run/home

echo ready
exec cat
