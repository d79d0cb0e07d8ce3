#!/usr/bin/env bash
# Fails unless programs run with glibc alone, from version GLIBC on: `check.sh PROGRAM...`.
set -euo pipefail
export LC_ALL=C
oldest=${GLIBC:-2.34}

status=0
for program; do
    headers=$(objdump --private-headers "$program")
    libraries=$(awk '$1 == "NEEDED" && $2 !~ /^(lib[cm]\.so|ld-linux)/ { print $2 }' <<<"$headers" | xargs)
    newest=$(sed -n 's/.* GLIBC_\([0-9.]*\)$/\1/p' <<<"$headers"$'\n'" GLIBC_$oldest" | sort --version-sort | tail -n 1)
    if [ -n "$libraries" ]; then
        echo "$program needs $libraries: build it with make, on a machine that has libstdc++.a" >&2
        status=1
    fi
    if [ "$newest" != "$oldest" ]; then
        echo "$program needs glibc $newest, not $oldest: build it on Debian 12, or accept that with GLIBC=$newest" >&2
        objdump --dynamic-syms "$program" | awk -v version="GLIBC_$newest" 'index($0, version) { print "  " $NF }' >&2
        status=1
    fi
done
exit "$status"
