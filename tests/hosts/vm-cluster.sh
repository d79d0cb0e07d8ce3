#!/usr/bin/env bash
# Tests two nodes in virtual machines: Debian 13 with cgroup v2, the systemd driver, swap, and AppArmor or SELinux.
# The master is a host of the test bed, whose network the guests share.
set -euo pipefail
here=$(dirname "$0")/vm-cluster
# shellcheck source=tests/hosts/common.sh
. "$here/../common.sh"
# shellcheck source=tests/hosts/vm-cluster/guests.sh
. "$here/guests.sh"
# shellcheck source=tests/hosts/vm-cluster/checks.sh
. "$here/checks.sh"

if ! [[ $# = 2 && $2 =~ ^(apparmor|selinux)$ && -d ${VM_PACKAGES_DIR:-} ]]; then
    cat >&2 <<USAGE
usage: VM_PACKAGES_DIR=DIR $0 PROGRAM apparmor|selinux
  PROGRAM           a trireme binary or a .deb
  VM_PACKAGES_DIR   where \`deploy/setup.sh soak\` has unpacked qemu
USAGE
    exit 2
fi
module=$2
# The bed reaches no mirror, so this comes first.
image=$("$here/image.sh")
enter_bed "$@"

save_logs() {
    local guest logs
    logs=$(mktemp --directory --tmpdir vm-cluster-XXXX)
    set +e
    cp "$shared"/*.console "$logs"
    bed log m1 &>"$logs/m1.journal"
    kubectl describe nodes,pods &>"$logs/objects"
    for guest in vm1 vm2; do
        on "$guest" journalctl &>"$logs/$guest.journal"
        on "$guest" grep AVC /var/log/audit/audit.log &>"$logs/$guest.denials"
    done
    echo "the logs are in $logs" >&2
}

trap save_logs EXIT
jobs=()
for guest in vm1 vm2; do
    boot "$guest" "$image" "$module"
    install_node "$guest" "$module" >/dev/null &
    jobs+=($!)
done
bed add m1 >/dev/null
bed run m1 trireme init --address 10.0.0.1 --start >/dev/null
bed run m1 cat /etc/trireme/admin.kubeconfig >"$KUBECONFIG"
kubectl label namespace default pod-security.kubernetes.io/enforce=privileged >/dev/null
for job in "${jobs[@]}"; do wait "$job"; done

check_join
check_start
check_services
check_policy
check_volumes
"check_$module"
check_swap
check_watchdog
check_upgrade
check_reboot
check_services
"check_$module"
check_eviction
# Last, since it kills a container.
check_kernel

trap - EXIT
[ "$failed" = 0 ] || save_logs
summarize
