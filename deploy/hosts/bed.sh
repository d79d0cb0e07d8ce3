#!/usr/bin/env bash
# The test bed: hosts in namespaces that boot systemd and have the package installed. This file starts, enters and
# removes a bed; bed/site.sh manages the hosts inside it.
set -euo pipefail

usage() {
    cat >&2 <<USAGE
usage: [BED=NAME] [BED_ROOT=DIR] $0 COMMAND
  up PROGRAM [HOST...]      start a bed with a trireme binary or a .deb, and add hosts
  with PROGRAM COMMAND...   run a command on the site of a bed that ends with it
  add HOST...               boot and install hosts, and print their addresses; NAME:nat is behind NAT
  run HOST COMMAND...       run a command on a host, or with this machine's files on \`site\` or \`router\`
  import ARCHIVE HOST...    import container images
  mirror URL HOST...        pull all images through a registry mirror
  off HOST, on HOST         cut and restore the power
  log HOST [OPTION...]      print a host's journal, also while it is off
  down                      remove the bed
BED_ROOT, for \`up\` and \`with\`, is the root file system that hosts boot; by default this machine's.
USAGE
    exit 2
}

self=$(realpath "$0")
here=${self%.sh}
# shellcheck source=deploy/hosts/bed/common.sh
. "$here/common.sh"
# Locked while the bed exists. It holds the process IDs of the keeper and of the site's init.
record=$state/$BED

is_up() { [ -e "$record" ] && ! flock --nonblock --shared "$record" true; }
is_down() { ! is_up; }

# Removes what is left of beds whose keeper was killed: their empty cgroups.
sweep() {
    local record
    for record in "$state"/*; do
        if [ -e "$record" ] && is_down; then
            remove_cgroup "trireme-bed-${record##*/}"
            rm -f "$record"
        fi
    done
}

# The keeper outlives the bed's namespaces, which take processes, links, mounts and disks with them.
keep() { # [OWNER]
    setpriv --pdeathsig KILL unshare --net --mount --pid --kill-child "$here/site.sh" init $$ >&9 9>&- &
    site=$!
    trap 'kill -KILL "$site" || true; remove_cgroup "$cgroup"; rm "$record"' EXIT
    while kill -0 "$site" && kill -0 "${1:-$$}"; do sleep 1 9>&-; done
}

up() { # PROGRAM [OWNER]
    [ -f "$1" ] || fail "$1 is not a file"
    [[ -x ${BED_ROOT:-}/usr/lib/systemd/systemd && -d ${BED_ROOT:-}/var/lib/dpkg ]] ||
        fail "${BED_ROOT:-/} is not a root file system with systemd and dpkg"
    mkdir -p "$state"
    {
        flock --timeout "$timeout_seconds" 8
        sweep
        is_down || fail "the bed $BED is up already: remove it with \`down\`, or set BED to another name"
        { flock 9 && setsid --fork "$self" keep "${@:2}" <>/dev/null >&0 2>&0 8<&-; } 9>"$record"
    } 8<"$state"
    trap down EXIT
    await "the bed has its namespaces" test -s "$record"
    (enter prepare "$1")
}

down() {
    local keeper
    if is_up && read -r keeper _ <"$record"; then
        kill "$keeper"
        await "the bed is removed" is_down
    fi
    [ ! -d "$state" ] || { flock --timeout "$timeout_seconds" 8 && sweep; } 8<"$state"
}

is_inside() { mountpoint --quiet "$state"; }

enter() { # ARGUMENT...
    local init
    if is_inside; then exec "$here/site.sh" "$@"; fi
    is_up || fail "the bed $BED is not up"
    read -r _ init <"$record"
    exec nsenter --target "$init" --net --mount --pid env --chdir="$PWD" "$here/site.sh" "$@"
}

[ $# -gt 0 ] || usage
[ "$EUID" = 0 ] || fail "it needs root"
check_name "$BED"
if [[ $1 =~ ^(up|with|down)$ ]] && is_inside; then fail "run \`$1\` outside the bed"; fi
case $1:$# in
keep:*) keep "${@:2}" ;;
down:1) down ;;
*:1 | with:2 | run:2 | import:2 | mirror:2) usage ;;
up:*)
    up "$2"
    (enter add "${@:3}")
    trap - EXIT
    ;;
with:*)
    up "$2" $$
    (enter run site "${@:3}")
    ;;
add:* | run:* | import:* | mirror:* | off:2 | on:2 | log:*) enter "$@" ;;
*) usage ;;
esac
