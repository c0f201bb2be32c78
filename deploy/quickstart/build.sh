# shellcheck shell=bash
# Sourced by ../quickstart.sh, after packages.sh: installs and builds what the quickstart's options need.

# has_option PATTERN: whether build_for was given a matching option. The pattern has no dashes, and may include the value.
has_option() { [[ $options =~ \ --($1)\  ]]; }

# check_value OPTION VALUES: refuses a mistyped value that would select the wrong build. The lab checks the other options.
check_value() {
    ! has_option "$1" || has_option "$1 ($2)" || wrong "--$1 needs one of ${2//\\/}"
}

# Succeeds if the build gets DPDK, which it installs. Otherwise it prints the reason for a fallback.
prepare_dpdk() {
    if has_option 'wire (af_packet|vhost|inproc|pci)|faults'; then
        need_dpdk
    elif has_option 'wire|loopback|in-kernel|switch bmv2' && ! has_option scenario; then
        return 1
    elif ! has_namespaces; then
        echo 'skipped: DPDK, because its virtual network needs root with the right to create network namespaces' >&2
        return 1
    elif ! (need_dpdk); then
        echo 'skipped: DPDK, because it cannot be installed' >&2
        return 1
    fi
}

# Cargo shows its progress bar on a terminal. Elsewhere, a line reports the progress periodically.
cargo_with_progress() {
    local log
    log=$(target_directory)/quickstart.log
    rm -f "$log"
    if [ -t 2 ]; then
        cargo "$@"
    else
        CARGO_TERM_PROGRESS_WHEN=always CARGO_TERM_PROGRESS_WIDTH=120 with_progress "$log" building cargo "$@"
    fi
}

# build_for PROFILE OPTION...
build_for() {
    local profile=$1 options=" ${*:2} " start=$SECONDS word crate overrides=() optimized=() needs=()
    local crates=(hovercraft-node hovercraft-lab lancet-rs kvctl) programs=(hovercraft-node hovercraft-lab lancet kvctl)
    local features=(hovercraft-node/basic-services)
    options=${options%% -- *}
    options="${options//=/ } "
    # A scenario is a file without an option's name. Its faults need the switch.
    for word in "${@:2}"; do [[ ! -f $word || -x $word || $word == *.json ]] || options+='--scenario '; done

    check_value wire 'udp|xdp|af_packet|vhost|inproc|pci|rdma'
    check_value mode 'raft|hovercraft|hovercraft\+\+|unreplicated'
    has_option node-program || check_value service 'kv|synthetic|redis|memcached|memcached-before|server'

    ! has_option 'wire (af_packet|vhost|xdp|pci|rdma)|ipv6|faults' || has_namespaces ||
        missing "--${BASH_REMATCH[1]} needs root with the right to create network namespaces. Omit it to use loopback addresses"
    # Other commands also use the programs in target/release, so those have all services.
    [ "$profile" = quickstart ] || features+=(hovercraft-node/{jemalloc,services} hovercraft-lab/default) needs+=(make)
    ! has_option 'service (redis|memcached[^ ]*|server)' || features+=(hovercraft-node/services)
    ! has_option 'durability disk|faults|scenario' || features+=(hovercraft-lab/simulated-disks)
    ! has_option 'wire xdp|in-kernel' || features+=(hovercraft-node/xdp hovercraft-lab/xdp)
    ! has_option 'wire inproc' || features+=(hovercraft-lab/dpdk) needs+=(make)
    ! has_option 'wire pci' || crates+=(hovercraft-host) programs+=(hovercraft-host)
    if has_option 'mode hovercraft[^ ]+|middlebox|switch bmv2|wire vhost|faults|scenario|keep'; then
        features+=(hovercraft-node/tools) programs+=(hovercraft-switch hovercraft-ctl)
    fi
    if has_option 'service redis'; then
        crates+=(hovercraft-redis) programs+=(hovercraft-redis) needs+=(redis-server)
        optimized=(app-common hovercraft-redis redis-machine redis-service)
    elif has_option 'service (memcached[^ ]*|server)'; then
        crates+=(hovercraft-proxy) programs+=(hovercraft-proxy) needs+=(memcached)
        optimized=(app-common hovercraft-proxy server-host server-service)
    fi
    for crate in "${optimized[@]}"; do overrides+=(--config "profile.quickstart.package.$crate.opt-level=2"); done

    need_rust
    claim_target_directory
    install_listed < <(absent_basics && absent "${needs[@]}")
    if prepare_dpdk; then features+=(hovercraft-node/dpdk); fi
    # Without the question mark, a feature also enables the lab's optional dependency on the node, with its defaults.
    features=("${features[@]/hovercraft-node/hovercraft-node?}")
    printf 'building %s (the first time takes a few minutes)\n' "${programs[*]}" >&2
    # In a subshell, because paths in the options are relative to the caller's directory.
    (
        cd "$(dirname "${BASH_SOURCE[0]}")/../.." &&
            compiling cargo_with_progress build --locked --profile "$profile" "${overrides[@]}" --no-default-features \
                --features "${features[*]}" "${crates[@]/#/--package=}" "${programs[@]/#/--bin=}"
    ) || exit 1
    printf 'ready after %d s\n' "$((SECONDS - start))" >&2
    [ "$profile" != quickstart ] || echo 'this build optimizes only the request path. Use --release to measure the peak rate' >&2
}
