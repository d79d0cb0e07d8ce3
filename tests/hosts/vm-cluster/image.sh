#!/usr/bin/env bash
# Prints the path of a directory with the guests' disk, kernel and SSH key, and creates it first if it is not
# cached. The disk is Debian 13 with both AppArmor and SELinux: the kernel's command line chooses.
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin
umask 022
here=$(realpath "$(dirname "$0")")

inside() { unshare --pid --kill-child --root=root --mount-proc env -i PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive "$@"; }

install_packages() {
    cp --archive "$base" root
    # apt finds its mirror as this machine does.
    rm root/etc/resolv.conf
    cp /etc/{resolv.conf,hosts} root/etc
    inside apt-get update
    inside INITRD=No apt-get install --yes --no-install-recommends --option DPkg::Options::=--force-unsafe-io \
        linux-image-cloud-amd64 linux-sysctl-defaults openssh-server apparmor auditd selinux-policy-default
    inside apt-get clean
    cp --archive --remove-destination "$base/etc/resolv.conf" root/etc
}

configure() {
    local number
    rm -f root/etc/hostname
    : >root/etc/machine-id
    echo '127.0.0.1 localhost' >root/etc/hosts
    for number in 1 2; do
        cat >"root/etc/systemd/network/vm$number.network" <<END
[Match]
MACAddress=02:00:0a:00:01:0$number

[Network]
Address=10.0.0.1$number/24
Gateway=10.0.0.254
DNS=10.0.0.254
END
    done
    inside systemctl enable systemd-networkd
    # Each unit and generator costs seconds of emulation.
    inside systemctl mask getty.target timers.target modprobe@.service e2scrub_reap.service ldconfig.service \
        systemd-{network-generator,journal-catalog-update,hwdb-update,sysusers,pstore,binfmt}.service
    find root/usr/lib/systemd/system-generators -type f ! -name systemd-fstab-generator -delete
    printf '[Manager]\nDefaultDeviceTimeoutSec=300\n' >root/etc/systemd/system.conf
    ssh-keygen -q -t ed25519 -N '' -f key
    install -D -m 600 key.pub root/root/.ssh/authorized_keys
    sed -i 's/^SELINUX=.*/SELINUX=enforcing/' root/etc/selinux/config
}

pack() {
    inside setfiles -m -F -e /proc /etc/selinux/default/contexts/files/file_contexts /
    cp root/boot/vmlinuz-* kernel
    mkfs.ext4 -q -d root disk 8G
    rm -rf --one-file-system root
}

base=$("$here/../../../deploy/hosts/debian-root.sh")
dir=$base-vm
exec 9>"$dir.lock"
flock 9
if [ ! -d "$dir" ]; then
    rm -rf --one-file-system "$dir.new"
    mkdir "$dir.new"
    cd "$dir.new"
    install_packages
    configure
    pack
    mv "$dir.new" "$dir"
fi >&2
echo "$dir"
