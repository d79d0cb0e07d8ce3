#!/usr/bin/env bash
# Runs the virtual machine in the foreground: `boot.sh DIR`. The guest sees DIR at /mnt and is attached
# to the device tap0. Its console is written to DIR/console.log.
set -euo pipefail

dir=$1
packages=${VM_PACKAGES_DIR:?is where deploy/setup.sh soak unpacks qemu and the kernel; see the Makefile}
PATH="$PATH:/usr/sbin:/sbin"
kernels=("$packages"/boot/vmlinuz-*)
release=${kernels[0]##*/vmlinuz-}

# The initramfs has busybox, the modules that mount the host's directories, and the guest's /etc.
initramfs=$dir/initramfs
mkdir -p "$initramfs"/{bin,etc,modules}
install "$(command -v busybox)" "$initramfs/bin"
install "$(dirname "$0")/init.sh" "$initramfs/init"
cp -a /etc/{alternatives,ld.so.cache,os-release,protocols} "$initramfs/etc"
modprobe --dirname "$packages" --set-version "$release" --show-depends --all \
    virtio_pci virtio_net 9pnet_virtio 9p overlay |
    awk '$1 == "insmod" && !seen[$2]++ { print $2 }' |
    while read -r module; do
        cp "$module" "$initramfs/modules"
        basename "$module"
    done >"$initramfs/modules/order"
(cd "$initramfs" && find . | busybox cpio -o -H newc) >"$initramfs.cpio"

share=security_model=none,readonly=on,multidevs=remap
LD_LIBRARY_PATH=$packages/usr/lib/x86_64-linux-gnu:$packages/lib/x86_64-linux-gnu \
    exec "$packages/usr/bin/qemu-system-x86_64" \
    -L "$packages/usr/share/qemu" -L "$packages/usr/share/seabios" \
    -accel tcg -m 2G -nodefaults -no-reboot -display none -serial "file:$dir/console.log" \
    -kernel "${kernels[0]}" -initrd "$initramfs.cpio" \
    -append "console=ttyS0 quiet panic=-1 mitigations=off nosoftlockup no_timer_check cryptomgr.notests" \
    -virtfs "local,mount_tag=usr,path=/usr,$share" \
    -virtfs "local,mount_tag=modules,path=$packages/lib/modules,$share" \
    -virtfs "local,mount_tag=mnt,path=$dir,$share" \
    -netdev tap,id=net,ifname=tap0,script=no,downscript=no -device virtio-net-pci,netdev=net,romfile= \
    -device virtio-rng-pci
