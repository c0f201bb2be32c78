#!/usr/bin/env bash
# Captures all links with and without encryption, and encrypts a running cluster: encryption.sh PROGRAMS [TEST]
# Needs root, nft (Debian package nftables), tcpdump, python3, redis-server, redis-cli and memcached.
exec "$(dirname "$0")/operations.sh" "${1:?the directory of the programs is missing}" "encryption::${2:-}"
