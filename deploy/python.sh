#!/usr/bin/env bash
# Lints Python files with ruff, and type-checks those that are not tests with mypy.
#
#   deploy/python.sh [FILE...]     without arguments: all Python files of the repository
#
# python-legacy.txt lists the lines that predate these checks, as FILE: TEXT. Findings on them are ignored. Do not add to the list.
set -euo pipefail

here=$(dirname "$(readlink -f "$0")")
. "$here/packages.sh"
help_for "${1:-}"

files=()
for file; do files+=("$(realpath "$file")"); done
cd "$here/.."
if [ $# -eq 0 ]; then
    # Without git, because a checkout can be a tarball. A virtual environment is not ours.
    all=$(find . -type d \( -name '.?*' -o -name target -o -name build -o -name venv \) -prune -o -type f \( -name '*.py' -o -name '*.pyi' \) -printf '%P\n')
    mapfile -t files <<<"$all"
fi

tools=$(realpath -m "${CARGO_TARGET_DIR:-target}")/tools/python
python_tools "$tools" ruff==0.17.9 mypy==2.5.0 "$CBOR2"

# check TOOL ARGUMENT...: prints the findings that are not on legacy lines. Both tools exit with 1 for findings, and with 2 for errors.
failed=0
check() {
    local findings status=0 file line finding
    findings=$("$tools/bin/$1" "${@:2}") || status=$?
    if [ "$status" -gt 1 ]; then
        printf '%s\n' "$findings"
        exit "$status"
    fi
    while IFS=: read -r file line finding; do
        if [ -z "$file" ] || [[ $finding == ' note: '* ]]; then
            continue
        fi
        if ! grep -qxF -- "$file: $(sed -n "${line}s/^ *//p" "$file")" "$here/python-legacy.txt"; then
            printf '%s:%s:%s\n' "$file" "$line" "$finding"
            failed=1
        fi
    done <<<"$findings"
}

check ruff check --quiet --no-cache --output-format concise --target-version py39 --line-length 120 --select E,F,W,B,I,UP "${files[@]}"
export MYPYPATH=hovercraft/client/python
for file in "${files[@]}"; do
    case /$file in
    */tests/* | */test_*.py) ;;
    *) check mypy --strict --follow-imports=silent --no-error-summary --cache-dir="$tools/cache" "$file" ;;
    esac
done
exit "$failed"
