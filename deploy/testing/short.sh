# shellcheck shell=bash disable=SC2153
# Sourced by steps.sh: runs the tests in short-tests.txt without cargo-nextest, which takes five CPU-minutes to compile.
# As under nextest, each test has its own process, and runner.sh starts it.

SHORT_TESTS=deploy/testing/short-tests.txt

# Reads Cargo's JSON messages. Prints the target, the name, the crate's directory and the program of each test that is
# not ignored, separated by tabs.
list_tests() {
    local directory kind target program name
    local message='.*"manifest_path":"([^"]*)/Cargo.toml","target":\{"kind":\["([^"]*)"[^}]*"name":"([^"]*)"'
    message+='.*"profile":\{[^}]*"test":true.*"executable":"([^"]*)".*'
    sed -nE "s|$message|\1\t\2\t\3\t\4|p" | while IFS=$'\t' read -r directory kind target program; do
        [ "$kind" != lib ] || target=lib
        # The first list includes the ignored tests, so those appear twice.
        { "$program" --list && "$program" --list --ignored; } | sed -n 's/: test$//p' | LC_ALL=C sort | uniq -u |
            while read -r name; do printf '%s\t%s\t%s\t%s\n' "$target" "$name" "$directory" "$program"; done
    done
}

# select_tests STEP: keeps that step's lines of the output of list_tests, without the target.
select_tests() {
    awk -v wanted="$1" '
        NR == FNR {
            if (NF && !/^#/) { lines++; step[lines] = $1; target[lines] = $2; prefix[lines] = $3 }
            next
        }
        {
            for (line = 1; line <= lines; line++) {
                if ($1 != target[line] || substr($2, 1, length(prefix[line])) != prefix[line]) continue
                matched[line] = 1
                if (step[line] == wanted) print $2 "\t" $3 "\t" $4
                break
            }
        }
        END {
            for (line = 1; line <= lines; line++) {
                if (matched[line]) continue
                print ARGV[1] ": no test matches " target[line] " " prefix[line] >"/dev/stderr"
                exit 1
            }
        }' "$SHORT_TESTS" 'FS=\t' -
}

# run_test NAME DIRECTORY PROGRAM: prints the result. The output of a failed test goes to the standard error.
run_test() {
    local output
    if output=$(NEXTEST_TEST_NAME=$1 env -C "$2" "$PWD/deploy/testing/runner.sh" "$3" --exact "$1" --nocapture 2>&1); then
        printf 'PASS %3d s %s %s\n' "$SECONDS" "${2#"$PWD/"}" "$1"
    else
        printf '%s\nFAIL %3d s %s %s\n' "$output" "$SECONDS" "${2#"$PWD/"}" "$1" >&2
        return 1
    fi
}

# short_tests JOBS: runs the tests of this step, that many at a time.
short_tests() {
    local tests failures
    tests=$(select_tests "$0" <"$TARGET/gate/tests.tsv")
    [ -n "$tests" ] || missing "$SHORT_TESTS has no test for the step $0"
    # Failures come last, because the gate shows the end of a log.
    {
        failures=$(tr '\t' '\n' <<<"$tests" | xargs -d '\n' -n 3 -P "$1" bash -c "$(declare -f run_test); run_test \"\$@\"" bash 2>&1 >&3) || {
            printf '%s\n' "$failures"
            return 1
        }
    } 3>&1
    printf 'result\t%d tests passed\n' "$(wc -l <<<"$tests")" >>"$HOVERCRAFT_TEST_REPORT"
}

# Prints the tests of the short run as a filter for nextest.
short_filter() {
    tac "$SHORT_TESTS" | awk '
        BEGIN { filter = "none()" }
        NF && !/^#/ {
            target = $2 == "lib" ? "kind(lib)" : "not kind(lib) & binary(=" $2 ")"
            filter = "(" filter ($1 == "ci" ? " - " : " | ") "(" target " & test(/^" $3 "/)))"
        }
        END { print filter }'
}
