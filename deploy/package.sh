#!/usr/bin/env bash
# Packages a program and the trireme-chaos beside it as a .deb and an rpm (for /usr) and a tarball (for /usr/local), with
# their checksums in SHA256SUMS: `package.sh PROGRAM DIR`. COMPRESSION is a level from 1 to 9, or 0 for only an
# uncompressed .deb, which is quick. FORMATS selects among `deb rpm tar`.
# The programs must need nothing but glibc 2.34, or the version in GLIBC. PACKAGE_DEPENDS replaces that check.
# SIGNING_KEY names a minisign secret key, with which it signs SHA256SUMS.
# The same programs give the same bytes.
set -euo pipefail

if [ $# != 2 ]; then
    echo "usage: $0 PROGRAM DIR" >&2
    exit 2
fi
program=$(realpath --canonicalize-existing "$1")
mkdir -p "$2"
out=$(realpath "$2")
here=$(realpath "$(dirname "$0")")
level=${COMPRESSION:-6}
formats=${FORMATS:-$([ "$level" = 0 ] && echo deb || echo deb rpm tar)}
export GLIBC=${GLIBC:-2.34}
key=${SIGNING_KEY:+$(realpath --canonicalize-existing "$SIGNING_KEY")}
umask 022

# `trireme 0.2.0 (0a1b2c3d4e 2026-11-21 09:05:30)` becomes 0.2.0+20261121.090530+0a1b2c3d4e, which sorts by time.
# Builds of 0.1.0 print no time.
read -r name version commit day time < <("$program" --version | tr -d '()')
if [ "$name" != trireme ]; then
    echo "$program is not trireme" >&2
    exit 1
fi
if [[ $day =~ ^[0-9]{4}-[0-9]{2}-[0-9]{2}$ ]]; then
    version+="+${day//-/}.${time:+${time//:/}+}$commit"
    : "${SOURCE_DATE_EPOCH:=$(date --utc --date="$day" +%s)}"
fi
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(date +%s)}
architecture=$(dpkg --print-architecture)
deb=trireme_${version}_$architecture.deb
folder=trireme-$version-linux-$architecture

work=$(mktemp -d "$out/work-XXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"

DESTDIR=$work/tree "$here/install.sh" "$program" /usr
[ -n "${PACKAGE_DEPENDS:-}" ] || (cd tree/usr/bin && "$here/static-runtime/check.sh" trireme*)
packages=()

build_tar() {
    DESTDIR=$work/tar "$here/install.sh" "$program" /usr/local
    mv tar/usr/local "$folder"
    tar --create --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" "$folder" |
        gzip "-$level" --no-name >"$folder.tar.gz"
    rm -r "$folder"
    packages+=("$folder.tar.gz")
}

build_rpm() {
    rpmbuild -bb --quiet --define "_topdir $work/rpm" --define "tree $work/tree" --define "glibc $GLIBC" \
        --define "release_version ${version//-/\~}" --define "_binary_payload w$level.gzdio" "$here/trireme.spec" >&2
    mv rpm/RPMS/*/*.rpm .
    packages+=(*.rpm)
}

build_deb() {
    cp --archive --link tree deb
    # Debian's zsh does not look in site-functions below /usr.
    mv deb/usr/share/zsh/{site-functions,vendor-completions}
    mkdir deb/DEBIAN
    cat >deb/DEBIAN/control <<CONTROL
Package: trireme
Version: $version
Architecture: $architecture
Maintainer: The Trireme project
Section: admin
Priority: optional
Installed-Size: $(du --summarize --apparent-size --block-size=1K deb/usr | cut -f1)
Depends: ${PACKAGE_DEPENDS:-libc6 (>= $GLIBC)}
Suggests: containerd, containernetworking-plugins, nftables, iptables, iproute2, wireguard-tools, e2fsprogs, nfs-common, gcc
Description: Kubernetes and etcd in one binary
 A highly available Kubernetes cluster: the store, API server, controllers,
 scheduler and node agent. Installing or upgrading it starts and restarts nothing.
 .
 trireme-chaos injects faults into a cluster and checks its history.
CONTROL
    # Services are left alone: the operator restarts masters one at a time.
    for script in postinst postrm; do
        printf '#!/bin/sh\nset -e\n[ ! -d /run/systemd/system ] || systemctl daemon-reload\n' >"deb/DEBIAN/$script"
        chmod 755 "deb/DEBIAN/$script"
    done
    (cd deb && find usr -type f -print0 | sort -z | xargs -0 md5sum >DEBIAN/md5sums)
    dpkg-deb --build --root-owner-group -Zgzip "-z$level" deb "$deb" >/dev/null
    packages+=("$deb")
}

for format in $formats; do "build_$format"; done
sha256sum "${packages[@]}" >SHA256SUMS
files=("${packages[@]}" SHA256SUMS)
if [ -n "$key" ]; then
    minisign -S -s "$key" -m SHA256SUMS -t "trireme $version" >&2
    files+=(SHA256SUMS.minisig)
fi
# That of an earlier build would not match.
rm -f "$out/SHA256SUMS.minisig"
mv "${files[@]}" "$out/"
printf '%s\n' "${files[@]/#/"$out/"}"
