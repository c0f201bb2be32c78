#!/usr/bin/env bash
# Builds the programs, and the container image `hovercraft` with them.
#
#   deploy/image.sh [--dpdk] [--plain] [--base IMAGE] [NAME[:TAG]]
#   docker compose -f deploy/containers/3.yml up --exit-code-from rates
#
#   --dpdk     with DPDK, built on Debian or Ubuntu; the default name is then hovercraft-dpdk
#   --plain    use an ordinary release build instead of the profile-guided one of deploy/release.sh. It builds faster
#              and runs slower
#   --base     the base image. The default is this machine's release of Debian or Ubuntu, or else debian:stable-slim.
#              The build fails if a program does not start in it
#
# HOVERCRAFT_PROGRAMS names a directory with prebuilt programs.
set -euo pipefail

here=$(dirname "$(readlink -f "$0")")
. "$here/script.sh"
. "$here/containers/base.sh"
name=hovercraft features='' packages='' plain='' dpdk='' base=$(base_image) release=(deploy/release.sh)
read_options 'dpdk plain base= ...' "$@"
[ -z "$dpdk" ] || name=hovercraft-dpdk features=hovercraft-node/dpdk,lancet-rs/dpdk release+=(--dpdk)
[ "${#operands[@]}" -eq 0 ] || name=${operands[-1]}
cd "$here/.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
names=(hovercraft-node hovercraft-ctl hovercraft-switch hovercraft-redis hovercraft-proxy lancet kvctl)
if [ -n "${HOVERCRAFT_PROGRAMS-}" ]; then
    programs=$HOVERCRAFT_PROGRAMS
elif [ -n "$plain" ]; then
    cargo build --locked --profile dist --features "$features" \
        -p hovercraft-node -p lancet-rs -p kvctl -p hovercraft-redis -p hovercraft-proxy
    programs=$target/dist
else
    for program in "${names[@]}"; do release+=(--bin "$program"); done
    # Standard output is for the id of the image.
    "${release[@]}" >&2
    programs=$target/tuned/release
fi
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
cp deploy/containers/Dockerfile deploy/containers/rates.sh "$context"
deploy/notices.sh hovercraft-node lancet-rs kvctl hovercraft-redis hovercraft-proxy >"$context/copyright"
mkdir "$context/bin"
for program in "${names[@]}"; do
    strip -o "$context/bin/$program" "$programs/$program"
    # Prebuilt programs can link DPDK without --dpdk.
    [[ $(readelf --dynamic "$programs/$program") != *librte_* ]] || packages=librte-meta-all
done
docker build --quiet --build-arg "BASE=$base" --build-arg "PACKAGES=$packages" --build-arg "PROGRAMS=${names[*]}" \
    --tag "$name" "$context"
