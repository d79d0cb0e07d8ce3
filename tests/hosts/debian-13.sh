#!/usr/bin/env bash
# Runs the README's `init` and `join` on three Debian 13 hosts with containerd 2 and systemd-resolved.
set -euo pipefail
# shellcheck source=tests/hosts/common.sh
. "$(dirname "$0")/common.sh"

if [ $# != 1 ]; then
    echo "usage: $0 PROGRAM" >&2
    exit 2
fi
BED_ROOT=$("$repository/deploy/hosts/debian-root.sh")
export BED_ROOT
enter_bed "$@"

bed add m1 m2 m3 >/dev/null
check "the hosts run Debian 13" prints '13\..*' bed run m1 cat /etc/debian_version
check "containerd has version 2" prints '.* v?2\..*' bed run m1 containerd --version
check "systemd-resolved is the resolver" prints '.*resolv.conf mode: stub.*' bed run m1 resolvectl
bed run m1 trireme token generate >"$shared/join.secret"
for number in 1 2 3; do
    bed run "m$number" install -m 600 "$shared/join.secret" .
    bed run "m$number" sh -ec "$(systemd_driver_commands)"
    command=$(grep -E "^trireme (init|join) .*--address 10.0.0.$number " "$repository/README.md")
    check "m$number is set up without a warning" has_no_warning bed run "m$number" sh -c "$command"
done
bed run m1 cat /etc/trireme/admin.kubeconfig >"$KUBECONFIG"
eventually serve_on m1
eventually serve_on m2
require "pods start" are_ready pod/web-m1 pod/web-m2
check "containers are systemd scopes" prints '.*cri-containerd-.*' bed run m2 systemctl list-units --type=scope
check "a pod reaches another node's Service by name" eventually prints web-m2 fetch_in_pod web-m1 web-m2
check "a NodePort leads to another node" eventually prints web-m2 fetch "10.0.0.3:$(field service/web-m2 '.spec.ports[0].nodePort')"
summarize
