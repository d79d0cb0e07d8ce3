#!/usr/bin/env bash
# The stages of `make test`, with the time of each. Arguments go to nextest, and leave out the console's tests.
set -euo pipefail
cd "$(dirname "$0")/.."

work=$(mktemp -d)
trap 'cat "$work/times"; rm -rf "$work"' EXIT

stage() { # NAME COMMAND...
    local TIMEFORMAT="$1: %0R s (CPU: %0U s user, %0S s system)"
    { time "${@:2}" 2>&3 3>&-; } 3>&2 2>>"$work/times"
}

stage format cargo fmt --all --check
stage build cargo nextest list --workspace --locked --list-type binaries-only --message-format json >"$work/binaries"
filter=$(deploy/skips.sh)

# Many tests mostly wait, so the linters run on the CPU time that they leave. With the list of binaries, nextest does
# not need the lock that cargo holds meanwhile. Background jobs ignore Ctrl-C unless told otherwise.
stage lint env --default-signal=INT chrt --idle 0 make --no-print-directory test-lint >"$work/lint" 2>&1 &
lint=$!

status=0
stage tests cargo nextest run --binaries-metadata "$work/binaries" -E "$filter" "$@" || status=$?
if [ $# = 0 ]; then
    stage "console units" npm --prefix console test || status=$?
    stage console env TRIREME="$CARGO_TARGET_DIR/debug/trireme" console/e2e/run.sh || status=$?
fi
wait "$lint" || {
    status=$?
    cat "$work/lint"
}
exit "$status"
