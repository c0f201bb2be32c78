#!/usr/bin/env bash
# Lints Python files with ruff, and type-checks those that are not tests with mypy.
#
#   deploy/python.sh [FILE...]     without arguments: all Python files of the repository except the exempt ones below
set -euo pipefail

here=$(dirname "$(readlink -f "$0")")
# shellcheck source=deploy/packages.sh
. "$here/packages.sh"
if [ "${1:-}" = -h ] || [ "${1:-}" = --help ]; then
    sed -n '2,/^set/{/^#/s/^# \{0,1\}//p}' "$0"
    exit 0
fi

# These files are older than the checks. Do not add to the list.
exempt=(hovercraft/client/python/{examples/count.py,hovercraft/{__init__,_library}.py,setup.py,tests/test_calls.py}
    p4/control/{src/tofino.py,tests/fake_bfrt.py})

files=()
for file; do files+=("$(realpath "$file")"); done
cd "$here/.."
if [ $# -eq 0 ]; then
    # Without git, because a checkout can be a tarball. A virtual environment is not ours.
    all=$(find . -type d \( -name '.?*' -o -name target -o -name build -o -name venv \) -prune -o -type f \( -name '*.py' -o -name '*.pyi' \) -printf '%P\n')
    mapfile -t files < <(grep -vxFf <(printf '%s\n' "${exempt[@]}") <<<"$all")
fi
if [ "${#files[@]}" -eq 0 ]; then
    printf 'no Python files to check\n'
    exit 0
fi

versions=(ruff==0.17.8 mypy==2.5.0)
tools=$(realpath -m "${CARGO_TARGET_DIR:-target}")/tools/python
if [ "$(cat "$tools/versions" 2>/dev/null)" != "${versions[*]}" ]; then
    python3 -c 'import ensurepip' 2>/dev/null || install python3-venv
    python3 -m venv --clear "$tools"
    "$tools/bin/pip" install --quiet --disable-pip-version-check --no-compile "${versions[@]}"
    echo "${versions[*]}" >"$tools/versions"
fi

"$tools/bin/ruff" check --no-cache --line-length 120 --select E,F,W,B,I,UP "${files[@]}"
for file in "${files[@]}"; do
    case /$file in
    */tests/* | */test_*.py) ;;
    *) MYPYPATH=hovercraft/client/python "$tools/bin/mypy" --strict --follow-imports=silent --cache-dir="$tools/cache" "$file" ;;
    esac
done
