#!/usr/bin/env bash
# Stand-ins for apt, journalctl, sudo and systemctl on a machine of boot.sh. Each does only what the manual asks of it.
set -euo pipefail
shopt -s nullglob
state=/run/machine/units

fail() {
    printf '%s: %s\n' "${0##*/}" "$*" >&2
    exit 1
}
need_root() { [ "$EUID" = 0 ] || fail 'permission denied'; }

# The operator is an ordinary user, except for the capabilities to change the user and the group.
sudo() {
    local user=root
    [ "$1" != -u ] || { user=$2 && shift 2; }
    exec setpriv --reuid 0 setpriv --reuid "$user" --regid "$user" --clear-groups --inh-caps=-all env -i PATH="$PATH" "$@"
}

# A package is a link to a directory of programs. The other files are those of this checkout.
apt() {
    local package=${*: -1} program
    need_root
    [[ $1 = install && $package = */* && -d $package ]] || fail "no such package: $*"
    for program in "$package"/{hovercraft-{node,ctl,switch},kvctl,lancet}; do
        [ -e "$program" ] || continue
        # A mount, because the user hovercraft may be unable to reach the directory.
        touch -a "/usr/bin/${program##*/}"
        mount --bind "$program" "/usr/bin/${program##*/}"
    done
    install -D -m 644 -t /usr/lib/systemd/system /run/machine/package/*.service
    install -D -m 644 -t /usr/share/hovercraft /run/machine/package/{rdma,xdp}.conf
    id hovercraft &>/dev/null || useradd --system --user-group --no-log-init hovercraft
}

journalctl() {
    need_root
    [ "$1" = -u ] || fail "unknown arguments: $*"
    cat "$state/$2.log"
}

# setting UNIT NAME: prints the setting's values from the unit and its drop-ins. An empty value discards the earlier ones.
setting() {
    local template=${1%@*}@.service
    cat "/usr/lib/systemd/system/$template" "/etc/systemd/system/$template.d"/*.conf |
        sed -z "s/\\\\\\n//g; s/%[iI]/${1#*@}/g" |
        awk -v name="$2=" 'index($0, name) == 1 { value = substr($0, length(name) + 1); all = value == "" ? "" : all " " value }
            END { print substr(all, 2) }'
}

# Runs the unit's command with its user and capabilities, but without its sandbox. Waits until the process listens.
start() {
    local unit=$1 user directory file capability capabilities=-all words OPTIONS=''
    [ ! -e "$state/$unit.pid" ] || return 0
    user=$(setting "$unit" User) directory=$(setting "$unit" StateDirectory) file=$(setting "$unit" EnvironmentFile)
    [ -z "$directory" ] || install -d -m 700 -o "$user" -g "$user" "/var/lib/$directory"
    # shellcheck disable=SC1090
    [ ! -f "${file#-}" ] || . "${file#-}"
    for capability in $(setting "$unit" AmbientCapabilities); do capabilities+=,+${capability#CAP_}; done
    words=$(setting "$unit" ExecStart)
    read -ra words <<<"${words/\$OPTIONS/$OPTIONS}"
    : >"$state/$unit.pid"
    (
        cd /
        umask 077
        setpriv --reuid "$user" --regid "$user" --clear-groups --no-new-privs \
            --{inh-caps,ambient-caps,bounding-set}="${capabilities,,}" "${words[@]}" &
        echo $! >"$state/$unit.pid"
        wait $! || echo "$unit has failed with status $?"
        rm "$state/$unit.pid"
    ) </dev/null &>>"$state/$unit.log" &
    until [[ $(ss -Hlnptu) = *"pid=$(cat "$state/$unit.pid"),"* ]]; do
        [ -e "$state/$unit.pid" ] || fail "$(tail "$state/$unit.log")"
        sleep 0.05
    done
}

# stop UNIT SIGNAL
stop() {
    [ ! -e "$state/$1.pid" ] || kill -s "$2" "$(<"$state/$1.pid")"
    while [ -e "$state/$1.pid" ]; do sleep 0.02; done
}

systemctl() {
    local unit=${*: -1}
    need_root
    case ${*:1:$#-1} in
    '') [ "$1" = daemon-reload ] || fail "unknown command: $*" ;;
    start | 'enable --now') start "$unit" ;;
    stop | 'disable --now') stop "$unit" TERM ;;
    restart) stop "$unit" TERM && start "$unit" ;;
    'kill --signal KILL') stop "$unit" KILL ;;
    is-active) [ -e "$state/$unit.pid" ] ;;
    # The input stands for the text that the operator types into the editor.
    edit) install -D -m 644 <(cat) "/etc/systemd/system/$unit.service.d/override.conf" ;;
    *) fail "unknown command: $*" ;;
    esac
}

[ -d "$state" ] || fail 'only for the machines of boot.sh'
"${0##*/}" "$@"
