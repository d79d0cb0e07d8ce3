#!/usr/bin/env bash
# PID 1 of a host until it becomes systemd: `boot.sh HOST`, started by site.sh in new namespaces.
#
# The root is the host's own disk, with copy-on-write views of BED_ROOT's /usr, /etc and package database. The host sees
# no other file, device or cgroup of the machine, and can change only the kernel settings of its own network.
set -euo pipefail
# shellcheck source=deploy/hosts/bed/common.sh
. "$(dirname "$0")/common.sh"
[ $$ = 1 ] || fail "$0 must be PID 1 of a new host"
name=$1
dir=$state/hosts/$name
base=$(<"$state/base")

mount_files() {
    local path kubectl
    for path in usr etc var/lib/dpkg; do
        mkdir -p ".layers/$path"/{upper,work}
        mount --mkdir -t overlay -o "lowerdir=${base%/}/$path,upperdir=$PWD/.layers/$path/upper,workdir=$PWD/.layers/$path/work" overlay "$path"
    done
    mkdir -p .layers/local/bin home mnt opt root srv tmp var/{cache,log/journal,tmp}
    chmod 1777 tmp var/tmp
    ln -sfn ../run var/run
    for path in bin sbin lib lib64; do ln -sfn "usr/$path" "$path"; done
    mount --bind .layers/local usr/local
    if kubectl=$(command -v kubectl); then
        touch usr/local/bin/kubectl
        mount --bind -o ro "$kubectl" usr/local/bin/kubectl
    fi
    mount --mkdir -t tmpfs -o mode=755 tmpfs run
    mount --mkdir --bind "$state/shared" ".$state/shared"
}

mount_devices() {
    mount --mkdir -t tmpfs -o mode=755 tmpfs dev
    cp --archive /dev/{null,zero,full,random,urandom,tty} dev
    [ ! -c /dev/net/tun ] || cp --archive --parents /dev/net/tun .
    mount --mkdir -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts dev/pts
    ln -s pts/ptmx dev/ptmx
}

mount_kernel() {
    local path type options
    mount --mkdir -t proc proc proc
    mount --bind proc/sys proc/sys
    mount --bind proc/sys/net proc/sys/net
    mount -o remount,bind,ro proc/sys
    [ ! -e proc/sysrq-trigger ] || mount --bind -o ro proc/sysrq-trigger proc/sysrq-trigger
    cat /proc/sys/kernel/random/uuid >run/boot_id
    mount --bind -o ro run/boot_id proc/sys/kernel/random/boot_id
    mount --mkdir -t sysfs sysfs sys
    mount -o remount,bind,ro sys
    if [ ! -e /sys/fs/cgroup/cgroup.procs ]; then
        mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
        find /sys/fs/cgroup -maxdepth 1 -type l -exec cp --archive --target-directory sys/fs/cgroup {} +
    fi
    while read -r path type options; do
        mount --mkdir -t "$type" -o "$options" "$type" ".$path"
    done <<<"$(hierarchies)"
    [ -e /sys/fs/cgroup/cgroup.procs ] || mount -o remount,bind,ro sys/fs/cgroup
}

# The site is the name server. systemd-resolved stays in front of it if BED_ROOT uses its stub.
configure_resolver() {
    if [[ $base != / && $(readlink /etc/resolv.conf) == */stub-resolv.conf ]]; then
        printf '[Resolve]\nDNS=10.0.0.254\n' >/etc/systemd/resolved.conf
        systemctl --quiet --root=/ enable systemd-resolved.service
    else
        rm -f /etc/resolv.conf
        echo 'nameserver 10.0.0.254' >/etc/resolv.conf
    fi
}

# Of all units, only the journal, D-Bus, the resolver and containerd stay enabled.
first_boot() {
    rm -rf /etc/systemd/system/* /usr/lib/systemd/system/*.wants {/etc,/usr/lib}/systemd/system-generators \
        /etc/{trireme,kubernetes,cni,containerd,fstab,hostname,hosts,machine-id}
    tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id
    echo "$name" >/etc/hostname
    printf '127.0.0.1 localhost\n::1 localhost\n127.0.1.1 %s\n' "$name" >/etc/hosts
    configure_resolver
    printf '[Journal]\nReadKMsg=no\nAudit=\n' >/etc/systemd/journald.conf
    systemctl --quiet --root=/ mask systemd-journald-audit.socket systemd-remount-fs.service
    systemctl --quiet --root=/ add-wants sysinit.target systemd-journald.service systemd-journal-flush.service
    systemctl --quiet --root=/ add-wants multi-user.target dbus.service containerd.service
    mkdir /etc/containerd
    cat >/etc/containerd/config.toml <<END
version = 2

[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "$image"
# Without CAP_SYS_RESOURCE, runc cannot lower the score.
restrict_oom_score_adj = $(choom -n -1 true 2>/dev/null && echo false || echo true)

[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"

[plugins."io.containerd.grpc.v1.cri".registry]
config_path = "/etc/containerd/certs.d"
END
    touch /.layers/configured
}

if [ $# = 1 ]; then
    read -r pid _ </proc/self/stat
    echo "$pid" >"$dir/pid"
    join_cgroup "$cgroup/$name"
    exec unshare --cgroup "$0" "$name" in-cgroup
fi
cd "$dir/root"
mount_files
mount_devices
mount_kernel
pivot_root . mnt
cd /
hash -r
umount --lazy /mnt
mount --make-rshared /
[ -e /.layers/configured ] || first_boot
options=(--unit=multi-user.target)
# systemd 256 and 257 boot on cgroup v1 only when forced.
[ -e /sys/fs/cgroup/cgroup.procs ] || options+=(systemd.unified_cgroup_hierarchy=0 SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1)
exec "${confined[@]}" container=trireme-bed /lib/systemd/systemd "${options[@]}"
