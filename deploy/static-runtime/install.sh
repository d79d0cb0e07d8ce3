#!/usr/bin/env bash
# Makes programs that link RocksDB from ROCKSDB_LIB_DIR contain libstdc++ and libgcc, so that they need only glibc.
# rustc asks for both as shared libraries. It searches that directory first, and finds linker scripts of those names.
set -euo pipefail

target=${ROCKSDB_LIB_DIR:?says where RocksDB is; see the Makefile}
source=$(dirname "$0")/glibc-2.34.c
# Some distributions package the static library separately. Programs then use the shared one, and check.sh says so.
[ -f "$(c++ -print-file-name=libstdc++.a)" ] || exit 0
[[ $source -nt $target/libgcc_s.so || $0 -nt $target/libgcc_s.so ]] || exit 0

work=$(mktemp -d "$target/work-XXXX")
trap 'rm -rf "$work"' EXIT
cc -O2 -Wall -Wextra -fPIC -fvisibility=hidden -c "$source" -o "$work/glibc-2.34.o"
echo "INPUT(-l:libstdc++.a)" >"$work/libstdc++.so"
echo "INPUT(\"$target/glibc-2.34.o\" -lgcc_eh -lgcc)" >"$work/libgcc_s.so"
mv "$work"/{glibc-2.34.o,libstdc++.so,libgcc_s.so} "$target"
