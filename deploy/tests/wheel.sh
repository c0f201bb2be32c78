#!/usr/bin/env bash
# Builds the Python wheel, installs it in a new virtual environment, and runs a request against a cluster with it.
#
#   deploy/tests/wheel.sh PROGRAMS
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
programs=$(realpath -e "${1:?give the directory of the programs}")
work=$(mktemp -d)
lab() { "$programs/hovercraft-lab" --name "wheel-$$" "$@"; }
trap 'lab down; rm -rf "$work"' EXIT

python3 -m venv "$work/venv"
PATH=$work/venv/bin:$PATH
"$here/../wheel.sh" "$work"
pip install --quiet --no-index "$work"/hovercraft-*.whl
python3 -I -c 'import hovercraft.kv'
pip install --quiet "$(echo "$work"/hovercraft-*.whl)[typed]"
python3 -I -c 'import hovercraft.typed'
lab up --loopback --service counter --node-program "$programs/counter"
count=$(lab exec -- python3 -I "$here/../../hovercraft/client/python/examples/count.py" cluster.ron 1000 | tail -1)
echo "the counter is $count after 1000 increments"
[ "$count" = 1000 ]
