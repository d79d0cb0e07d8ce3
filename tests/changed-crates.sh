#!/usr/bin/env bash
# Prints the packages in which the working tree differs from a commit, on one line: `changed-crates.sh COMMIT`.
set -euo pipefail
cd "$(dirname "$0")/.."

package_of() { # FILE
    local dir=./$1
    until [ -f "$dir/Cargo.toml" ]; do dir=${dir%/*}; done
    case $dir:$1 in
    .:src/* | .:build.rs | .:tests/end_to_end/* | ./*)
        sed -n '/^\[package\]/,/^name/ s/^name = "\(.*\)"/\1/p' "$dir/Cargo.toml"
        ;;
    *) echo "$1 is in no crate: make test checks it" >&2 ;;
    esac
}

{ git diff -z --name-only --no-renames "$1" -- && git ls-files -z --others --exclude-standard; } |
    while IFS= read -r -d '' file; do package_of "$file"; done | sort --unique | paste --serial --delimiters=' '
