#!/usr/bin/env bash
# Compiles the BPF programs. The object files are committed, so clang is needed only to change a program.
#
#   deploy/bpf.sh            write the object file next to each source
#   deploy/bpf.sh --check    check that each object file matches its source. May skip a file from another clang version
set -euo pipefail

here=$(dirname "$(readlink -f "$0")")
# shellcheck source=deploy/packages.sh
. "$here/packages.sh"
# shellcheck source=deploy/testing/skip.sh
. "$here/testing/skip.sh"
case ${1:-} in
-h | --help)
    sed -n '2,/^set/{/^#/s/^# \{0,1\}//p}' "$0"
    exit 0
    ;;
'' | --check) ;;
*) missing "unknown option $1: see --help" ;;
esac
cd "$here/.."

packages=()
command -v clang >/dev/null || packages+=(clang)
command -v llvm-strip >/dev/null || packages+=(llvm)
[ -e /usr/include/linux/bpf.h ] || packages+=(linux-libc-dev)
[ "${#packages[@]}" -eq 0 ] || install "${packages[@]}"

# That of Debian 12: others give other bytes.
made_by=14
made=$(mktemp -d)
trap 'rm -rf "$made"' EXIT
status=0
while IFS= read -r source; do
    object=${source%.c}.o
    clang -O2 -g -Wall -Werror -target bpf -mcpu=v3 -fdebug-compilation-dir=. -I"/usr/include/$(uname -m)-linux-gnu" \
        -c "$source" -o "$made/object"
    llvm-strip -g "$made/object"
    if [ "${1:-}" != --check ]; then
        cp "$made/object" "$object"
        continue
    fi
    cmp -s "$made/object" "$object" && continue
    if clang --version | grep -q "clang version $made_by"; then
        printf '%s does not match %s: run deploy/bpf.sh\n' "$object" "$source" >&2
        status=1
    else
        skip "$object" "it was compiled by clang $made_by, which is not the installed version"
    fi
done < <(find . -path ./target -prune -o -name '*.bpf.c' -print)
exit "$status"
