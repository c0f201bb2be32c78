#!/usr/bin/env bash
# Tests deploy/alternate.sh with two mock builds.
set -euo pipefail
alternate=$(dirname "$(readlink -f "$0")")/../alternate.sh
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cd "$scratch"
mkdir old 'new build'
# The nth run of either build reports n.
cat >old/mock <<'MOCK'
#!/bin/sh
[ "$1" != fail ] || exit 1
echo "$0" >>runs
echo "{\"rows\": [{\"same\": 7, \"name\": \"a\", \"time\": $(wc -l <runs)}]}" >"$3"
MOCK
chmod +x old/mock
cp old/mock 'new build'

"$alternate" 3 old 'new build' mock pass >table
printf 'value\told\tnew\tratio\tlowest\thighest\nrows.0.time\t4\t3\t1.2\t0.75\t2\n' | diff - table

refuses() {
    if "$alternate" "${@:2}" 2>error; then return 1; fi
    grep -F "$1" error
}
refuses 'failed in round 1' 1 old old mock fail
refuses 'must be 1 to' 0 old old mock pass
refuses 'absent/mock is not a program' 1 old absent mock pass
