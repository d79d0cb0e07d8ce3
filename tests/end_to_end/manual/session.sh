# The functions that a page's steps call (see manual.rs, which appends the steps). The shell runs in
# network, PID and mount namespaces that end with it, so nothing outlives it.
set -euo pipefail

started=()

run() { # COMMAND
    echo "[$SECONDS s] \$ $1"
    eval "$1"
}

poll() { # COMMAND
    echo "[$SECONDS s] until $1"
    local deadline=$((SECONDS + BOUND))
    until eval "$1" >"$HOME/poll.log" 2>&1; do
        if ((SECONDS >= deadline)); then
            cat "$HOME/poll.log"
            return 1
        fi
        sleep 0.1
    done
}

# Blanks out what differs between runs: the width of columns, and words with a digit.
normalize() { sed -E 's/[^ ]*[0-9][^ ]*/N/g; s/ +/ /g; s/ $//'; }

# Each expected line must occur in the output; a final `...` matches any rest. The exit code is ignored, since pages
# also show failures.
prints() { # COMMAND EXPECTED
    local output line
    output=$(eval "$1" 2>&1) || true
    echo "$output"
    output=$'\n'$(normalize <<<"$output")$'\n'
    while IFS= read -r line; do
        if [[ $line == *... ]]; then line=${line%...}; else line+=$'\n'; fi
        if [[ $output != *$'\n'"$line"* ]]; then
            echo "the page shows a line that was not printed: $line"
            return 1
        fi
    done < <(normalize <<<"$2" | grep .)
}

start() { # COMMAND CONDITION
    echo "[$SECONDS s] \$ $1 &"
    OUTPUT=$(mktemp "$HOME/started-XXXX.log")
    eval "exec $1" >"$OUTPUT" 2>&1 &
    started+=($!)
    poll "! kill -0 $! || { $2; }"
    kill -0 $!
}

stop() {
    local pid=${started[-1]}
    unset 'started[-1]'
    echo "[$SECONDS s] stop"
    kill -TERM "$pid"
    wait "$pid"
}

print_logs() { tail -n 30 "$HOME"/started-*.log 2>/dev/null; }

# After a failure too: real nodes leave cgroups behind unless they are stopped.
finish() {
    local status=$?
    while ((${#started[@]})); do stop || status=1; done
    ((status == 0)) || print_logs
    exit "$status"
}
trap finish EXIT

ip link set lo up

# A block for a real machine that was not marked `bed` or `skip` must fail, not configure this one.
mount --rbind /etc /etc
mount -o remount,bind,ro /etc
[ ! -d /run/systemd ] || mount -t tmpfs tmpfs /run/systemd
