#!/usr/bin/env bash
# The commands of ../bed.sh that run inside a bed's namespaces: its network, and its hosts' disks and power.
#
#   site 10.0.0.254 ── bridge `site` ─┬─ host 10.0.0.N
#                                     └─ 10.0.0.253 router 192.168.0.254 ── bridge `nat` ── host 192.168.0.N
#
# The site is the default gateway and forwards nothing. The router masquerades, and lets no connection in.
set -euo pipefail
here=$(dirname "$0")
# shellcheck source=deploy/hosts/bed/common.sh
. "$here/common.sh"
shared=$state/shared
hosts=$state/hosts

# PID 1 of the bed. While it waits, it reaps orphans.
init() { # KEEPER
    local pid
    read -r pid _ </proc/self/stat
    mount -t proc proc /proc
    mount -t tmpfs -o mode=755 bed "$state"
    echo "$1 $pid"
    sleep infinity &
    wait
}

prepare() { # PROGRAM
    mkdir "$shared" "$hosts"
    realpath "${BED_ROOT:-/}" >"$state/base"
    create_network
    create_image
    case $1 in
    *.deb) cp "$1" "$shared/trireme_given.deb" ;;
    *) COMPRESSION=0 PACKAGE_DEPENDS=libc6 "$here/../../package.sh" "$1" "$shared" >/dev/null ;;
    esac
}

create_network() {
    # A new namespace inherits forwarding from the machine. With br_netfilter, bridges would pass its IP stack.
    sysctl --quiet --ignore net.ipv4.ip_forward=0 net.bridge.bridge-nf-call-iptables=0
    touch "$state/router"
    unshare --net="$state/router" sysctl --quiet net.ipv4.ip_forward=1
    ip -batch - <<END
link set lo up
link add name site address 02:01:00:00:00:00 up type bridge mcast_snooping 0
link add name nat arp off up type bridge mcast_snooping 0
address add 10.0.0.254/24 dev site
END
    connect "$state/router" eth0 10.0.0.253
    connect "$state/router" eth1 192.168.0.254
    nsenter --net="$state/router" nft -f - <<END
table ip router {
    chain forward { type filter hook forward priority filter; policy drop; ct state established,related accept; ip saddr 192.168.0.0/24 accept; }
    chain postrouting { type nat hook postrouting priority srcnat; oifname eth0 masquerade; }
}
END
}

# The MAC address follows from the IP address, so it survives a power cut.
connect() { # NAMESPACE INTERFACE ADDRESS
    local number=${3##*.} bridge=site
    [[ $3 == 10.* ]] || bridge=nat
    ip link add name "host$number" master "$bridge" up type veth peer name "$2" netns "$1"
    nsenter --net="$1" ip -batch - <<END
link set lo up
link set $2 address 02:00:0a:00:00:$(printf %02x "$number") up
address add $3/24 dev $2
END
}

# The sandbox image. Tests use it too: it has busybox, and runs the host's programs if /usr is mounted into it.
create_image() (
    mkdir -p "$state"/image/root/{bin,tmp}
    cd "$state/image"
    cc -Os -static -o root/pause "$here/../../../lib/hosts/pause.c"
    cp "$(command -v busybox)" root/bin
    root/bin/busybox --install root/bin
    ln -s usr/lib usr/lib64 root
    tar -C root -cf layer.tar .
    cat >config.json <<END
{"os": "linux", "architecture": "$(dpkg --print-architecture)", "config": {"Cmd": ["/pause"], "Env": ["PATH=/bin:/usr/bin"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -c-64)"]}}
END
    echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"$image\"], \"Layers\": [\"layer.tar\"]}]" >manifest.json
    tar -cf ../image.tar manifest.json config.json layer.tar
)

add() { # HOST...
    local host name network job jobs=()
    for host; do
        name=${host%:nat} network=10.0.0
        [ "$name" = "$host" ] || network=192.168.0
        check_name "$name"
        [[ ! $name =~ ^(site|router)$ && ! -e $hosts/$name ]] || fail "the name $name is taken"
        mkdir "$hosts/$name"
        echo "$network.$(find "$hosts" -mindepth 1 -maxdepth 1 | wc -l)" >"$hosts/$name/address"
        echo "$name $(<"$hosts/$name/address")"
        install_host "$name" &
        jobs+=($!)
    done
    for job in "${jobs[@]}"; do wait "$job"; done
}

install_host() { # HOST
    local file disk
    # A sparse file without a name, which ends with its mount.
    file=$(mktemp)
    exec {disk}<>"$file"
    rm "$file"
    truncate --size "${BED_DISK:-20G}" "/proc/self/fd/$disk"
    mkfs.ext4 -q -m 0 -O ^has_journal "/proc/self/fd/$disk"
    mount --mkdir --no-canonicalize -t ext4 -o loop,noinit_itable "/proc/self/fd/$disk" "$hosts/$1/root"
    exec {disk}>&-
    on "$1"
    (run "$1" dpkg --no-triggers --force-unsafe-io --install "$shared"/trireme_*.deb >/dev/null)
    import "$state/image.tar" "$1"
}

check_host() { [ -e "$hosts/$1/address" ] || fail "there is no host $1"; }
is_on() { [ -s "$hosts/$1/pid" ] && [ "/proc/$(<"$hosts/$1/pid")/ns/net" -ef "$hosts/$1/net" ]; }

on() { # HOST
    local dir=$hosts/$1 address boot
    ! is_on "$1" || fail "$1 is on already"
    # It may have shut itself down.
    off "$1"
    address=$(<"$dir/address")
    touch "$dir/net"
    unshare --net="$dir/net" sysctl --quiet net.ipv4.ip_forward=0
    connect "$dir/net" eth0 "$address"
    nsenter --net="$dir/net" ip route add default via "${address%.*}.254"
    setsid nsenter --net="$dir/net" unshare --mount --uts --ipc --pid --fork "$here/boot.sh" "$1" </dev/null &>"$dir/console" &
    boot=$!
    await "$1 has booted" boot_has_ended "$1" "$boot"
    is_on "$1" || fail "$1 did not boot: $(<"$dir/console")"
}

# It does not wait for multi-user.target, which a master without a quorum holds up.
boot_has_ended() { # HOST PID
    ! kill -0 "$2" || run "$1" systemctl is-active containerd
}

off() { # HOST
    local dir=$hosts/$1 address
    check_host "$1"
    [ -e "$dir/net" ] || return 0
    address=$(<"$dir/address")
    # The link goes first, so that peers see no connection close.
    ip link delete "host${address##*.}"
    ! is_on "$1" || kill -KILL "$(<"$dir/pid")"
    remove_cgroup "$cgroup/$1"
    umount --lazy "$dir/net"
    rm -f "$dir/net" "$dir/pid"
}

run() { # HOST COMMAND...
    case $1 in
    site) exec "${@:2}" ;;
    router) exec nsenter --net="$state/router" "${@:2}" ;;
    esac
    check_host "$1"
    is_on "$1" || fail "$1 is off"
    # Until then, it still has the machine's files.
    [ "$(<"/proc/$(<"$hosts/$1/pid")/comm")" = systemd ] || fail "$1 is booting"
    exec nsenter --target "$(<"$hosts/$1/pid")" --all env --chdir=/root "${confined[@]}" HOME=/root TERM="${TERM:-dumb}" "${@:2}"
}

import() { # ARCHIVE HOST...
    local host
    for host in "${@:2}"; do (run "$host" ctr --namespace k8s.io images import - <"$1" >/dev/null); done
}

mirror() { # URL HOST...
    local host
    for host in "${@:2}"; do
        printf '[host."%s"]\ncapabilities = ["pull", "resolve"]\n' "$1" |
            run "$host" install -D -m 644 /dev/stdin /etc/containerd/certs.d/_default/hosts.toml
    done
}

log() { # HOST OPTION...
    check_host "$1"
    journalctl --directory "$hosts/$1/root/var/log/journal" --no-pager "${@:2}"
}

"$@"
