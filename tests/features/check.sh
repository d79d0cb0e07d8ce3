#!/usr/bin/env bash
# Fails if a crate's tests enable a feature of a dependency that the package test-features does not.
set -euo pipefail

features() { # SELECTION...
    cargo tree --locked "$@" --edges normal,dev,no-proc-macro --prefix none --format '{p} {f}' | sed 's/ (\*)$//' | sort --unique
}
all=$(features --workspace)
ours=$(features --package test-features)
if grep --fixed-strings --line-regexp --invert-match "$all" <<<"$ours"; then
    echo "The workspace enables more features of these crates. Add them to tests/features/Cargo.toml." >&2
    exit 1
fi
