#!/usr/bin/env bash
# Runs a build in a fresh checkout, so that Cargo repeats only what changed: `reuse-build.sh RECORD COMMAND...`.
#
# Cargo goes by files' times, and its cache outlives clones. So a file or folder is dated back if it has the content
# that RECORD lists, and is touched otherwise. RECORD exists only after a build that succeeded on a clean tree.
set -euo pipefail
record=$1
shift

# Each file and folder with its hash. Binaries contain the clone's path, so nothing is listed for another one.
contents() {
    [ -z "$(git status --porcelain)" ] || return 0
    git -c core.quotePath=false ls-tree -r -t HEAD | awk -v clone="$PWD" '{ print clone, $0 }' | LC_ALL=C sort
}

tree=$(contents)
git ls-files -z | xargs -0 touch --no-create --
if [ -f "$record" ]; then
    LC_ALL=C comm -12 "$record" - <<<"$tree" | cut --only-delimited -f2 |
        xargs --no-run-if-empty -d '\n' touch --no-create --date=2000-01-01 --
    rm "$record"
fi
"$@"
if [ "$(contents)" = "$tree" ]; then
    mkdir -p "$(dirname "$record")"
    echo "$tree" >"$record"
fi
