#!/usr/bin/env bash
# Runs in the guest of ../server-guest.sh: three nodes and a proxy under the package's units, first without the drop-in
# for the service `server`, and then with it.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
. "$here/../../testing/checks.sh"
[ -e /.guest/booted ] || wrong 'only for the guest of deploy/tests/server-guest.sh'
programs=$1 package=$here/../../package patience=30
nodes=(hovercraft-node@{1,2,3})

diagnose() { journalctl --no-pager -n 60 -u 'hovercraft-*'; }
ctl() { "$programs/hovercraft-ctl" --timeout 20s "$@"; }
proxy_says() { journalctl --no-pager -o cat -u hovercraft-proxy@11211 | grep -- "$1"; }

# ask REQUEST REPLY: all requests use one connection.
ask() {
    local reply=''
    printf '%b\r\n' "$1" >&"$connection"
    read -r -t 120 -u "$connection" reply || true
    [ "$reply" = "$2"$'\r' ] || fail "the reply to $1 is \"$reply\" instead of $2"
}

for program in hovercraft-node hovercraft-proxy; do
    touch "/usr/bin/$program"
    mount --bind "$programs/$program" "/usr/bin/$program"
done
systemd-sysusers "$(realpath "$package/sysusers.conf")"
install -m 644 "$package"/hovercraft-{node,proxy}@.service /etc/systemd/system/
cat >"$work/cluster.ron" <<END
(authentication: off, groups: [(
  service: server, server: (command: ["memcached", "-p", "11211", "-t", "4"], ports: [11211], needs_image: false),
  members: [$(for id in 3 1 2; do printf '(id: %d, data: "10.1.0.1:800%d", admin: "10.1.0.1:900%d"),' $id $id $id; done)],
  durability: memory, fan_out: unicast, idle: sleep, stop_wait: "0s",
  timing: (heartbeat: "200ms", election_min: "3s", election_max: "5s"),
  resources: (log_entries: 1024, log_reserve: 256, in_system_max: 256, unordered_max: 256),
  limits: (plain_ids_max: 1024, sessions_max: 64),
)])
END
install -D -m 644 "$work/cluster.ron" /etc/hovercraft/cluster.ron
succeeds hovercraft-node --udp -- --config /etc/hovercraft/cluster.ron --check-config
systemctl daemon-reload
systemctl start "${nodes[@]}"
eventually ctl health
systemctl start hovercraft-proxy@11211
eventually proxy_says 'cannot run the server.*install the drop-in /usr/share/hovercraft/server.conf'
head -1 "$work/said"
systemctl stop hovercraft-proxy@11211 "${nodes[@]}"

install -D -m 644 "$package/server.conf" /etc/systemd/system/hovercraft-node@.service.d/server.conf
systemctl daemon-reload
systemctl start "${nodes[@]}"
eventually ctl health
systemctl start hovercraft-proxy@11211
eventually proxy_says 'listening at'
exec {connection}<>/dev/tcp/127.0.0.1/11211
ask 'set count 0 0 1\r\n0' STORED
# The log becomes too long to replay, so the killed leader restores a checkpoint.
for count in {1..1100}; do
    ask 'incr count 1' "$count"
    ((count % 100 != 1)) || printf 'request %d of 1100 after %d s\n' "$count" "$SECONDS"
done
eventually ctl transfer --to 1
systemctl kill --signal KILL hovercraft-node@1
for count in {1101..1150}; do ask 'incr count 1' "$count"; done
eventually ctl health
eventually ctl compare
cat "$work/said"
grep -q 'nodes 1, 2, 3$' "$work/said" || fail 'not all nodes were compared'
for id in 1 2 3; do
    /.guest/busybox wget -qO "$work/said" "http://10.1.0.1:900$id/metrics"
    grep -q '^hovercraft_repairs_total.* 0$' "$work/said" || fail "node $id has diverged"
    [ "$id" != 1 ] || grep -q '^hovercraft_snapshots_total.*installed.* 1$' "$work/said" || fail 'node 1 restored no checkpoint'
done
systemctl stop hovercraft-proxy@11211 "${nodes[@]}"
