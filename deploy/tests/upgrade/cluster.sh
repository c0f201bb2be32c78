# shellcheck shell=bash
# Sourced by the upgrade tests: a durable cluster and an observer on loopback. PROGRAMS is the directory of one release.
# shellcheck source=deploy/tests/upgrade/services.sh
. "$(dirname "${BASH_SOURCE[0]}")/services.sh"
# shellcheck source=deploy/tests/nodes.sh
. "$(dirname "${BASH_SOURCE[0]}")/../nodes.sh"

# Each run has its own loopback address, so that several can run at once.
host=127.$((64 + ($$ >> 16))).$(($$ >> 8 & 255)).$(($$ & 255))
observer=$host:19000 proxy_port=17000 patience=60
export HOVERCRAFT_CONFIG=$PWD/cluster.ron

# same WHAT EXPECTED COMMAND...
same() {
    local actual
    actual=$("${@:3}") || fail "$service: $1: status $? from ${*:3}: $actual"
    [ "$actual" = "$2" ] || fail "$service: $1: \"$actual\" instead of \"$2\""
}

# field FILTER COMMAND...: a part of a command's JSON output.
field() { "${@:2}" | jq -cer "$1"; }
ctl() { "$programs/hovercraft-ctl" --timeout 20s "$@"; }
stage() { printf '%4d s  %s: %s\n' "$SECONDS" "$service" "$*"; }

# cluster_file KEY
cluster_file() {
    local id members='' fields=''
    for id in "${ids[@]}"; do members+="(id: $id, data: \"$host:1800$id\", admin: \"$host:1900$id\"), "; done
    case $service in
    book) fields='settings: "lot = 10",' ;;
    server) fields="server: (command: [\"memcached\", \"-u\", \"root\", \"-t\", \"1\"], ports: [11211], work_dir: \"$PWD/work\")," ;;
    esac
    cat <<RON
(key_file: "cluster.key", clients: (keys: [(name: "$1", may: write, file: "$1.key")]), groups: [(
    service: $service, $fields
    durability: disk, data_dir: "stored/{id}", snapshot_after: "1MiB", fan_out: unicast, idle: sleep,
    timing: ($timing), resources: (log_entries: 32768), members: [$members],
)])
RON
}

# configure SERVICE ID...: outdated.ron lists a revoked key. Nodes that start with it know the key `app` only from their data.
configure() {
    service=$1 ids=("${@:2}") node_program=hovercraft-node timing=''
    [ "$service" != book ] || node_program=order-book
    [ "${#ids[@]}" -eq 1 ] || timing='election_min: "1500ms", election_max: "2000ms"'
    rm -rf stored work ./*.log
    mkdir stored work
    # The keys are fixed, because the samples contain them.
    (umask 077 && for key in cluster app revoked; do sha256sum <<<"$key" | cut -c-64 >"$key.key"; done)
    cluster_file app >cluster.ron
    cluster_file revoked >outdated.ron
}

# start_node ID PROGRAMS FILE [OPTION...]
start_node() { start "node$1" "$2/$node_program" --udp -- --id "$1" --config "${@:3}"; }

# start_cluster PROGRAMS FILE [OPTION...]
start_cluster() {
    local id
    for id in "${ids[@]}"; do start_node "$id" "$@"; done
    programs=$1
    eventually ctl health
}

# start_observer PROGRAMS
start_observer() { start observer "$1/$node_program" -- --config outdated.ron --observe "$observer" --data-dir stored/observer; }

# observer_metric NAME
observer_metric() { curl -fsS --noproxy '*' --max-time 10 "http://$observer/metrics" | awk "/^hovercraft_observer_$1[ {]/ { print \$NF }"; }
observer_has() { [ "$(observer_metric applied_index)" -ge "$1" ]; }

# A member gives no hash during the leader's own comparison. A difference is final, and is never retried.
has_verdict() {
    ctl compare --json | tee comparison.json | tee -a compare.log || grep -q '"verdict":"different"' comparison.json
}

# compare FILTER: checks that all members have the same state, and prints a part of the comparison.
compare() {
    eventually has_verdict
    jq -e '(.states | length) == 1 and all(.repaired_at[]?; .[1] == 0)' comparison.json >/dev/null ||
        fail "$service: the members have diverged: $(<comparison.json)"
    jq -er "$1" comparison.json
}

# Waits until the observer has all committed entries.
await_observer() {
    compare .index >stored/index
    eventually observer_has "$(<stored/index)"
}

# use_clients PROGRAMS: selects the release of the tools and the proxy.
use_clients() {
    programs=$1
    [ -z "${running[proxy]:-}" ] || crash proxy
    case $service in
    redis) start proxy "$1/hovercraft-redis" --listen "$host:$proxy_port" && eventually redis ping ;;
    server) start proxy "$1/hovercraft-proxy" --listen "$host:$proxy_port" && eventually memcache version ;;
    esac
}

# crash NAME...
crash() {
    local name
    for name; do
        { kill -9 "${running[$name]}" && { wait "${running[$name]}" || true; }; } 2>/dev/null || fail "$service: $name has exited"
        unset "running[$name]"
    done
}
crash_all() { crash "${!running[@]}"; }

# Writes the next batch of data.
write() {
    local batch=$(($(<stored/batches) + 1))
    "write_$service" "$batch"
    echo "$batch" >stored/batches
}

# Checks every batch.
check() { "check_$service" "$(<stored/batches)"; }

# Sends large requests, and succeeds when each member has a snapshot beyond stored/index. Only `synthetic` accepts them,
# but they fill the log of any service.
fill_log() {
    local id files
    "$programs/lancet" --quiet --workload stss_0_16000_0 --open 1 --sessions 1 --duration 200ms || true
    for id in "${ids[@]}"; do
        files=(stored/"$id"/*.snapshot)
        [ "$(field .index ctl snapshot show --json "${files[-1]}")" -ge "$(<stored/index)" ] || return
    done
}

# store PROGRAMS: fills stored/ with data directories and a backup. Batch 1 is in the snapshots, and batch 2 in the logs.
store() {
    stage 'the earlier release stores data'
    start_cluster "$1" outdated.ron
    ctl clients apply >/dev/null
    field 'map([.who, .key, .may])' ctl clients list --json >stored/clients
    use_clients "$1"
    echo 0 >stored/batches
    write
    start_observer "$1"
    await_observer
    # A server's node writes a snapshot at each start. The next one needs a log as large as the server's image.
    [ "$service" = server ] || eventually fill_log
    write
    check
    ctl snapshot save stored/backup >/dev/null
    await_observer
    crash_all
}

check_keys() {
    same 'the client keys' "$(<stored/clients)" field 'map([.who, .key, .may])' ctl clients list --json
    HOVERCRAFT_KEY=app ctl status >/dev/null || fail "$service: the stored key is refused"
    ! HOVERCRAFT_KEY=revoked ctl --config outdated.ron status &>/dev/null || fail "$service: the revoked key is accepted"
}

# restore PROGRAMS BACKUP
restore() {
    rm -r "${ids[@]/#/stored/}"
    start_cluster "$1" cluster.ron --restore "$2"
    use_clients "$1"
    check
    crash_all
}

# open_observer PROGRAMS: saves the observer's state while no member runs, so that it can only come from its directory.
open_observer() {
    programs=$1
    start_observer "$1"
    eventually observer_has "$(<stored/index)"
    rm -f observer.backup
    ctl snapshot save observer.backup --observer "$observer" &>>backup.log
}

# open_stored PROGRAMS: checks everything that `store` wrote.
open_stored() {
    stage 'the new release opens the data directories'
    open_observer "$1"
    start_cluster "$1" outdated.ron
    check_keys
    use_clients "$1"
    check
    await_observer
    crash_all
    stage 'the new release restores the backup'
    restore "$1" stored/backup
    stage "the new release restores the observer's state"
    restore "$1" observer.backup
}
