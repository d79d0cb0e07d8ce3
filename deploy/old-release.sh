#!/usr/bin/env bash
# Builds a release from this repository's history, by default the previous one, and prints the binary's path:
# `old-release.sh [COMMIT]`. It is kept beside CARGO_TARGET_DIR. Prints no path if the history lacks the commit.
set -euo pipefail
cd "$(dirname "$0")/.."

cache=$(realpath -m "${CARGO_TARGET_DIR:?says where builds go; see the Makefile}/../old-release")
work=$cache/work
commit=${1:-89f671c8}
binary=$cache/trireme-$commit

if [ ! -x "$binary" ]; then
    if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
        echo "the history lacks commit $commit: run git fetch --unshallow" >&2
        exit 0
    fi
    echo "building the release $commit into $cache, once" >&2
    rm -rf "$work/source"
    mkdir -p "$work/source"
    # With the commit's own mtimes, cargo would take another release's crates as up to date.
    git archive "$commit" | tar -x --touch -C "$work/source"
    # A target directory of its own: the same crate names would replace the current build's artifacts.
    (cd "$work/source" && BUILD_COMMIT=$commit CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false CARGO_TARGET_DIR=$work/target \
        cargo build --locked --bin trireme) >&2
    strip -o "$binary.tmp" "$work/target/debug/trireme"
    mv "$binary.tmp" "$binary"
    rm -rf "$work"
fi
echo "$binary"
