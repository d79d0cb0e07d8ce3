#!/usr/bin/env bash
# The stages of `make test` (`run.sh all`), `make test-fast` (`fast`) and `make check` (`changed`), with the time of each.
# Further arguments go to nextest, and leave out the tests of the console and the soak runner.
# shellcheck disable=SC2317 # `stage` calls the functions that seem unreachable.
set -euo pipefail
cd "$(dirname "$0")/.."

# A run must not pass or fail by chance. `make soak` draws new cases.
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1}

mode=$1
shift
work=$(mktemp -d)
trap 'cat "$work/times" "$work/failures"; rm -rf "$work"' EXIT
touch "$work/times" "$work/failures"
status=0

stage() { # NAME COMMAND...
    local TIMEFORMAT="$1: %0R s (CPU: %0U s user, %0S s system)"
    echo "== $1, at $SECONDS s" >&2
    { time "${@:2}" 2>&3 3>&-; } 3>&2 2>>"$work/times"
}

# Keeps one passed test every ten seconds, whose line has the count so far.
thin_out() {
    local line due=0
    while IFS= read -r line; do
        if [[ $line == *" PASS ["* ]]; then
            ((SECONDS >= due)) || continue
            due=$((SECONDS + 10))
        fi
        printf '%s\n' "$line"
    done
}

# Keeps the status of each failed test, and the start of its first panic.
summarize() {
    awk '/^ *[A-Z][A-Z +]+ \[ *[0-9.]+s\]/ { print; is_first = 1; left = 0 }
        is_first && /panicked at/ { is_first = 0; left = 5 }
        left-- > 0 { print substr($0, 1, 400) }'
}

# With the list of binaries, nextest does not need Cargo's lock. A terminal has its progress bar.
run_tests() {
    local run=(cargo nextest run --binaries-metadata "$work/binaries" -E "$filter" "$@")
    if [ -t 2 ]; then
        "${run[@]}"
    elif ! NEXTEST_STATUS_LEVEL=pass "${run[@]}" 2>&1 | tee "$work/tests" | thin_out; then
        # The end of a long log is often all that one sees of it.
        sed -n '/^ *Summary \[/,$p' "$work/tests" | summarize >"$work/failures"
        return 1
    fi
}

# Clippy is the compiler (tests/rustc-or-clippy), and Cargo repeats the warnings of targets that are up to date.
deny_warnings() {
    "${build[@]}" --quiet 2>&1 | tee "$work/warnings" >&2 && [ ! -s "$work/warnings" ]
}

packages=(--workspace)
# Cargo adds the binaries that integration tests start.
targets=(--tests --examples --bench '*')
formatted=(--all)
filter=$(deploy/skips.sh)
processes='(package(trireme) | binary(processes))'
case $mode in
fast) filter+=" - $processes - test(/(^|::|_)simulation/)" ;;
changed)
    crates=${CRATE:-$(tests/changed-crates.sh "${BASE:-HEAD}")}
    echo "checking: ${crates:+$crates }tidy" >&2
    packages=(--package tidy --package test-features)
    for crate in $crates; do packages+=(--package "$crate"); done
    targets=(--tests --examples)
    formatted=("${packages[@]}")
    if [[ " $crates " =~ \ (chaos|trireme)\  ]] && [ $# = 0 ]; then
        echo "tests that start the trireme binary run only by name: make check ARGS=NAME" >&2
        filter+=" - $processes"
    elif [[ " $crates " == *" chaos "* ]]; then
        packages+=(--package trireme)
    fi
    ;;
esac
build=(cargo build --locked "${packages[@]}" "${targets[@]}")

stage format cargo fmt --check "${formatted[@]}"
stage build "${build[@]}"
cargo nextest list --cargo-quiet --locked "${packages[@]}" --tests --list-type binaries-only --message-format json >"$work/binaries"

if [ "$mode" = all ]; then
    # These linters run on the CPU time that the tests leave. Background jobs ignore Ctrl-C unless told otherwise.
    stage lint env --default-signal=INT chrt --idle 0 make --no-print-directory test-lint >"$work/lint" 2>&1 &
    lint=$!
fi
stage tests run_tests "$@" || status=$?
if [ "$mode" = all ]; then
    if [ $# = 0 ]; then
        stage "soak runner" tests/soak/test.py || status=$?
        stage "console units" npm --prefix console test || status=$?
        stage console env TRIREME="$CARGO_TARGET_DIR/debug/trireme" console/e2e/run.sh || status=$?
    fi
    echo "== waiting for the linters, at $SECONDS s" >&2
    wait "$lint" || {
        status=$?
        cat "$work/lint"
    }
fi
stage clippy deny_warnings || status=$?
exit "$status"
