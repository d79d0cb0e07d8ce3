#!/usr/bin/env bash
# Runs upstream's end-to-end specs against a cluster from `init` and `join` on the test bed.
set -euo pipefail

usage() {
    cat >&2 <<USAGE
usage: E2E_BIN=DIR IMAGES=FILE [REGISTRY=COMMAND] [UPGRADE=DEB] $0 SUITE PROGRAM OUT [GINKGO-FLAG...]
  SUITE      conformance: two nodes behind NAT, and a leader is killed every 30 s
             others: three nodes in three zones, and the specs that need no feature, cloud or outside address
  PROGRAM    a trireme binary or a .deb
  OUT        the directory for report.json and the hosts' logs
  E2E_BIN    has e2e.test, ginkgo and kubectl of Kubernetes 1.36
  IMAGES     an archive with the images of \`e2e.test --list-images\`; the bed reaches no public registry
  REGISTRY   serves them at http://10.0.0.254:5000, for the specs that always pull
  UPGRADE    a package, with SHA256SUMS beside it, to which the cluster is upgraded first; the specs then run
             before \`upgrade finalize\` (report-before.json) and after it
USAGE
    exit 2
}

bed=$(dirname "$(realpath "$0")")/../deploy/hosts/bed.sh
shared=/run/trireme-bed/shared
kill_interval_seconds=30
tagged='\[Conformance\]|\[Feature:|\[Disruptive\]|\[Flaky\]'
needs_cloud='Driver: (pd\.csi|azure|cinder|vsphere|aws)|gce-localssd|Provider:|sig-windows'
needs_outside='external IP is not assigned|DNS configMap nameserver'
needs_nfs='Driver: nfs|PersistentVolumes NFS|DynamicProvisioner External'

# The leaders stay off m1, since the suite does not retry when its server dies.
start_masters() {
    "$bed" add m1 m2 m3
    "$bed" run m1 trireme token generate >"$shared/secret"
    "$bed" run m1 trireme init --secret-file "$shared/secret" --address 10.0.0.1 --region a --set leader-regions=b --start
    join m2 --master --address 10.0.0.2 --region b
    join m3 --master --address 10.0.0.3 --region b
    "$bed" run m1 cat /etc/trireme/admin.kubeconfig >"$KUBECONFIG"
}

join() { # HOST FLAG...
    "$bed" run "$1" trireme join https://10.0.0.1:6443 --secret-file "$shared/secret" --start "${@:2}"
}

start_node() { # HOST FLAG...
    local name=${1%:nat}
    "$bed" add "$1"
    "$bed" import "$IMAGES" "$name"
    "$bed" mirror http://10.0.0.254:5000 "$name"
    join "$name" "${@:2}"
}

# For block volumes. The specs use only free devices, but all hosts share them with this machine.
add_loop_devices() { # HOST
    local minor
    "$bed" run "$1" mknod /dev/loop-control c 10 237
    for minor in {0..255}; do echo "mknod /dev/loop$minor b 7 $minor"; done | "$bed" run "$1" sh -e
}

# A device that a failed spec left attached to a host's file would outlast the bed.
detach_loop_devices() { # HOST
    local disk
    disk=$("$bed" run "$1" mountpoint --fs-devno /) || return
    losetup --noheadings --output NAME,BACK-MAJ:MIN | awk -v disk="$disk" '$2 == disk { print $1 }' |
        xargs --no-run-if-empty losetup --detach
}

upgrade() {
    mkdir "$shared/upgrade"
    cp "$UPGRADE" "$(dirname "$UPGRADE")/SHA256SUMS" "$shared/upgrade"
    kubectl wait nodes --all --for=condition=Ready --timeout=5m
    "$bed" run m1 trireme upgrade apply "$shared/upgrade/${UPGRADE##*/}"
}

# Retries, since the master that was killed last may still be starting.
finalize() {
    for _ in {1..10}; do
        "$bed" run m1 trireme upgrade finalize && return
        sleep 5
    done
    return 1
}

store_leader() { "$bed" run m1 trireme member list | awk '$3 == "leader" { print $2 }'; }
controller_leader() { kubectl get lease --namespace kube-system kube-controller-manager -o 'jsonpath={.spec.holderIdentity}'; }

kill_leaders() {
    local role leader
    while true; do
        for role in store controller; do
            sleep "$kill_interval_seconds"
            leader=$("${role}_leader" | grep -o '^m[23]') || continue
            "$bed" run "$leader" systemctl kill --signal=KILL --kill-whom=main trireme-server || continue
            echo "$(date +%T) killed $leader, the $role leader"
        done
    done
}

run_specs() { # REPORT
    local killer=
    if [ "$suite" = conformance ]; then
        kill_leaders >>"$out/kills.log" &
        killer=$!
    fi
    kubectl get --raw /version
    ginkgo --procs=10 --timeout=6h --no-color --silence-skips --output-dir="$out" --json-report="$1" "${flags[@]}" \
        "$E2E_BIN/e2e.test" -- --provider=skeleton --num-nodes="${#nodes[@]}" --disable-log-dump || status=1
    [ -z "$killer" ] || kill "$killer"
}

finish() {
    local host
    for host in /run/trireme-bed/hosts/*; do
        host=${host##*/}
        "$bed" log "$host" --unit 'trireme-*' >"$out/$host.log"
        detach_loop_devices "$host" || true
    done
}

[[ $# -ge 3 && $1 =~ ^(conformance|others)$ && -x ${E2E_BIN:-}/e2e.test && -f ${IMAGES:-} ]] || usage
export BED=${BED:-$1}
# The bed ends the background jobs below.
[ -d "$shared" ] || exec "$bed" with "$2" "$0" "$@"

suite=$1
status=0
mkdir -p "$3"
out=$(realpath "$3")
PATH=$(realpath "$E2E_BIN"):$PATH
export KUBECONFIG=$shared/kubeconfig KUBECACHEDIR=$shared/cache
[ -z "${REGISTRY:-}" ] || sh -c "$REGISTRY" &>"$out/registry.log" &
trap finish EXIT
start_masters
if [ "$suite" = conformance ]; then
    nodes=(n1 n2)
    for node in "${nodes[@]}"; do start_node "$node:nat"; done
    selection=(--label-filter=Conformance)
else
    nodes=(n1 n2 n3)
    for node in "${nodes[@]}"; do
        start_node "$node" --region b --zone "zone-$node"
        add_loop_devices "$node"
    done
    selection=("--skip=$tagged|$needs_cloud|$needs_outside")
    grep -qw nfsd /proc/filesystems || selection+=("--skip=$needs_nfs")
fi
flags=("${selection[@]}" "${@:4}")
if [ -n "${UPGRADE:-}" ]; then
    upgrade
    run_specs report-before.json
    finalize
fi
run_specs report.json
[ "$status" = 0 ]
