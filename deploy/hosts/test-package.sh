#!/usr/bin/env bash
# Builds a .deb for tests of `trireme upgrade apply` from an existing binary, with its SHA256SUMS, and prints its path:
# `test-package.sh PROGRAM KIND DIR`. The commit in its version is replaced by KIND, padded with zeros.
#   newer                    the same program; as an rpm with FORMATS=rpm
#   exits, crashes, hangs    a script that passes the verification, and then exits with code 2, aborts or sleeps
set -euo pipefail

case $#:${2:-} in
3:newer) ;;
3:exits) fault='exit 2' ;;
3:crashes) fault='kill -ABRT $$' ;;
3:hangs) fault='exec sleep infinity' ;;
*)
    echo "usage: $0 PROGRAM newer|exits|crashes|hangs DIR" >&2
    exit 2
    ;;
esac
umask 022
mkdir -p "$3"
out=$(realpath "$3")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

read -r _ version commit _ < <("$1" --version | tr -d '()')
padded=${2}0000000000
# Of equal length, so that no offset in the binary moves.
rename="s/$version ($commit/$version (${padded:0:${#commit}}/g"

if [ "$2" = newer ]; then
    LC_ALL=C sed "$rename" "$1" >"$work/trireme"
    chmod 755 "$work/trireme"
    COMPRESSION=${COMPRESSION:-0} PACKAGE_DEPENDS=libc6 "$(dirname "$0")/../package.sh" "$work/trireme" "$out" | grep -E '\.(deb|rpm)$'
    exit
fi

install -D -m 755 /dev/stdin "$work/deb/usr/bin/trireme" <<SCRIPT
#!/bin/sh
[ "\$*" = "upgrade describe" ] || $fault
echo '$("$1" upgrade describe | sed "$rename")'
SCRIPT
install -D -m 644 /dev/stdin "$work/deb/DEBIAN/control" <<CONTROL
Package: trireme
Version: $version+$2
Architecture: $(dpkg --print-architecture)
Maintainer: The Trireme project
Description: A release that does not become ready
CONTROL
cd "$out"
dpkg-deb --build --root-owner-group "$work/deb" "trireme_$2.deb" >/dev/null
sha256sum "trireme_$2.deb" >SHA256SUMS
echo "$out/trireme_$2.deb"
