#!/bin/sh
# Stands in for the program whose name it has. FAULT is `build`, `no-dpdk`, or a word of the benchmark that is to fail.
case "${0##*/} $*" in
ethtool*) printf 'driver: mlx5_core\nversion: 6.1.0\nfirmware-version: 16.35.2000 (MT_0000000080)\nbus-info: 0000:05:00.0\n' ;;
lspci*) echo '05:00.0 Ethernet controller: Mellanox ConnectX-5' ;;
ip*) printf '2: enp5s0np0    inet %s scope global\n' 10.20.30.40/24 2001:db8::17/64 ADDRESS-OF-A-NEW-KIND:77 ;;
pkg-config*) [ "$FAULT" != no-dpdk ] && echo 22.11.11 ;;
rustc* | valgrind* | 'cargo -V') echo "${0##*/} 1.0" ;;
redis-server*) echo 'Redis server v=7.0.15 sha=00000000:0' ;;
*' --version') echo "${0##*/} 1.0" ;;
hovercraft-node*) echo '{"for": "udp", "failures": 0, "checks": [{"found": "enx024abeef0017 on bastion"}]}' ;;
*--no-run*) ;;
*" ${FAULT:-none} "*) echo 'it broke at 10.20.30.40' && exit 101 ;;
*'--name publish'*)
    report=lab/$1
    [ "$2" != --failures ] || report=lab/failures
    while [ $# -gt 0 ] && [ "$1" != --json ]; do shift; done
    if [ $# -eq 0 ]; then cat "$report"; else cp "$report" "$2"; fi
    ;;
*)
    echo '   Compiling x (/home/jane/src/x) on bastion.example.org for jane@bastion, 127.0.0.1 and 127.0.0.2'
    echo 'peer 10.20.30.40:8000, 02:4A:BE:EF:00:17, [2001:db8::17]:80, fe80::4a:beff:feef:17%eth0, std::fs::read 0000:05:00.0'
    while [ $# -gt 0 ] && [ "$1" != --json ]; do shift; done
    [ $# -eq 0 ] || echo '{"rows": [{"ns": 1.5}]}' >"$2"
    ;;
esac
