#!/usr/bin/env bash
# Checks the rules that no compiler checks: file length, unsafe code, wording, licenses and scripts. Writes nothing.
# With --edited, it does not run shellcheck if there are uncommitted changes and none is in a directory with scripts.
set -euo pipefail
cd "$(dirname "$0")/.."
. deploy/testing/skip.sh
. deploy/testing/edited.sh

failed=0
complain() {
    printf 'tidy: %s\n' "$*" >&2
    failed=1
}

# Prints the project's files that match a name pattern, one per line.
files() {
    if git rev-parse --is-inside-work-tree >/dev/null 2>&1; then
        git ls-files --cached --others --exclude-standard -- "$1" | while IFS= read -r file; do
            [ -f "$file" ] && printf '%s\n' "$file"
        done
    else
        find . -path ./target -prune -o -type f -name "$1" -print | sed 's|^\./||'
    fi
}

# over PATTERN COMMAND...: runs a command on all matching files, and reports each line of its output as an error.
over() {
    local pattern=$1 line
    shift
    while IFS= read -r line; do
        complain "$line"
    done < <(files "$pattern" | xargs -r -d '\n' "$@" || true)
}

# shellcheck disable=SC2016
over '*.rs' awk '
    function length_of_last() {
        if (lines > 500) print file ": " lines " lines, above the limit of 500; split the file"
    }
    FNR == 1 { length_of_last(); file = FILENAME; is_ffi = file ~ /(^|\/)ffi\.rs$/; allowed = 0 }
    { lines = FNR }
    is_ffi { next }
    # Comments and lint names may contain the word.
    /(^|[^_[:alnum:]"])unsafe($|[^_[:alnum:]"])/ && !/^ *\/\// { print file ":" FNR ": unsafe outside a file named ffi.rs" }
    # Only the declaration of an ffi module may allow unsafe code.
    /(allow|expect)\(unsafe_code/ { allowed = FNR; next }
    allowed && /^#\[path/ { next }
    allowed {
        if ($0 !~ /^(pub(\([a-z]+\))? )?mod ffi;$/) print file ":" FNR ": unsafe allowed outside a file named ffi.rs"
        allowed = 0
    }
    END { length_of_last() }'

# No stubs or markers of unfinished work. The words are split so that this file does not match.
words='TO''DO|FIX''ME|XX''X|HA''CK|unimple''mented!|to''do!|dbg''!'
for pattern in '*.rs' '*.sh' '*.md' '*.toml' '*.ron'; do
    over "$pattern" grep -nHE "(^|[^[:alnum:]_])($words)|[[:blank:]]+$"
done

# The docs use the standard terms of docs/reference/glossary.md. Released names may appear as code or in links.
# shellcheck disable=SC2016
over '*.md' awk '
    FNR == 1 { fenced = 0 }
    /^ *```/ { fenced = !fenced }
    fenced || FILENAME ~ /glossary/ { next }
    { text = tolower($0); gsub(/`[^`]*`|\]\([^)]*\)/, "", text) }
    match(" " text " ", /[^a-z](doors?|born|births?|torments?|deputy|mandates?|strangers?|folders?|short way|whoever)[^a-z]/) {
        print FILENAME ":" FNR ": use the standard term for \"" substr(text, RSTART, RLENGTH - 2) "\": see docs/reference/glossary.md"
    }'

for file in LICENSE-MIT LICENSE-APACHE README.md ARCHITECTURE.md CHANGELOG.md CONTRIBUTING.md SECURITY.md deny.toml; do
    [ -s "$file" ] || complain "$file is missing"
done
while IFS= read -r manifest; do
    grep -q '^\[package\]' "$manifest" || continue
    grep -q '^license.workspace = true' "$manifest" || complain "$manifest: no license.workspace = true"
    grep -A1 '^\[lints\]' "$manifest" | grep -q 'workspace = true' || complain "$manifest: no [lints] workspace = true"
    # Cargo does not run the tests of a target with `test = false`, and does not say so.
    while read -r source; do
        ! grep -rqsF '#[test]' "${manifest%Cargo.toml}$source" || complain "$manifest: $source has tests, so remove \`test = false\`"
    done < <(awk -F '"' '/^\[/ { source = "src" } /^path = / { source = $2 } /^test = false/ { print source }' "$manifest")
done < <(files '*Cargo.toml')

for script in .ci/run deploy/*.sh; do
    [ "$(head -c 2 "$script")" != '#!' ] || [ -x "$script" ] || complain "$script cannot be executed"
done
if [ "${1:-}" = --edited ] && [ -n "$(edited_files)" ] && [ -z "$(edited_files .ci deploy ':!*.rs')" ]; then
    skip 'shell scripts, which have no uncommitted changes' 'runs without --quick'
elif command -v shellcheck >/dev/null; then
    shellcheck -x .ci/run deploy/*.sh deploy/*/*.sh deploy/tests/*/*.sh deploy/guest/init deploy/package/debian/* || complain "shellcheck reports problems in the scripts"
else
    skip 'shell scripts' 'shellcheck is not installed'
fi

exit "$failed"
