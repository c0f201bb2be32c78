#!/usr/bin/env bash
# Tests deploy/containers. Writes must survive a killed node and a partitioned node, which both return with new addresses.
#
#   deploy/tests/containers.sh PROGRAMS       the directory of the built programs
#
# Needs a Docker engine, `docker compose` or `docker-compose`, and the base image. Without them the test reports a skip.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
. "$here/../testing/checks.sh"
. "$here/../testing/skip.sh"
. "$here/../containers/base.sh"
programs=$(realpath "${1:?the directory of the built programs}")
cd "$here/../.."

not_run() {
    skip containers "$1"
    exit 0
}
command -v docker >/dev/null || not_run 'docker is not installed'
docker info >/dev/null 2>&1 || not_run 'no engine answers'
if docker compose version >/dev/null 2>&1; then
    compose=(docker compose)
elif command -v docker-compose >/dev/null; then
    compose=(docker-compose)
else
    not_run 'compose is not installed'
fi
base=$(base_image)
docker image inspect "$base" >/dev/null 2>&1 || docker pull --quiet "$base" >/dev/null 2>&1 || not_run "no image $base"

project=test-$$
HOVERCRAFT_PROGRAMS=$programs deploy/image.sh >/dev/null
benchmark=("${compose[@]}" -p "$project-rates" -f deploy/containers/3.yml)
compose+=(-p "$project" -f deploy/containers/compose.yml)
clean_up() {
    "${benchmark[@]}" down --timeout 1 || true
    "${compose[@]}" down --volumes --timeout 1
} >/dev/null 2>&1
succeeds "${benchmark[@]}" up --exit-code-from rates
grep -qE ' 256 +[1-9]' "$work/said" || fail 'the benchmark has no rate for 256 requests in flight'
succeeds "${compose[@]}" run --rm -T prepare
succeeds "${compose[@]}" up --detach

# client PROGRAM ARGUMENT...: runs a program in a container on the nodes' network.
client() {
    local program=$1
    shift
    docker run --rm --network "${project}_default" --volume "${project}_keys:/etc/hovercraft-key:ro" \
        --volume "$PWD/deploy/containers/cluster.ron:/etc/hovercraft/cluster.ron:ro" --entrypoint "$program" hovercraft "$@"
}
container() { docker ps --all --quiet --filter "label=com.docker.compose.project=$project" --filter "label=com.docker.compose.service=node$1"; }
address() { docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "$(container "$1")"; }
leader() { client hovercraft-ctl status --json | grep -o '"leader":[0-9]' | head -1 | grep -o '[0-9]$'; }

fails client hovercraft-ctl health
succeeds "${compose[@]}" exec -T node1 hovercraft-ctl bootstrap
eventually client hovercraft-ctl health
client kvctl put place here >/dev/null
for fault in kill 'network disconnect --force'; do
    node=$(leader)
    before=$(address "$node")
    printf 'node %s, the leader: %s\n' "$node" "$fault"
    if [ "$fault" = kill ]; then
        docker kill "$(container "$node")" >/dev/null
    else
        docker network disconnect --force "${project}_default" "$(container "$node")"
    fi
    eventually client kvctl put fault "$fault"
    [ "$(client kvctl get place)" = here ]
    # Another container takes the node's address.
    docker run --detach --rm --network "${project}_default" --name "$project-$node-$RANDOM" --label "$project" --entrypoint sleep hovercraft 600 >/dev/null
    if [ "$fault" != kill ]; then
        docker network connect --alias "node$node" "${project}_default" "$(container "$node")"
    fi
    docker restart --time 1 "$(container "$node")" >/dev/null
    printf 'node %s is back at %s, after %s\n' "$node" "$(address "$node")" "$before"
    eventually client hovercraft-ctl health
    [ "$(client kvctl get fault)" = "$fault" ]
done
docker ps --quiet --filter "label=$project" | xargs docker kill >/dev/null

# New containers find the data in the volumes, and need no bootstrap.
succeeds "${compose[@]}" up --detach --force-recreate
eventually client kvctl get place
said here
echo 'containers: nothing was lost'
