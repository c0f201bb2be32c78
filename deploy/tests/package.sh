#!/usr/bin/env bash
# Installs the package of deploy/package.sh in a minimal Debian system, and starts three nodes as their units would. Under
# load, it kills the leader and reinstalls the package. No node may restart by itself, and no write may be lost. Removing
# the package must keep the configuration.
#
#   deploy/tests/package.sh [DIRECTORY [SUITE]]
#
# If systemd-nspawn (Debian package systemd-container) can boot that system, units.sh repeats the test with systemd.
#
# DIRECTORY has the package (default: target/package/out). SUITE is a Debian release (default: bullseye, the oldest that is
# supported). Needs root and debootstrap, which downloads the system from this machine's mirror.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
# The nodes refuse a data directory on tmpfs, which /tmp can be.
TMPDIR=/var/tmp . "$here/../testing/checks.sh"
. "$here/../testing/skip.sh"
. "$here/../debian.sh"

folder=$(readlink -f "${1:-target/package/out}") suite=${2:-bullseye}
space=package-$$ root=$work/root

clean_up() {
    crash "${!pids[@]}"
    ip netns delete "$space" 2>/dev/null || true
    ! mountpoint -q "$root/proc" || umount "$root/proc"
}

packages=("$folder"/hovercraft_*.deb)
if [ "${#packages[@]}" -ne 1 ] || [ ! -e "${packages[0]}" ]; then
    fail "$folder has no package, or several: deploy/package.sh makes one"
fi

succeeds debootstrap --variant=minbase --include=systemd,iproute2 "$suite" "$root" "$(debian_mirror)"
mount -t proc proc "$root/proc"
printf 'Debian %s: %s\n' "$(cat "$root/etc/debian_version")" "$(chroot "$root" ldd --version | head -1)"

inside() { chroot "$root" "$@"; }
cp "${packages[0]}" "$root/hovercraft.deb"
install_package() { succeeds inside dpkg -i /hovercraft.deb; }

install_package
# This system has no `man`. The loop below looks for the pages. No name has a colon, which newer releases of
# systemd read as FILE:ALIAS.
inside systemd-analyze verify --man=no hovercraft-{node@1,observer@1,switch@1,proxy@11211}.service 2>"$work/units" || true
! grep hovercraft "$work/units" || fail 'systemd reports problems in the units'
[ -s "$root/usr/share/hovercraft/server.conf" ] || fail 'the drop-in for the service server is missing'
for page in hovercraft-node hovercraft-ctl hovercraft-switch hovercraft-redis hovercraft-proxy lancet kvctl; do
    inside "$page" --version >/dev/null || fail "$page does not run"
    [ -s "$root/usr/share/man/man1/$page.1.gz" ] || fail "$page has no manual"
done

# All members use loopback addresses in a private network namespace.
ip netns add "$space"
ip netns exec "$space" ip link set lo up
succeeds inside hovercraft-ctl init --directory /etc/hovercraft 127.0.0.{1,2,3}
inside chown hovercraft:hovercraft /etc/hovercraft/{cluster,app,operator}.key
cp "$root/etc/hovercraft/cluster.key" "$work/key"
# In place of the unit's StateDirectory.
inside install -d -m 700 -o hovercraft -g hovercraft /var/lib/hovercraft

# Runs a tool as a user would.
tool() { ip netns exec "$space" chroot "$root" "$@"; }

# start NODE: starts a node as its unit does, unprivileged.
start() {
    local line words
    line=$(sed -n 's/^ExecStart=//p' "$root/usr/lib/systemd/system/hovercraft-node@.service")
    read -ra words <<<"${line//%i/$1}"
    spawn "$1" ip netns exec "$space" chroot "$root" setpriv --reuid hovercraft --regid hovercraft --clear-groups --no-new-privs \
        --bounding-set=-all --inh-caps=-all "${words[@]}"
}

healthy() { eventually tool hovercraft-ctl health; }
leader() { tool hovercraft-ctl status --json | jq '[.. | .leader? | numbers][0]'; }

for node in 1 2 3; do start "$node"; done
succeeds tool hovercraft-ctl bootstrap
healthy
tool kvctl put greeting hello >/dev/null

# The load runs until it gets SIGTERM.
spawn load ip netns exec "$space" chroot "$root" lancet --rate 1000 --duration 10m --workload kv --json /tmp/load.json
sleep 2
dead=$(leader)
crash "$dead"
sleep 1
start "$dead"
healthy
install_package
for node in 1 2 3; do
    # A replaced executable of a running process shows as deleted.
    readlink "/proc/${pids[$node]}/exe" | grep -q '(deleted)' || fail "the upgrade stopped node $node, or did not replace its program"
done
for node in 1 2 3; do
    stop "$node"
    start "$node"
    healthy
done
stop load 143
answered=$(jq .total.answered "$root/tmp/load.json")
[ "$answered" -eq "$(jq .operations "$root/tmp/load.json")" ] || fail "only $answered requests were answered"
# A client needs its key, and no privileges.
as_nobody() { tool setpriv --reuid nobody --regid nogroup --clear-groups "$@"; }
exits_with 2 as_nobody kvctl get greeting
inside install -m 600 -o nobody /etc/hovercraft/app.key /tmp/app.key
[ "$(as_nobody env HOVERCRAFT_KEY=/tmp/app.key kvctl get greeting)" = hello ] || fail 'an earlier write was lost'
printf '%d requests answered, while leader %d died, the package was installed again and each node restarted\n' "$answered" "$dead"

crash 1 2 3

# Boots the system. Its last service runs the script and powers off.
by_systemd() {
    if ! command -v systemd-nspawn >/dev/null; then
        skip 'systemd units' 'systemd-nspawn is not installed'
        return
    fi
    umount "$root/proc"
    cp "$here/units.sh" "$root/units.sh"
    printf '%s\n' '[Unit]' 'After=systemd-user-sessions.service' '[Service]' Type=oneshot TimeoutStartSec=300 \
        "ExecStart=/bin/bash -c '/units.sh >/said 2>&1'" 'ExecStopPost=/bin/systemctl poweroff --no-block' >"$root/etc/systemd/system/try.service"
    mkdir -p "$root/etc/systemd/system/multi-user.target.wants"
    ln -s /etc/systemd/system/try.service "$root/etc/systemd/system/multi-user.target.wants/"
    timeout 400 systemd-nspawn --directory "$root" --machine "$space" --boot --private-network --register=no --keep-unit \
        --capability=CAP_BPF,CAP_PERFMON --system-call-filter='bpf perf_event_open' >"$work/boot.log" 2>&1 || true
    mount -t proc proc "$root/proc"
    if [ ! -e "$root/said" ]; then
        skip 'systemd units' "this machine boots no container: $(tail -1 "$work/boot.log")"
        return
    fi
    [ "$(tail -1 "$root/said")" = passed ] || fail "by systemd: $(tail -5 "$root/said")"
    printf 'by systemd: started, upgraded, restarted, killed and removed\n'
    install_package
}
by_systemd

for way in --remove --purge; do
    succeeds inside dpkg "$way" hovercraft
    [ ! -e "$root/usr/bin/hovercraft-node" ] || fail "dpkg $way leaves the programs"
    grep -q 127.0.0.3 "$root/etc/hovercraft/cluster.ron" || fail "dpkg $way removed cluster.ron"
    cmp -s "$work/key" "$root/etc/hovercraft/cluster.key" || fail "dpkg $way removed the key"
done
printf 'removed and purged: the configuration stays\n'
