# shellcheck shell=bash
# Sourced by the other scripts: finds missing prerequisites. As root it installs their Debian packages. Otherwise it
# lists them.

deploy_directory=$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")
. "$deploy_directory/script.sh"

# Whether a C program can be compiled and linked (some crates and every Rust program are linked by cc).
compiles() {
    local out
    out=$(mktemp) || return 1
    echo 'int main(void) { return 0; }' | cc -x c - -o "$out" 2>/dev/null
    local status=$?
    rm -f "$out"
    return "$status"
}

# Prints Cargo's target directory.
target_directory() { (cd "$deploy_directory/.." && realpath -m "${CARGO_TARGET_DIR:-${CARGO_BUILD_TARGET_DIR:-target}}"); }

# Makes Cargo write where the scripts look for programs, whatever its configuration says.
claim_target_directory() {
    CARGO_TARGET_DIR=$(target_directory)
    export CARGO_TARGET_DIR
    unset CARGO_BUILD_TARGET
    if ! mkdir -p "$CARGO_TARGET_DIR" || [ -n "$(find "$CARGO_TARGET_DIR" -maxdepth 1 ! -writable)" ]; then
        missing "cannot write in $CARGO_TARGET_DIR. Set CARGO_TARGET_DIR to a directory of your own"
    fi
}

# with_progress LOG WHAT COMMAND...: appends the command's output to a log. Every 20 s, it prints the log's last line.
with_progress() {
    local log=$1 what=$2 start=$SECONDS status
    shift 2
    mkdir -p "$(dirname "$log")"
    # The pipe only tells the loop that the command has ended.
    {
        "$@" </dev/null >>"$log" 2>&1 || exit
    } | while read -r -t 20 || [ $? -gt 128 ]; do
        printf '%s, %d s: %.90s\n' "$what" "$((SECONDS - start))" \
            "$(tail -c 400 "$log" | tr '\r' '\n' | sed 's/\x1b\[[0-9;]*[Km]//g; s/^ *\(Building \[[^]]*\] \)\?//; s/ *$//; /^$/d' | tail -1)" >&2
    done && status=${PIPESTATUS[0]} || status=$?
    [ "$status" -eq 0 ] || printf '%s\n%s failed. The whole output is in %s\n' "$(sed 's/\r$//; s/.*\r//' "$log" | tail -30)" "$what" "$log" >&2
    return "$status"
}

# apt_install PACKAGE...: the packages' scripts find no-services.sh in place of the programs that enable and start services.
apt_install() {
    local shims program status=0
    shims=$(mktemp -d)
    for program in deb-systemd-helper deb-systemd-invoke invoke-rc.d update-rc.d; do
        ln -s "$deploy_directory/no-services.sh" "$shims/$program"
    done
    # One unreachable source fails the update, although the others may have the packages.
    apt-get update -q || true
    DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends -o DPkg::Lock::Timeout=600 \
        -o "DPkg::Path=$shims:/usr/sbin:/usr/bin:/sbin:/bin" "$@" || status=$?
    rm -r "$shims"
    return "$status"
}

may_install() { [ "$(id -u)" -eq 0 ] && command -v apt-get >/dev/null; }

# install PACKAGE...: installs Debian packages as root, and otherwise lists them. It enables and starts no service.
install() {
    local log
    may_install || missing "missing Debian packages: $*. Run as root: apt-get update && apt-get install --no-install-recommends $*"
    log=$(target_directory)/packages.log
    printf 'installing Debian packages: %s (output in %s)\n' "$*" "$log" >&2
    with_progress "$log" installing apt_install "$@" || missing "cannot install: $*"
}

# Whether network namespaces can be created and configured. Root in an unprivileged container cannot.
has_namespaces() { [ "$(id -u)" -eq 0 ] && unshare --net true 2>/dev/null; }

# The Rust toolchain: named, not installed, for it belongs to the user.
need_rust() {
    if ! command -v cargo >/dev/null && [ -x "${CARGO_HOME:-$HOME/.cargo}/bin/cargo" ]; then
        PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"
        export PATH
    fi
    command -v cargo >/dev/null ||
        missing "cargo is missing: install Rust (version in rust-toolchain.toml) from https://rustup.rs"
}

# absent PROGRAM[:PACKAGE]...: prints the Debian package of each program that is not installed.
absent() {
    local need
    for need; do PATH=$PATH:/usr/sbin command -v "${need%:*}" >/dev/null || echo "${need#*:}"; done
}

# Prints the missing packages that any build and any local cluster need.
absent_basics() {
    compiles || printf '%s\n' gcc libc6-dev
    # Without namespaces the nodes share the host's loopback interface.
    ! has_namespaces || absent ip:iproute2 ethtool
}

# Prints the missing packages of the Cargo feature `dpdk`: DPDK with its headers and drivers, and libclang for the bindings.
absent_for_dpdk() {
    absent pkg-config
    pkg-config --atleast-version=22.11 libdpdk 2>/dev/null || echo libdpdk-dev
    [ -n "${LIBCLANG_PATH:-}" ] || compgen -G '/usr/lib/llvm-*/lib/libclang.so' >/dev/null ||
        compgen -G '/usr/lib*/libclang.so*' >/dev/null || echo libclang-dev
}

# Installs the packages that are listed on standard input, if any.
install_listed() {
    local packages
    mapfile -t packages
    [ "${#packages[@]}" -eq 0 ] || install "${packages[@]}"
}

# Everything that a build with default features needs. jemalloc is built with make.
need_all() {
    need_rust
    install_listed < <(absent_basics && absent make)
}

need_dpdk() { install_listed < <(absent_for_dpdk); }

# python_tools DIRECTORY REQUIREMENT...: creates a virtual environment with these packages, unless it has them.
python_tools() {
    [ "$(cat "$1/versions" 2>/dev/null)" != "${*:2}" ] || return 0
    has_venv || install python3-venv
    python3 -m venv --clear "$1"
    "$1/bin/pip" install --quiet --disable-pip-version-check --no-compile "${@:2}"
    echo "${*:2}" >"$1/versions"
}

# The release of cbor2 that hovercraft.typed is checked and tested with.
# shellcheck disable=SC2034
CBOR2=cbor2==6.4.1

has_venv() { python3 -c 'import ensurepip' 2>/dev/null; }

# What the RDMA back end loads at run time.
need_rdma() { [ -e /etc/libibverbs.d/rxe.driver ] || install libibverbs1 ibverbs-providers; }

# The Cargo features that build every program with every back end.
PROGRAM_BACK_ENDS=hovercraft-bench/dpdk,hovercraft-lab/dpdk,hovercraft-node/dpdk,lancet-rs/dpdk
# The same for a build that includes the SDK. Cargo refuses the features of a crate that it does not build.
ALL_BACK_ENDS=$PROGRAM_BACK_ENDS,hovercraft-sdk/dpdk,hovercraft-sdk/xdp

has_dpdk() { [ -z "$(absent_for_dpdk)" ]; }

# Prints those features if this machine can build them.
available_back_ends() { ! has_dpdk || echo "$ALL_BACK_ENDS"; }

# test_program NAME: builds an integration test, and prints its path.
test_program() {
    (cd "$deploy_directory/.." && cargo test --locked --workspace --exclude hovercraft-sim --exclude hovercraft-model --features "$ALL_BACK_ENDS" \
        --test "$1" --no-run --message-format json) | jq -r --arg name "$1" 'select(.target.name == $name).executable'
}

# compiling COMMAND...: the compiler's jemalloc uses transparent huge pages, which saves about a tenth of its CPU time.
# Do not run tests under it, because Redis reads the same variable.
compiling() { MALLOC_CONF=${MALLOC_CONF-thp:always,metadata_thp:always} "$@"; }

# linted CARGO_ARGUMENT...: runs Cargo with clippy as the compiler of this workspace's crates.
linted() { RUSTC_WORKSPACE_WRAPPER=$deploy_directory/testing/lint.sh compiling cargo "$@"; }

# document ARGUMENT...: `cargo doc` on top of what the lints have checked, which halves its time.
document() { linted doc --locked --no-deps "$@"; }
