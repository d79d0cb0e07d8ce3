#!/usr/bin/env bash
# Prints the path of a Debian 13 root file system for BED_ROOT, and creates it first if it is not cached.
# It has systemd-resolved, as Ubuntu does, and containerd 2 from Debian 14, since Debian 13 has only 1.7.
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin
umask 022

fail() {
    echo "debian-root: error: $*" >&2
    exit 1
}

create() { # DIR
    local mirror
    # shellcheck disable=SC2016 # apt expands it
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
    [ -n "$mirror" ] || fail "apt knows no Debian mirror: run \`apt-get update\`"
    # The namespaces take debootstrap's mounts with them, however it ends.
    unshare --mount --pid --kill-child debootstrap --variant=minbase trixie "$1" "$mirror"
    # The settings that go with the mirror, such as a proxy.
    apt-config dump Acquire | grep -v IndexTargets >"$1/etc/apt/apt.conf.d/50mirror"
    echo "deb $mirror forky main" >"$1/etc/apt/sources.list.d/forky.list"
    printf 'Package: *\nPin: release n=forky\nPin-Priority: 100\n' >"$1/etc/apt/preferences.d/forky"
    unshare --pid --kill-child --root="$1" --mount-proc env -i PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive sh -ec '
        apt-get update
        apt-get install --yes --no-install-recommends --option DPkg::Options::=--force-unsafe-io \
            systemd-sysv systemd-resolved dbus containerd/forky containernetworking-plugins iptables \
            curl e2fsprogs iproute2 kmod netbase nftables procps
        apt-get clean'
    ln -sf ../run/systemd/resolve/stub-resolv.conf "$1/etc/resolv.conf"
}

[ $# = 0 ] || fail "it takes no arguments"
[ "$EUID" = 0 ] || fail "it needs root"
root=${XDG_CACHE_HOME:-$HOME/.cache}/trireme/debian-13
mkdir -p "${root%/*}"
exec 9>"$root.lock"
flock 9
if [ ! -d "$root" ]; then
    rm -rf --one-file-system "$root.new"
    create "$root.new" >&2
    mv "$root.new" "$root"
fi
echo "$root"
