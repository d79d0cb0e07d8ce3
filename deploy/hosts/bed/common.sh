# What the scripts of the test bed share: names, waiting and cgroups.
# shellcheck shell=bash disable=SC2034 # the variables are for the scripts that source this one

export BED=${BED:-default}
PATH=$PATH:/usr/sbin:/sbin
umask 022
# Outside, it has a file for each bed. Inside a bed, it is a tmpfs with `shared` and `hosts`.
state=/run/trireme-bed
cgroup=trireme-bed-$BED
image=trireme.local/bed:1
timeout_seconds=120
# Starts a host's process: with a clean environment, and without the capabilities that no namespace confines.
confined=(setpriv '--bounding-set=-sys_time,-sys_module,-sys_rawio,-syslog,-audit_control,-mac_admin,-wake_alarm'
    env --ignore-environment --default-signal PATH=/usr/local/bin:/usr/sbin:/usr/bin)

fail() {
    echo "bed: error: $*" >&2
    exit 1
}

check_name() { [[ $1 =~ ^[a-z0-9][a-z0-9-]*$ ]] || fail "\`$1\` is not a name of lowercase letters, digits and dashes"; }

await() { # STATE COMMAND...
    local try output
    for ((try = 0; try < timeout_seconds * 5; try++)); do
        if output=$("${@:2}" 2>&1); then return; fi
        sleep 0.2
    done
    fail "waited $timeout_seconds s until $1: $output"
}

# Prints the mount point, type and options of each cgroup hierarchy.
hierarchies() { findmnt --raw --noheadings --types cgroup,cgroup2 --output TARGET,FSTYPE,FS-OPTIONS | grep ^/sys/fs/cgroup; }

# Creates a cgroup in every hierarchy, and moves this shell into it.
join_cgroup() { # PATH
    local dir type name file controller
    while read -r dir type _; do
        for name in ${1//\// }; do
            mkdir -p "$dir/$name"
            if [ "$type" = cgroup2 ]; then
                for controller in cpu cpuset io memory pids; do
                    ! grep -qw "$controller" "$dir/cgroup.controllers" || echo "+$controller" >"$dir/cgroup.subtree_control"
                done
            elif [ -e "$dir/cpuset.cpus" ]; then
                for file in cpuset.cpus cpuset.mems; do cat "$dir/$file" >"$dir/$name/$file"; done
            fi
            dir+=/$name
        done
        echo 0 >"$dir/cgroup.procs"
    done <<<"$(hierarchies)"
}

# Removes a cgroup whose processes have been killed.
remove_cgroup() { await "the cgroup $1 is removed" try_remove_cgroup "$1"; }

try_remove_cgroup() { # PATH
    local dir status=0
    while read -r dir _; do
        [ -d "$dir/$1" ] || continue
        # runc freezes a v1 cgroup while it updates it, and a frozen process ignores SIGKILL.
        find "$dir/$1" -name freezer.state -exec tee {} + <<<THAWED >/dev/null
        find "$dir/$1" -depth -type d -delete || status=1
    done <<<"$(hierarchies)"
    return "$status"
}
