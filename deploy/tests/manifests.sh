#!/usr/bin/env bash
# Validates both Kubernetes manifests against the Kubernetes schemas, and runs the nodes of one on loopback.
#
#   deploy/tests/manifests.sh [PROGRAMS]      the directory of the built programs (default: the debug build)
set -euo pipefail

here=$(dirname "$(readlink -f "$0")")
. "$here/../packages.sh"
# The nodes refuse a data directory on tmpfs, which /tmp can be.
TMPDIR=/var/tmp . "$here/../testing/checks.sh"
PATH=$(realpath "${1:-$(target_directory)/debug}"):$PATH
cd "$here/../.."
tools=${CARGO_TARGET_DIR:-target}/tools/kubernetes

command -v kubectl >/dev/null || install kubernetes-client
python_tools "$tools" kubernetes-validate
kubectl kustomize deploy/kubernetes >"$tools/sriov.yaml"
grep -q hugepages-2Mi "$tools/sriov.yaml" || missing 'the variant has lost its patch'
# The validator has no schema for Multus's resource kind.
"$tools/bin/kubernetes-validate" --strict deploy/kubernetes/hovercraft.yaml "$tools/sriov.yaml"

# field FILE KIND KEY...: prints a value of the resource of that kind. The validator has installed a YAML parser.
field() {
    "$tools/bin/python" -c 'import sys, yaml
value = next(it for it in yaml.safe_load_all(sys.stdin) if it["kind"] == sys.argv[1])
for key in sys.argv[2:]:
    value = value[int(key) if key.isdigit() else key]
print(value)' "${@:2}" <"$1"
}
command_of() { field "$1" StatefulSet spec template spec containers 0 command 2; }
config_of() { field "$1" ConfigMap data cluster.ron; }

# The node's command, in a pod with high CPU numbers.
command=$(command_of "$tools/sriov.yaml")
printf 'Cpus_allowed_list:\t130,194-195\n' >"$tools/status"
command=${command/\/proc\/self/$tools}
said=$(HOSTNAME=hovercraft-1 sh -c "${command/exec /echo }")
[[ $said == *' --lcores 0@130,1@194 '*' --id 2' ]] || missing "the node would start as: $said"

# Both variants have the same keys, encryption and storage.
plain=deploy/kubernetes/hovercraft.yaml
succeeds diff <(config_of "$plain" | sed -n 1,/data_dir/p) <(config_of "$tools/sriov.yaml" | sed -n 1,/data_dir/p)

localize() { sed -E "s,/etc/hovercraft(-key)?/|/var/lib/hovercraft/,$work/,g; s,hovercraft-(.)\.hovercraft,127.$(($$ % 250 + 1)).90.1\1,g"; }
command=$(command_of "$plain" | localize)
config_of "$plain" | localize >"$work/current.ron"
cd "$work"
export HOVERCRAFT_CONFIG=$work/cluster.ron
for key in cluster app operator; do od -An -tx1 -N32 /dev/urandom | tr -d ' \n' >"$key.key"; done
chmod 440 ./*.key
start_pods() { for pod in 0 1 2; do spawn "$pod" env "HOSTNAME=hovercraft-$pod" "$@" sh -c "$command"; done; }
has_the_value() {
    eventually kvctl get place
    said original
}

# New pods wait for the bootstrap, and do so again if all their volumes are empty.
cp current.ron cluster.ron
for _ in first again; do
    start_pods
    fails kvctl --timeout 3s put place early
    succeeds hovercraft-ctl bootstrap
    exits_with 1 kvctl get place
    succeeds kvctl put place first
    crash 0 1 2
    rm -r 1 2 3
done

# The move from the settings of release 0.3.0, as in docs/reference/upgrade-notes.md.
sed '/clients:/,/]),/d; s/encryption: required/authentication: off, encryption: off/; s/: disk/: memory/; /data_dir:/d' current.ron |
    tee open.ron >cluster.ron
start_pods
eventually kvctl --config open.ron put place original
succeeds hovercraft-ctl snapshot save saved.snap
crash 0 1 2
cp current.ron cluster.ron
start_pods "RESTORE=$work/state.snap" RESTORE_CLIENTS=app,operator
eventually grep -q 'waiting for' 2.log
mv saved.snap state.snap
has_the_value

# A client without a key is not served, and the data outlives all pods.
fails kvctl --config open.ron --timeout 2s put place overwritten
fails kvctl --config open.ron --timeout 2s get place
crash 0 1 2
start_pods
has_the_value
echo 'manifests: valid, closed to clients without a key, and durable'
