#!/usr/bin/env bash
# Runs the browser tests against `trireme dev` clusters. Arguments go to `playwright test`.
# TRIREME names the binary. CONSOLE_ASSETS, if set, names a build to serve instead of the embedded one.
set -euo pipefail
cd "$(dirname "$0")/.."
: "${TRIREME:?must name the trireme binary}"
PATH="$PWD/node_modules/.bin:$PATH:/usr/sbin:/sbin"

isolate=(unshare --net --pid --mount --fork --kill-child --mount-proc)
can_run_pods() {
    local program
    for program in containerd runc ip nft iptables busybox; do command -v "$program" || return; done
    [ -x /usr/lib/cni/ptp ] || [ -x /opt/cni/bin/ptp ] || [ -x /usr/libexec/cni/ptp ] || return
    [ "$(id -u)" = 0 ] && "${isolate[@]}" true
}

if can_run_pods >/dev/null 2>&1; then
    # Real nodes change the network, so they get their own. The shell stays as PID 1 and reaps orphans.
    CONSOLE_REAL_NODE=1 exec "${isolate[@]}" bash -c 'ip link set lo up && playwright test "$@"; exit' - "$@"
fi
echo "skipping the tests of logs, terminal and metrics: they need root, namespaces and deploy/setup.sh nodes" >&2
exec playwright test "$@"
