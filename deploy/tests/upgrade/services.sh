# shellcheck shell=bash disable=SC2154
# Sourced by cluster.sh: the data of each service. `write_SERVICE N` adds batch N, and `check_SERVICE N` checks batches 1
# to N. Values that the cluster chooses are kept in stored/. The checks must keep passing on the committed samples.

kv() { "$programs/kvctl" --timeout 20 "$@"; }
KEY_FIELDS='[.value, .create_revision, .mod_revision, .lease]'

write_kv() {
    kv lease grant 86400 | awk '{ print $2 }' >"stored/lease$1"
    kv put "key/$1" first
    kv put "key/$1" "value$1" --lease "$(<"stored/lease$1")"
    kv put "deleted/$1" value
    printf 'value("key/%s") = "value%s"\n\ndel deleted/%s\n' "$1"{,,} | kv txn >/dev/null
    kv incr counter >/dev/null
    field "$KEY_FIELDS" kv get "key/$1" -w json >"stored/revisions$1"
    # A killed holder keeps the lock until its lease expires.
    start holder "$programs/kvctl" lock "lock$1" --ttl 86400 -- \
        sh -c "echo \$KVCTL_LOCK_TOKEN >stored/token$1; exec tail --pid=\$PPID -f /dev/null"
    eventually test -s "stored/token$1"
    crash holder
}

check_kv() {
    local n changes=''
    same 'the counter' "$1" kv get counter
    for n in $(seq "$1"); do
        same 'a value' "value$n" kv get "key/$n"
        same 'the revisions' "$(<"stored/revisions$n")" field "$KEY_FIELDS" kv get "key/$n" -w json
        same 'the keys of a lease' "key/$n" field '.keys[].key' kv lease timetolive "$(<"stored/lease$n")" --keys -w json
        same 'a lock' SUCCESS kv txn <<<"lock(\"lock$n\") = \"$(<"stored/token$n")\""
        same 'a deleted key' SUCCESS kv txn <<<"create(\"deleted/$n\") = \"0\""
        changes+="PUT key/$n first PUT key/$n value$n "
    done
    rm -f watch.log
    start watch "$programs/kvctl" watch key/ --prefix --rev 2
    eventually grep -x "value$1" watch.log
    crash watch
    same 'the retained changes' "$changes" tr '\n' ' ' <watch.log
}

# The state is a count and a hash of all writes, which no request returns.
synthetic_state() { compare '.states[0].state_hash'; }

write_synthetic() {
    local before
    before=$(synthetic_state)
    "$programs/lancet" --quiet --workload stss_0_8_8 --rate 100 --duration 200ms --timeout 20s
    synthetic_state >stored/state
    [ "$(<stored/state)" != "$before" ] || fail 'synthetic: the writes did not change the state'
}

check_synthetic() { same 'the state' "$(<stored/state)" synthetic_state; }

redis() { timeout 30 redis-cli -e -h "$host" -p "$proxy_port" "$@" | paste -sd ' '; }

write_redis() {
    redis incr counter
    redis set "string$1" "value$1" ex 86400
    redis pexpiretime "string$1" >"stored/expiry$1"
    redis rpush list "$1"
    redis hset hash "$1" "value$1"
    redis zadd ranking "$1" "$1"
    redis sadd set "member$1"
    redis xadd stream "$1-1" field "value$1"
    redis script load "return $1" >"stored/script$1"
    redis acl setuser "user$1" on ">password$1" "~string$1" +get
} >/dev/null

check_redis() {
    local n
    same 'the counter' "$1" redis get counter
    same 'the list' "$(seq -s ' ' "$1")" redis lrange list 0 -1
    same 'the sorted set' "$(seq -s ' ' "$1")" redis zrange ranking 0 -1
    for n in $(seq "$1"); do
        same 'a string' "value$n" redis get "string$n"
        same 'an expiry' "$(<"stored/expiry$n")" redis pexpiretime "string$n"
        same 'the hash' "value$n" redis hget hash "$n"
        same 'the set' 1 redis sismember set "member$n"
        same 'the stream' "$n-1 field value$n" redis xrange stream "$n" "$n"
        same 'a script' "$n" redis evalsha "$(<"stored/script$n")" 0
        same 'a user' OK redis auth "user$n" "password$n"
    done
}

# memcache LINE...: prints memcached's replies on one line, and fails if there are none.
memcache() (
    exec 3<>"/dev/tcp/$host/$proxy_port" || exit
    printf '%s\r\n' "$@" quit >&3
    timeout 30 tr -d '\r' <&3 | paste -sd ' ' | grep .
)

write_server() { same 'a write' STORED memcache "add key$1 $1 0 $((5 + ${#1}))" "value$1"; }

check_server() {
    local n
    for n in $(seq "$1"); do
        same 'an item' "VALUE key$n $n $((5 + ${#n})) value$n END" memcache "get key$n"
    done
}

book() { timeout 30 "$programs/order-book-client" "$@"; }

# Each batch offers a lower price, so the buyer takes from the newest order.
offer() { same 'an order' "$2 resting" book place sell "$2" --id "$1" --price $((100 - $1)) --ttl-ms 86400000; }

write_book() {
    offer "$1" 100
    same 'a trade' filled book --trader 2 place buy 30 --id "$1" --price $((100 - $1))
}

check_book() {
    local n fills=''
    for n in $(seq "$1"); do
        # The book has no query, so cancel the order and place it again.
        same 'a resting order' '70 cancelled' book cancel "$n"
        offer "$n" 70
        fills+=$'\n'"order $n: 30 filled at $((100 - n))"
    done
    same 'the retained events' "${fills:1}" book watch --count "$1"
}

# `load_SERVICE N` sends write N of a continuous load. It fails if an earlier write was lost or repeated.
load_kv() { same 'the load' "$1" kv incr load; }
load_redis() { same 'the load' "$1" redis incr load; }
load_server() { same 'the load' "$1" memcache 'add load 0 0 1 noreply' 0 'incr load 1'; }

load_book() {
    same 'the load' '10 resting' book --trader 3 place sell 10 --id "$1" --price 1000 --ttl-ms 86400000
    [ "$1" -eq 1 ] || same 'the load' '10 cancelled' book --trader 3 cancel $(($1 - 1))
}

# Its replies reveal no state, so only the comparison of the members checks these writes.
load_synthetic() { "$programs/lancet" --quiet --workload stss_0_8_8 --rate 100 --duration 200ms --timeout 20s; }
