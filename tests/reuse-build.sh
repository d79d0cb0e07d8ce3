#!/usr/bin/env bash
# Dates the files of a fresh checkout, so that Cargo repeats only what changed: `reuse-build.sh RECORD`.
#
# Cargo goes by files' times, and its cache outlives clones. RECORD says since when each file and folder has had its
# content. That time is restored, and all else is touched.
set -euo pipefail
record=$1

mkdir -p "$(dirname "$record")"
touch "$record"
git ls-files -z | xargs -0 touch --no-create --
if [ -n "$(git status --porcelain)" ]; then
    rm "$record"
    exit
fi
# Binaries contain the clone's path, so it counts as content.
git -c core.quotePath=false ls-tree -r -t HEAD |
    awk -F '\t' -v OFS='\t' -v clone="$PWD" -v now="$(date +%s.%N)" '
        FILENAME != "-" { since[$2 FS $3] = $1; next }
        { key = clone " " $0; print (key in since ? since[key] : now), key }' "$record" - >"$record.new"
mv "$record.new" "$record"
cut -f1 "$record" | sort --unique | while read -r since; do
    grep "^$since" "$record" | cut -f3 | xargs -d '\n' touch --no-create --date="@$since" --
done
