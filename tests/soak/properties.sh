#!/usr/bin/env bash
# Repeats the property tests with new seeds: `properties.sh [TIMES]`. A failure prints its smallest input.
set -euo pipefail
cd "$(dirname "$0")/../.."

# Only a property has a parameter of the form `NAME in STRATEGY`.
names=$(git grep -lz 'proptest!' -- '*.rs' | xargs -0 grep -Pzoh '(?<=fn )\w+(?=\(\s*(\w+|\([\w, ]+\)) in )' | paste -zsd '|' | tr -d '\0')
unset PROPTEST_RNG_SEED
exec cargo nextest run --workspace --locked --no-tests fail --stress-count "${1:-200}" -E "test(/::($names)\$/)"
