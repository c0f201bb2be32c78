#!/usr/bin/env bash
# Builds the manual with mdBook, and checks every link of the result.
#
#   deploy/book.sh
#
# Open target/book/html/index.html afterwards. The lists in docs/README.md are the table of contents.
# Needs mdbook and lychee. `deploy/test.sh --long --only book` installs both from conda-forge.
set -euo pipefail
cd "$(dirname "$0")/.."
. deploy/packages.sh
read_options '' "$@"

book=$(target_directory)/book
PATH=$PATH:$(target_directory)/tools/bin
for program in mdbook lychee; do
    command -v "$program" >/dev/null || missing "$program is not installed. Run: deploy/test.sh --long --only book"
done

# The pages also link to files outside docs, so the book has the layout of the repository.
rm -rf "$book"
mkdir -p "$book/source"
cp deploy/manual/book.toml "$book"
find . \( -name '.?*' -o -name target \) -prune -o -name '*.md' -printf './%P\n' | while IFS= read -r page; do
    printf '%s\n' "${page#./}"
    { grep -oP '\]\(\K[^):#]+(?=[#)])' "$page" || true; } | while IFS= read -r link; do
        [ ! -e "${page%/*}/$link" ] || realpath --no-symlinks --relative-to . "${page%/*}/$link"
    done
done | sort -u | xargs -d '\n' cp --recursive --parents --update --target-directory "$book/source"
{
    printf '[HovercRaft](README.md)\n[Contents](docs/README.md)\n'
    sed -nE -e 's/^## (.*)/\n# \1\n/p' \
        -e 's/^( *- \[[^]]*\])\(([^)]*)\).*/\1(docs\/\2)/; s/\(docs\/\.\.\//(/; /^ *- \[/p' docs/README.md
} >"$book/source/SUMMARY.md"

mdbook build "$book"
lychee --offline --include-fragments --no-progress --exclude-path '/(404|print)\.html$' "$book/html/**/*.html"
printf 'The manual is in %s\n' "$book/html/index.html"
