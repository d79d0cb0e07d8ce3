#!/usr/bin/env bash
# Builds an earlier release from this repository's history, by default the oldest that a cluster can be upgraded from, and prints
# the binary's path: `old-release.sh [COMMIT]`. It is kept beside CARGO_TARGET_DIR. Prints nothing if the history lacks the commit.
set -euo pipefail
cd "$(dirname "$0")/.."

commit=${1:-56325f7}
cache=$(realpath -m "${CARGO_TARGET_DIR:?says where builds go; see the Makefile}/../old-release")
binary=$cache/trireme-$commit

if [ ! -x "$binary" ]; then
    if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
        echo "the history lacks commit $commit: run git fetch --unshallow" >&2
        exit
    fi
    echo "building the release $commit into $cache, once" >&2
    work=$cache/work
    rm -rf "$work/source"
    mkdir -p "$work/source"
    git archive "$commit" | tar -x -C "$work/source"
    # A target directory of its own: the same crate names would replace the current build's artifacts.
    (cd "$work/source" && BUILD_COMMIT=$commit CARGO_PROFILE_DEV_DEBUG=false CARGO_TARGET_DIR=$work/target cargo build --locked --bin trireme) >&2
    strip -o "$binary.tmp" "$work/target/debug/trireme"
    mv "$binary.tmp" "$binary"
    rm -rf "$work"
fi
echo "$binary"
