#!/bin/busybox sh
# shellcheck shell=dash
# The guest's first process. It assembles a root file system in memory around the host's /usr and
# hands over to systemd, which serves the test a shell on port 2222.
set -eu

/bin/busybox --install -s /bin
while read -r module; do insmod "/modules/$module"; done </modules/order

ip address add 192.0.2.2/24 dev eth0
ip link set eth0 up
ip route add default via 192.0.2.1

share() { # TAG DIR
    mkdir -p "$2"
    mount -t 9p -o ro,trans=virtio,cache=loose,msize=512000 "$1" "$2"
}

# runc cannot pivot away from an initramfs, hence the second tmpfs.
mkdir -p /root
mount -t tmpfs -o mode=755 root /root
cd /root
mkdir -p dev proc root run sys tmp usr var/lib var/log .usr/upper .usr/work
for name in bin lib lib64 sbin; do ln -s "usr/$name" "$name"; done
share mnt mnt
# An overlay, since the host may have no mount point for the modules.
share usr .usr/lower
mount -t overlay -o lowerdir=.usr/lower,upperdir=.usr/upper,workdir=.usr/work usr usr
share modules usr/lib/modules

cp -a /etc etc
echo vm >etc/hostname
echo 0123456789abcdef0123456789abcdef >etc/machine-id
echo 'nameserver 192.0.2.1' >etc/resolv.conf
echo '127.0.0.1 localhost vm' >etc/hosts
mkdir -p etc/systemd/system
cat >etc/systemd/system/shell.service <<'UNIT'
[Unit]
Wants=dbus.service
After=dbus.service

[Service]
ExecStart=/usr/bin/busybox nc -ll -p 2222 -e /bin/sh
UNIT

exec switch_root /root /lib/systemd/systemd --unit=shell.service
