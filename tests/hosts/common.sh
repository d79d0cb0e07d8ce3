# What the tests in this directory share. They run on the site of a test bed, which ends their background jobs.
# shellcheck shell=bash

repository=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")
shared=/run/trireme-bed/shared
export KUBECONFIG=$shared/kubeconfig KUBECACHEDIR=$shared/cache
# Emulation is slow, more so on a busy machine.
timeout_seconds=600
passed=0
failed=0

bed() { "$repository/deploy/hosts/bed.sh" "$@"; }

# Runs the calling script again in a new bed, unless it is in one.
enter_bed() { # PROGRAM ARGUMENT...
    export BED=${BED:-hosts-$$}
    [ -d "$shared" ] || exec "$repository/deploy/hosts/bed.sh" with "$1" "$0" "$@"
}

# `set -e` does not apply to the command, so functions join their steps with &&.
check() { # NAME COMMAND...
    local output start=$SECONDS
    if output=$("${@:2}" 2>&1); then
        echo "ok      $1 ($((SECONDS - start)) s)"
        passed=$((passed + 1))
    else
        echo "FAILED  $1 ($((SECONDS - start)) s)"
        echo "        ${output//$'\n'/$'\n        '}" >&2
        failed=$((failed + 1))
    fi
}

# Ends the test if this check fails, since each later one would wait for its deadline.
require() { # NAME COMMAND...
    local before=$failed
    check "$@"
    [ "$failed" = "$before" ] || summarize || exit 1
}

summarize() {
    echo "$passed passed, $failed failed"
    [ "$failed" = 0 ]
}

eventually() { # COMMAND...
    local output deadline=$((SECONDS + timeout_seconds))
    until output=$("$@" 2>&1); do
        if ((SECONDS > deadline)); then
            echo "after $timeout_seconds s: $output" >&2
            return 1
        fi
        sleep 2
    done
}

# The command succeeds, and all of its standard output matches.
prints() { # REGEX COMMAND...
    local output
    output=$("${@:2}") && [[ $output =~ ^($1)$ ]] && return
    echo "\`${*:2}\` printed \`$output\`; expected success and \`$1\`" >&2
    return 1
}

fails_with() { # TEXT COMMAND...
    local output
    ! output=$("${@:2}" 2>&1) && [[ $output == *"$1"* ]] && return
    echo "\`${*:2}\` printed \`$output\`; expected a failure with \`$1\`" >&2
    return 1
}

has_no_warning() { # COMMAND...
    local output
    output=$("$@" 2>&1) && [[ $output != *warning* ]] && return
    echo "$output" >&2
    return 1
}

field() { kubectl get "$1" --output "jsonpath={$2}"; }
in_pod() { timeout "$timeout_seconds" kubectl exec "$1" -- sh -ec "$2"; }
are_ready() { kubectl wait --for=condition=Ready --timeout="${timeout_seconds}s" "$@"; }
# Debian's `busybox wget -T` crashes.
fetch_in_pod() { in_pod "$1" "timeout 10 wget -qO- http://$2 || { echo no response; exit 1; }"; }
fetch() { curl --silent --show-error --noproxy '*' --max-time 10 "http://$1"; }

# Creates a pod that responds with its name, web-NODE, and a NodePort Service of that name.
serve_on() { # NODE
    sed "s/NODE/$1/g" "$repository/tests/hosts/web.yaml" | kubectl apply --filename -
}

# Prints the README's commands that give containerd the systemd cgroup driver.
systemd_driver_commands() { sed -n '/^mkdir -p .etc.containerd/,/systemctl restart containerd/p' "$repository/README.md"; }
