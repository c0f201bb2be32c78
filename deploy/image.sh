#!/usr/bin/env bash
# Builds the programs, and the container image `hovercraft` with them.
#
#   deploy/image.sh [NAME[:TAG]]      default: hovercraft
#   deploy/image.sh --dpdk [NAME]     with DPDK, built on Debian 12; default: hovercraft-dpdk
#   docker compose -f deploy/containers/3.yml up --exit-code-from rates
#
# HOVERCRAFT_PROGRAMS names a folder with programs that are built already.
set -euo pipefail

here=$(dirname "$(readlink -f "$0")")
name=hovercraft features='' packages=''
case ${1-} in
-h | --help)
    sed -n '2,/^set/{/^#/s/^# \{0,1\}//p}' "$0"
    exit 0
    ;;
--dpdk)
    name=hovercraft-dpdk features=hovercraft-node/dpdk,lancet-rs/dpdk packages=librte-meta-all
    shift
    ;;
esac
cd "$here/.."
programs=${HOVERCRAFT_PROGRAMS-}
if [ -z "$programs" ]; then
    cargo build --locked --release --features "$features" -p hovercraft-node -p lancet-rs -p kvctl -p hovercraft-redis
    programs=$(realpath -m "${CARGO_TARGET_DIR:-target}")/release
fi
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
cp deploy/containers/Dockerfile deploy/containers/rates.sh "$context"
deploy/notices.sh hovercraft-node lancet-rs kvctl hovercraft-redis >"$context/copyright"
mkdir "$context/bin"
for program in hovercraft-node hovercraft-ctl hovercraft-switch hovercraft-redis lancet kvctl; do
    strip -o "$context/bin/$program" "$programs/$program"
done
docker build --quiet --build-arg "PACKAGES=$packages" --tag "${1:-$name}" "$context"
