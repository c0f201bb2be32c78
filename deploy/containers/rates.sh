#!/bin/sh
# Measures a cluster's throughput and latency: hovercraft-rates CLUSTER.RON [SECONDS]
set -eu

config=$1
seconds=${2-3}
until hovercraft-ctl --config "$config" health >/tmp/health 2>&1; do
    tries=$((${tries-0} + 1))
    if [ "$tries" -gt 60 ]; then
        cat /tmp/health >&2
        exit 1
    fi
    sleep 1
done
printf '%14s %12s %12s %12s\n' 'in flight' 'requests/s' 'p50' 'p99'
for open in 1 16 64 256; do
    lancet --config "$config" --workload kv --open "$open" --duration "${seconds}s" 2>&1 |
        awk -v open="$open" '$1 == "total" { gsub(/> /, ">"); printf "%14s %12s %9s %2s %9s %2s\n", open, $3, $4, $5, $6, $7 }'
done
