# shellcheck shell=bash
# Sourced by steps.sh: installs the programs that the steps need.

# require PROGRAM[:PACKAGE]...: installs missing programs as root, and otherwise skips the step.
require() {
    local packages
    packages=$(absent "$@")
    [ -n "$packages" ] || return 0
    may_install || skip_step "missing Debian packages: ${packages//$'\n'/ }"
    install_listed <<<"$packages"
}

# Prints the missing packages of the ordinary run.
absent_for_tests() {
    absent_for_dpdk
    absent redis-server memcached openssl curl ps:procps
}

# Prints the missing packages that --ci adds.
absent_for_ci() {
    absent clang llvm-strip:llvm valgrind jq memcslap:libmemcached-tools shellcheck
    has_venv || echo python3-venv
    ! has_namespaces || absent sshd:openssh-server ssh:openssh-client nft:nftables
}

# install_packages FUNCTION: installs the packages that the function prints. Each step and test reports its own skip if
# one is missing.
install_packages() {
    local packages
    packages=$("$1")
    if [ -n "$packages" ] && may_install; then
        install_listed <<<"$packages"
    elif [ -n "$packages" ]; then
        skip 'Debian packages' "run as root: apt-get update && apt-get install --no-install-recommends ${packages//$'\n'/ }"
    fi
}

# Creates the virtual environment of HOVERCRAFT_PYTHON. Without it, the test of hovercraft.typed reports its own skip.
install_cbor2() { ! has_venv || python_tools "$TARGET/tools/cbor2" "$CBOR2"; }

# from_conda PROGRAM VERSION: succeeds if the program is installed, or if micromamba can get it from conda-forge.
from_conda() {
    ! command -v "$1" >/dev/null || return 0
    command -v micromamba >/dev/null && micromamba create --quiet --yes --prefix "$TARGET/tools/$1" --channel conda-forge "$1=$2" &&
        mkdir -p "$TARGET/tools/bin" && ln -sf "../$1/bin/$1" "$TARGET/tools/bin/"
}

# cargo_tool PROGRAM VERSION: building one takes about five CPU-minutes, so a prebuilt one is preferred.
cargo_tool() {
    from_conda "$@" || CARGO_PROFILE_DEV_DEBUG=false cargo install --locked --debug --root "$TARGET/tools" "$1@$2"
}

# The servers and clients of the long tests in apps/server/tests. Each test reports its own skip.
install_servers() {
    ! may_install || install beanstalkd mosquitto mosquitto-clients nginx apache2-utils slapd ldap-utils clamav-daemon clamdscan \
        mariadb-server mariadb-client postgresql python3 nodejs openjdk-17-jdk-headless golang-go gunicorn apache2
}

# Downloads the source of Debian's Redis, and prints its directory.
redis_source() {
    local directory=$TARGET/tools/redis
    if [ ! -d "$directory/source" ]; then
        . deploy/debian.sh
        debian_apt "$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)" "$directory" deb-src
        (cd "$directory" && APT_CONFIG=apt.conf apt-get source --download-only -qq redis) >&2
        tar -xf "$directory"/redis_*.orig.tar.* -C "$directory"
        mv "$directory"/redis-*/ "$directory/source"
    fi
    echo "$directory/source"
}
