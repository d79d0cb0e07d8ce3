#!/usr/bin/env bash
# Prints the nextest filter that leaves out the tests this machine cannot run, and says on stderr
# what it leaves out and why; nextest counts them as skipped.
#
# A test (or its module) that needs more than every build machine has carries it in its name:
# `needs_root`, `needs_netns`, `needs_loops`, `needs_etcdctl`, `needs_etcd_server`,
# `needs_kubectl`, `needs_containerd`, `needs_qemu`, `needs_kube_apiserver`, `needs_kube_scheduler`,
# `needs_kubeadm`, `needs_promtool`, `needs_shared`, `needs_upstream_api`, `needs_api_fixtures`, `needs_rbac_fixtures`,
# `needs_history`, `needs_previous_release`, `needs_seaweedfs`, `needs_traefik`, `needs_systemd`,
# `needs_postgres`, `needs_wireguard`, `needs_go`, `needs_bird`. The module `drills` is such a name too.
set -euo pipefail

filter="all()"
skip() { # NAME REASON PROBE...
    local name=$1 reason=$2
    shift 2
    if ! "$@" >/dev/null 2>&1; then
        echo "skipping tests named $name: $reason" >&2
        filter="$filter - test(/(^|::|_)$name/)"
    fi
}

new_kubectl() { kubectl version --client -o json | grep -Eq '"minor": *"(3[0-9]|[4-9][0-9])'; }
loops() { unshare --mount true && losetup --find && command -v mkfs.ext4; }
new_go() { go version | grep -Eq ' go1\.(2[6-9]|[3-9][0-9])'; }
hosts() { new_kubectl && unshare --net --pid --mount --uts --fork --mount-proc true; }
real_nodes() {
    local PATH="$PATH:/usr/sbin:/sbin" program
    for program in containerd ctr runc ip nft iptables busybox curl; do command -v "$program" || return; done
    [ -x /usr/lib/cni/ptp ] || [ -x /opt/cni/bin/ptp ] || [ -x /usr/libexec/cni/ptp ] || return
    [ "$(id -u)" = 0 ] && new_kubectl && unshare --net --pid --mount --fork --mount-proc true
}
bed() { real_nodes && loops && unshare --cgroup true && [ -x /lib/systemd/systemd ] && command -v rpmbuild && command -v minisign; }

skip needs_root "they must run as root" test "$(id -u)" = 0
skip needs_netns "this machine lets them create no network, process and mount namespaces" \
    unshare --net --pid --mount --fork --mount-proc true
skip needs_loops "this machine has no loop devices to mount file systems with" loops
skip needs_etcdctl "etcdctl is missing (apt-get install etcd-client)" command -v etcdctl
skip needs_etcd_server "etcd is missing (apt-get install etcd-server)" command -v etcd
skip needs_kubectl "kubectl 1.30 or newer is missing (Debian's is older; make test installs one where micromamba exists)" new_kubectl
skip drills "they need root, namespaces and kubectl 1.30" hosts
skip needs_go "Go 1.26 or newer is missing (Debian's golang is older)" new_go
skip needs_bird "BIRD is missing (apt-get install bird2)" test -x /usr/sbin/bird
skip needs_promtool "promtool is missing (apt-get install prometheus)" command -v promtool
skip needs_containerd "they need root, namespaces, kubectl 1.30 and the packages of deploy/setup.sh test" real_nodes
skip needs_systemd "they need what needs_containerd does, loop devices, systemd, rpm and minisign" bed
skip needs_postgres "PostgreSQL is missing (deploy/setup.sh soak installs it)" compgen -G '/usr/lib/postgresql/*/bin/postgres'
skip needs_wireguard "they need root, /dev/net/tun, wireguard-go and wireguard-tools" \
    test "$(id -u)" = 0 -a -c /dev/net/tun -a -x "$(command -v wireguard-go)" -a -x "$(command -v wg)"
skip needs_qemu "they need /dev/net/tun and the virtual machine of deploy/setup.sh soak" \
    test -c /dev/net/tun -a -d "${VM_PACKAGES_DIR:-}"
skip needs_seaweedfs "SEAWEEDFS names no weed program (make soak installs it where micromamba exists)" \
    test -x "${SEAWEEDFS:-}"
skip needs_traefik "TRAEFIK names no traefik program (make soak installs it where micromamba exists)" test -x "${TRAEFIK:-}"
skip needs_kube_apiserver "KUBE_APISERVER names no kube-apiserver of upstream" test -x "${KUBE_APISERVER:-}"
skip needs_kubeadm "they need etcd, etcdctl and the programs that KUBEADM and KUBE_APISERVER name" \
    test -x "${KUBEADM:-}" -a -x "${KUBE_APISERVER:-}" -a -x "$(command -v etcd)" -a -x "$(command -v etcdctl)"
skip needs_kube_scheduler "KUBE_SCHEDULER names no kube-scheduler of upstream" test -x "${KUBE_SCHEDULER:-}"
skip needs_history "they build old releases, whose commits this clone lacks (git fetch --unshallow)" \
    git -C "$(dirname "$0")" cat-file -e '56325f7^{commit}'
skip needs_previous_release "PREVIOUS_TRIREME names no binary of the previous release (make soak builds it)" test -x "${PREVIOUS_TRIREME:-}"
skip needs_shared "TEST_DATA (default: ../shared) names no folder with the public test data; see CONTRIBUTING.md" \
    test -d "${TEST_DATA:-$(dirname "$0")/../../shared}/golden"
skip needs_upstream_api "UPSTREAM_API names no copy of upstream's api folder" test -d "${UPSTREAM_API:-}"
skip needs_api_fixtures "API_FIXTURES names no copy of testdata/HEAD of kubernetes/api 1.37" test -d "${API_FIXTURES:-}"
skip needs_rbac_fixtures "RBAC_FIXTURES names no copy of upstream's RBAC test data" test -d "${RBAC_FIXTURES:-}"

echo "$filter"
