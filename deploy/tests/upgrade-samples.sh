#!/usr/bin/env bash
# Opens the data that released programs wrote: a member's data directory with client keys, an observer's, and a backup.
#
#   deploy/tests/upgrade-samples.sh PROGRAMS             checks the samples in deploy/tests/upgrade/samples
#   deploy/tests/upgrade-samples.sh PROGRAMS --release   adds the samples of these programs
#
# Needs curl and jq. The data of `redis` and `server` depends on the installed server, so only upgrade-services.sh
# covers them.
set -euo pipefail

[[ $# -eq 1 || ${2:-} = --release ]] || { sed -n '2,/^set/{/^#/s/^# \{0,1\}//p}' "$0" >&2; exit 2; }
release=$(realpath -e "$1") here=$(dirname "$(readlink -f "$0")")
# shellcheck source=deploy/tests/upgrade/cluster.sh
. "$here/upgrade/cluster.sh"

if [ $# -eq 2 ]; then
    samples=$here/upgrade/samples/$("$release/hovercraft-ctl" --version | awk '{ print $2 }')
    mkdir "$samples" || fail 'the samples of a release are written only once'
    for name in kv synthetic book; do
        configure "$name" 1
        store "$release"
        tar --sort=name --owner=0 --group=0 --numeric-owner -c stored | gzip -9n >"$samples/$name.tar.gz"
    done
fi
for sample in "$here"/upgrade/samples/*/*.tar.gz; do
    configure "$(basename "$sample" .tar.gz)" 1
    stage "${sample#"$here"/}"
    tar -xmf "$sample" --no-same-owner
    open_stored "$release"
done
