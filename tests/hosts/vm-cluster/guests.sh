# Boots and installs the guests vm1 (10.0.0.11) and vm2 (10.0.0.12).
# shellcheck shell=bash disable=SC2154 # ../common.sh sets the variables

address() { echo "10.0.0.1${1#vm}"; }

# Writes to the disk go to a temporary file, which survives a reboot of the guest. The kernel has NVMe built in, so it
# needs no initrd. qemu emulates, since nested KVM may start a guest and then fail to run it.
boot() { # GUEST IMAGE MODULE
    local packages=$VM_PACKAGES_DIR
    # These make emulation faster. With fixed addresses, qemu translates a program once, not for each process.
    local emulation='norandmaps mitigations=off init_on_alloc=0 tsc=reliable nosoftlockup no_timer_check cryptomgr.notests'
    ln -s "$2/key" "$shared/$1.key"
    (umask 077 && truncate --size 256M "$shared/$1.swap")
    mkswap --quiet "$shared/$1.swap"
    ip tuntap add "$1" mode tap
    ip link set "$1" master site up
    LD_LIBRARY_PATH=$packages/usr/lib/x86_64-linux-gnu:$packages/lib/x86_64-linux-gnu \
        setsid "$packages/usr/bin/qemu-system-x86_64" -L "$packages/usr/share/qemu" -L "$packages/usr/share/seabios" \
        -accel tcg -m 2G -nodefaults -display none -serial "file:$shared/$1.console" \
        -kernel "$2/kernel" \
        -append "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet security=$3 systemd.hostname=$1 systemd.swap-extra=/dev/vda $emulation" \
        -drive "file=$2/disk,format=raw,if=none,id=root,snapshot=on" -device nvme,drive=root,serial=root \
        -drive "file=$shared/$1.swap,format=raw,if=virtio" \
        -netdev "tap,id=net,ifname=$1,script=no,downscript=no" \
        -device "virtio-net-pci,netdev=net,mac=02:00:0a:00:01:0${1#vm},romfile=" -device virtio-rng-pci &
}

# Through SSH, so that commands have the SELinux domain of an administrator's login.
on() { # GUEST SCRIPT...
    timeout --foreground $((2 * timeout_seconds)) ssh -F none -i "$shared/$1.key" -o BatchMode=yes -o LogLevel=error \
        -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile="$shared/known-hosts" \
        -o ConnectTimeout=30 -o ServerAliveInterval=20 \
        -o ControlMaster=auto -o ControlPersist=yes -o ControlPath="$shared/$1.ssh" \
        "root@$(address "$1")" "set -e; ${*:2}"
}

install_node() { # GUEST MODULE
    local config=/etc/containerd/config.toml
    eventually on "$1" systemctl is-active containerd
    cat "$shared"/trireme_*.deb | on "$1" 'cat >trireme.deb; dpkg --install trireme.deb; rm trireme.deb'
    on "$1" "sed -i '/v1.cri\"]/a sandbox_image = \"trireme.local/bed:1\"' $config"
    [ "$2" != selinux ] || on "$1" "sed -i '/v1.cri\"]/a enable_selinux = true' $config"
    on "$1" "$(systemd_driver_commands)"
    on "$1" ctr --namespace k8s.io images import - <"$shared/../image.tar"
    on "$1" 'mkdir /srv/host; echo host >/srv/host/key'
}
