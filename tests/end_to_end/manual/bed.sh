# The functions of the scripts in bed/, which run on the site of a test bed after session.sh. bed.rs sets PAGE to the
# page's path and PRINTED to the commands of its `bed` blocks.

declare -A examples=()
SHARED=/run/trireme-bed/shared

# Runs the page's next commands, up to the first that contains TEXT. RUNNER is one of those below, by default `on`.
printed() { # HOST TEXT [RUNNER [ARGUMENT]]
    local original command value
    while ((${#PRINTED[@]})); do
        original=${PRINTED[0]} command=${PRINTED[0]}
        PRINTED=("${PRINTED[@]:1}")
        for value in "${!examples[@]}"; do command=${command//"$value"/"${examples[$value]}"}; done
        "${3:-on}" "$1" "$command" "${@:4}"
        [[ $original != *"$2"* ]] || return 0
    done
    echo "the page has no further command with: $2"
    return 1
}

# Replaces an example value in the printed commands from here on.
example() { examples[$1]=${2:?}; }

assert_all_ran() {
    ((${#PRINTED[@]})) || return 0
    printf 'the script does not run: %s\n' "${PRINTED[@]}"
    return 1
}

# Runners. Each command has a shell of its own, in the home directory.

on() { # HOST COMMAND
    echo "[$SECONDS s] $1\$ $2" >&2
    bed run "$1" bash -euo pipefail -c "$2"
}

retry() { poll "on $1 ${2@Q}"; }

exits() { # HOST COMMAND CODE
    local status=0
    on "$1" "$2" || status=$?
    ((status == $3))
}

# Types a word at the command's prompt. Only its input is a terminal.
confirm() { # HOST COMMAND WORD
    local piped="set -o pipefail; bash -c ${2@Q} 2>&1 | cat"
    echo "[$SECONDS s] $1\$ $2"
    bed run "$1" env SHELL=/bin/bash script --quiet --return --command "$piped" /dev/null <<<"$3"
}

# Leaves the command running; `wait $!` gives its result.
background() { on "$1" "$2" & }

# Starts a server, waits for a condition, which may read the file `output`, and stops the server.
foreground() { # HOST COMMAND CONDITION
    on "$1" ': >output'
    background "$1" "echo \$\$ >pid; exec &>output $2"
    retry "$1" "cat output; $3"
    on "$1" "kill \$(<pid)"
    wait $!
}

# Set-up. The first host is m1, at 10.0.0.1.

bed() { deploy/hosts/bed.sh "$@"; }

init() { on m1 "trireme init --address 10.0.0.1 --kubeconfig ~/.kube/config --start $*"; }

# After an `init` without `--start`.
start_master() {
    on m1 'systemctl enable --now /etc/trireme/trireme-server.service; trireme kubeconfig --output ~/.kube/config'
    retry m1 'trireme status'
}

join_node() { on "$1" "$(on m1 'trireme token create') --start ${*:2}"; }

join_master() { # HOST ADDRESS
    local command
    command=$(on m1 'trireme token create --master')
    on "$1" "${command/ADDRESS/$2} --start"
}

three_masters() {
    bed add m1 m2 m3
    init --name m1
    join_master m2 10.0.0.2
    join_master m3 10.0.0.3
}

# Replaces the example token, pin and certificate key with valid ones.
example_credentials() {
    local command pair hex=0123456789abcdef
    command=$(on m1 'trireme token create --master')
    for pair in "--token abcdef.$hex" "--pin sha256:$hex$hex$hex$hex" "--certificate-key $hex$hex$hex$hex"; do
        example "$pair" "$(grep --only-matching -- "${pair% *} [^ ]*" <<<"$command")"
    done
}

# Replaces the example time with the present, and waits until the archive has passed it.
example_time() { # NEW_CONFIGMAP
    example 2027-01-31T14:05:00Z "$(date --utc +%FT%T.%3NZ)"
    on m1 "kubectl create configmap $1"
    retry m1 "trireme backup get configmap $1"
}

await_backup() { retry m1 "trireme backup list | grep '\.backup'"; }

etcd_snapshot() {
    local pki=/etc/trireme/pki
    on m1 "etcdctl snapshot save etcd.snapshot --endpoints https://10.0.0.1:2379 --cacert $pki/ca.crt --cert $pki/admin.crt --key $pki/admin.key"
}

copy() { # FROM TO FILE...
    bed run "$1" tar --create --file "$SHARED/copy.tar" "${@:3}"
    bed run "$2" tar --extract --file "$SHARED/copy.tar"
}

share_join_secret() { # HOST...
    local host
    trireme token generate >join.secret
    for host; do copy site "$host" join.secret; done
}

run_pod() { # NAMESPACE NAME [ARGUMENT...]
    retry m1 "kubectl -n $1 run $2 --image trireme.local/bed:1 ${*:3}"
    on m1 "kubectl -n $1 wait pod/$2 --for condition=Ready --timeout ${BOUND}s"
}

await_node() { retry m1 "kubectl get node $1 | grep -w $2"; }

# Prints the page's first YAML block.
page_yaml() { awk '/^```yaml/ { inside = 1; next } inside && /^```/ { exit } inside' "$PAGE"; }

# Replaces the function of session.sh.
print_logs() {
    local host
    for host in /run/trireme-bed/hosts/*; do
        echo "---- the log of ${host##*/}"
        bed log "${host##*/}" --unit 'trireme-*' --output cat --lines 15 || true
    done
}
