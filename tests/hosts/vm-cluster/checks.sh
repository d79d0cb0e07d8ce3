# The checks of ../vm-cluster.sh. The pod web-vm1 runs on vm1; web-vm2 and `volumes` run on vm2.
# shellcheck shell=bash disable=SC2154 # the script that sources this one sets the variables

manifest() { kubectl "$1" --filename "$here/$2.yaml" >/dev/null; }

check_join() {
    local guest join
    join="$(bed run m1 trireme token create) --start --node-set 'eviction-hard=memory.available<750Mi'"
    join+=' --node-set eviction-pressure-transition-period=10s'
    for guest in vm1 vm2; do check "$guest joins without a warning" has_no_warning on "$guest" "$join"; done
}

# Debian's policy knows only /opt/cni, although its package installs the plugins elsewhere.
check_plugin_labels() {
    local guest
    check "a node is not Ready while the policy denies its plugins" eventually prints '.*cannot start pods.*permission denied.*' \
        field node/vm1 '.status.conditions[?(@.type=="Ready")].message'
    for guest in vm1 vm2; do
        on "$guest" 'chcon -R -t container_plugin_t /usr/lib/cni; chcon -R -t container_ro_file_t /srv/host'
    done
}

check_start() {
    eventually serve_on vm1
    eventually serve_on vm2
    [ "$module" != selinux ] || check_plugin_labels
    manifest apply volumes
    require "pods start" are_ready pod/web-vm1 pod/web-vm2 pod/volumes
    # shellcheck disable=SC2016 # the guest expands it
    check "containers are systemd scopes on cgroup v2" prints '0::/kubepods.slice/.*/cri-containerd-[0-9a-f]+\.scope' \
        on vm2 'cat /proc/$(pgrep --oldest --full ^httpd)/cgroup'
    check "a memory limit is set" prints $((128 << 20)) in_pod volumes 'cat /sys/fs/cgroup/memory.max'
}

check_services() {
    check "a ClusterIP leads to the other node" eventually prints web-vm2 fetch_in_pod web-vm1 "$(field service/web-vm2 .spec.clusterIP)"
    check "a NodePort leads to the other node" eventually prints web-vm1 \
        fetch "$(address vm2):$(field service/web-vm1 '.spec.ports[0].nodePort')"
    check "a Service's DNS name leads to the other node" eventually prints web-vm1 fetch_in_pod volumes web-vm1
}

check_policy() {
    local service
    service=$(field service/web-vm1 .spec.clusterIP)
    manifest apply policy
    check "a NetworkPolicy denies one pod" eventually fails_with 'no response' fetch_in_pod volumes "$service"
    check "it allows another" eventually prints web-vm1 fetch_in_pod web-vm2 "$service"
    manifest delete policy
    check "its deletion allows the first again" eventually prints web-vm1 fetch_in_pod volumes "$service"
}

can_write() { prints written in_pod volumes "echo written >$1/file; cat $1/file"; }

check_volumes() {
    check "a pod reads a configMap" prints config in_pod volumes 'cat /config/key'
    check "a pod reads a secret" prints secret in_pod volumes 'cat /secret/key'
    check "a pod reads a projected volume" prints secret in_pod volumes 'cat /projected/key'
    check "a pod reads /etc/hosts" prints '.*volumes.*' in_pod volumes 'cat /etc/hosts'
    check "a pod reads a subPath" prints secret in_pod volumes 'cat /sub-file'
    check "a pod writes a subPath" can_write /sub-dir
    check "a pod writes an emptyDir" can_write /empty
    check "a pod writes an emptyDir in memory" can_write /memory
    check "a pod writes a claim of the default class" can_write /claim
    check "a pod writes its termination log" eventually prints finished \
        field pod/terminates '.status.containerStatuses[0].state.terminated.message'
    check "its output is logged" prints logged kubectl logs terminates
    # These files are written after the runtime has labelled the volume.
    kubectl patch secret/secret --patch '{"stringData": {"key": "updated"}}' >/dev/null
    check "a pod reads an updated secret" eventually prints updated in_pod volumes 'cat /secret/key'
}

process_label() { in_pod "$1" 'cat /proc/1/attr/current' | tr -d '\0'; }

mount_in() { timeout "$timeout_seconds" kubectl exec apparmor --container "$1" -- mount -t tmpfs tmpfs /tmp; }

check_apparmor() {
    check "containers have the default AppArmor profile" prints 'cri-containerd.apparmor.d \(enforce\)' process_label volumes
    manifest apply apparmor
    check "an unconfined container may mount" eventually mount_in unconfined
    check "the default profile denies it" eventually fails_with 'Permission denied' mount_in default
}

check_selinux() {
    local label
    local confined='system_u:system_r:container_t:s0:c[0-9]+,c[0-9]+'
    label=$(process_label volumes) || true
    check "SELinux is enforcing" prints Enforcing on vm2 getenforce
    check "containers are container_t with MCS categories" prints "$confined" process_label volumes
    check "two pods have different categories" test "$label" != "$(process_label web-vm2 || echo "$label")"
    check "volumes have their pod's categories" volumes_have_label "system_u:object_r:container_file_t:s0:${label##*:}"
    # As the kubelet labels them, for unprivileged plugins that create their sockets there.
    check "the plugin directories are labelled for containers" prints '([a-z_]+:object_r:container_file_t:s0,){3}' \
        on vm2 'stat --printf=%C, /var/lib/kubelet/{device-plugins,plugins,plugins_registry}'
    check "a hostPath is not relabelled" prints '[a-z_]+:object_r:container_ro_file_t:s0' on vm2 stat --format=%C /srv/host/key
    check "the policy denies writing to it" fails_with 'Permission denied' in_pod volumes 'echo written >/host/key'
}

# Prints the path on vm2 of the root directory of the pod `volumes`.
container_root() {
    local id
    id=$(field pod/volumes '.status.containerStatuses[0].containerID') &&
        on vm2 "echo /proc/\$(cat /run/containerd/*.task/k8s.io/${id##*/}/init.pid)/root"
}

# Files from an update have the agent's level, without categories; the volume's directory guards them.
volumes_have_label() { # LABEL
    local root paths='config/key secret projected sub-file sub-dir empty memory claim etc/hosts dev/termination-log'
    root=$(container_root) && prints "([a-z/-]+ $1 )+" on vm2 "cd $root; stat --dereference --printf='%n %C ' $paths"
}

check_swap() {
    check "swap is on" prints /dev/vda on vm2 swapon --noheadings --show=NAME
    check "a container with a memory limit cannot swap" prints 0 in_pod volumes 'cat /sys/fs/cgroup/memory.swap.max'
    check "a container without one cannot swap" prints 0 in_pod web-vm2 'cat /sys/fs/cgroup/memory.swap.max'
    check "a secret's tmpfs has noswap" prints '.* tmpfs .*noswap.*' in_pod volumes 'grep " /secret " /proc/mounts'
    check "an emptyDir's tmpfs has noswap" prints '.* tmpfs .*noswap.*' in_pod volumes 'grep " /memory " /proc/mounts'
    check "the agent's cache of Secrets has noswap" prints '.*noswap.*' \
        on vm2 findmnt --noheadings --target /run/trireme-node/secrets
}

check_kernel() {
    check "the kernel has the kubelet's settings" prints $'1\n10\n1' \
        on vm1 cat /proc/sys/{vm/overcommit_memory,kernel/panic,kernel/panic_on_oops}
    on vm1 'echo f >/proc/sysrq-trigger'
    check "the OOM killer causes an event" eventually prints '.*victim process.*' kubectl get events --field-selector reason=SystemOOM
}

agent_property() { on vm1 systemctl show --value --property "$1" trireme-node; }
restart_count() { field "pod/$1" '.status.containerStatuses[0].restartCount'; }

watchdog_restarts_agent() {
    prints '[1-9].*' agent_property WatchdogUSec &&
        on vm1 kill -STOP "$(agent_property MainPID)" &&
        eventually prints 1 agent_property NRestarts &&
        on vm1 journalctl --unit trireme-node --grep "'Watchdog timeout'" &&
        eventually prints active agent_property ActiveState
}

check_watchdog() {
    check "the agent has not been restarted" prints 0 agent_property NRestarts
    check "the watchdog restarts a stopped agent" watchdog_restarts_agent
    # The remaining checks need the agent, also if that one failed.
    on vm1 systemctl kill --signal=CONT trireme-node || true
    check "the agent serves its pods afterwards" eventually prints web-vm1 in_pod web-vm1 hostname
    check "their containers have kept running" prints 0 restart_count web-vm1
}

check_upgrade() {
    local package
    bed run m1 cp /usr/bin/trireme "$shared/trireme"
    package=$("$repository/deploy/hosts/test-package.sh" "$shared/trireme" newer "$shared/newer")
    check "all machines upgrade" bed run m1 trireme upgrade apply "$package"
    check "a guest has the new program" prints '.*newer.*' on vm1 trireme --version
    check "its containers have kept running" prints 0 restart_count web-vm1
}

has_rebooted() { # OLD_BOOT_ID
    local id
    id=$(field node/vm2 .status.nodeInfo.bootID) && [ "$id" != "$1" ]
}

check_reboot() {
    local id
    id=$(field node/vm2 .status.nodeInfo.bootID) || true
    # The connection may end before the command does.
    on vm2 systemctl reboot || true
    require "vm2 returns from a reboot" eventually has_rebooted "$id"
    check "its containers restart" eventually prints 1 restart_count volumes
    check "a secret is mounted again" eventually prints updated in_pod volumes 'cat /secret/key'
    check "an emptyDir keeps its data" prints written in_pod volumes 'cat /empty/file'
    check "a claim keeps its data" prints written in_pod volumes 'cat /claim/file'
}

check_eviction() {
    manifest apply hog
    check "memory pressure evicts the largest pod" eventually prints 'Evicted .*low on resource: memory.*' \
        field pod/hog ".status['reason','message']"
    check "the pressure ends" eventually prints False field node/vm1 '.status.conditions[?(@.type=="MemoryPressure")].status'
    check "the other pod keeps serving" prints web-vm1 fetch_in_pod web-vm2 web-vm1
}
