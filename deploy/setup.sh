#!/usr/bin/env bash
# Installs what is needed to build (`setup.sh build`) and package (`setup.sh package`), to run real nodes
# (`setup.sh nodes`), to build and inject faults (`setup.sh chaos`), to do all that and test (`setup.sh test`), or also
# to run the long tests (`setup.sh soak`) on Debian 12, as root or with sudo. It needs neither where nothing is missing.
# Building needs a Rust toolchain. `setup.sh docs` installs only what builds the manual.
set -euo pipefail

level=${1:-build}
case "$level" in
build | package | nodes | chaos | test | soak | docs) ;;
*)
    echo "usage: $0 build|package|nodes|chaos|test|soak|docs" >&2
    exit 2
    ;;
esac

say() { echo "setup: $*" >&2; }
fail() {
    echo "setup: error: $*" >&2
    exit 1
}
has() { command -v "$1" >/dev/null 2>&1; }
is_building() { [ "$level" != nodes ] && [ "$level" != docs ]; }
is_testing() { [ "$level" = test ] || [ "$level" = soak ]; }
root() {
    if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi
}

# cargo is often on the path of login shells only.
if ! has cargo && [ -x "$HOME/.cargo/bin/cargo" ]; then
    export PATH="$HOME/.cargo/bin:$PATH"
fi
! is_building || has cargo || fail "no Rust toolchain: install one (https://rustup.rs), then run this again"
# The version in rust-toolchain.toml, where rustup does not install it by itself.
! is_building || cargo --version >/dev/null 2>&1 || rustup toolchain install >&2

# bindgen loads libclang at build time; a compiler alone is not enough.
has_libclang() {
    [ -n "${LIBCLANG_PATH:-}" ] || compgen -G '/usr/lib/llvm-*/lib/libclang*.so*' >/dev/null ||
        compgen -G '/usr/lib/*-linux-gnu/libclang*.so*' >/dev/null
}

has_cni_plugins() { [ -x /usr/lib/cni/ptp ] || [ -x /opt/cni/bin/ptp ] || [ -x /usr/libexec/cni/ptp ]; }
has_static_busybox() { has busybox && ! ldd "$(command -v busybox)"; }

# nft, iptables and runc are not on the path of ordinary users.
PATH="$PATH:/usr/sbin:/sbin"

# Debian packages that are missing, and why each is wanted.
packages=()
want() { # PACKAGE REASON PROBE...
    local package=$1 reason=$2
    shift 2
    if ! "$@" >/dev/null 2>&1; then
        packages+=("$package")
        say "missing: $package ($reason)"
    fi
}

if [ "$level" = docs ]; then
    want python3 "collects the pages and checks their links" has python3
fi
if is_building; then
    want g++ "brings the C++ library" has g++
    want clang "compiles RocksDB" has clang++
    want libclang-dev "reads RocksDB's header files" has_libclang
    want mold "links in a fraction of GNU ld's time" has mold
    want make "runs the Makefile" has make
    want pkg-config "finds system libraries" has pkg-config
    want git "stamps the commit into the binary" has git
fi
if [ "$level" = package ] || is_testing; then
    want rpm "builds the rpm" has rpmbuild
fi
if [[ $level = package && -n ${SIGNING_KEY:-} ]] || is_testing; then
    want minisign "signs packages" has minisign
fi
if [ "$level" = chaos ]; then
    want iproute2 "gives each master a network" has ip
    want nftables "partitions the network" has nft
    want e2fsprogs "file systems for power cuts" has mkfs.ext4
fi
if [ "$level" = nodes ] || is_testing; then
    want containerd "the container runtime of real nodes" has containerd
    want runc "starts containers for containerd" has runc
    want containernetworking-plugins "connects pods to the network" has_cni_plugins
    want iproute2 "connects the nodes of a local cluster" has ip
    want nftables "connects local nodes to the outside" has nft
    want iptables "implements host ports" has iptables
    want busybox-static "the contents of the demo image" has_static_busybox
fi
if is_testing; then
    want chromium "the browser of the console's tests" has chromium
    want etcd-client "etcdctl, which the tests run against the store" has etcdctl
    want etcd-server "etcd, the reference that the contract suite compares with" has etcd
    want kubernetes-client "kubectl, which the tests run against the API" has kubectl
    want prometheus "promtool, which checks the alert rules" has promtool
    want shellcheck "lints the scripts of the tests" has shellcheck
    want curl "requests pages from pods" has curl
    want e2fsprogs "file systems for power cuts" has mkfs.ext4
    want openssl "creates keys as kubeadm has them" has openssl
    want procps "finds and measures processes" has ps
    want systemd "the init system of the test bed's hosts" test -x /lib/systemd/systemd
    want dbus "their system bus" test -e /lib/systemd/system/dbus.service
    want wireguard-tools "configures pod encryption" has wg
    want wireguard-go "WireGuard on kernels without it" has wireguard-go
    want bird2 "announces an anycast address" test -x /usr/sbin/bird
    want python3 "serves a webhook in a pod, and renders the command reference" test -x /usr/bin/python3
    want python3-venv "holds the linters of the Python scripts" /usr/bin/python3 -c 'import ensurepip'
fi
if [ "$level" = soak ]; then
    want debootstrap "makes Debian 13 hosts" has debootstrap
    want openssh-client "enters their virtual machines" has ssh
    want postgresql "a database that moves between nodes" compgen -G '/usr/lib/postgresql/*/bin/postgres'
fi
# The virtual machine runs this machine's /usr. It is an amd64 machine.
needs_vm() { [ "$level" = soak ] && [ "$(dpkg --print-architecture 2>/dev/null)" = amd64 ]; }
if needs_vm; then
    want kmod "loads the kernel modules of the virtual machine" has modprobe
fi

# Debian starts a service as soon as its package is installed. The tests want etcd's binary only,
# and a service on ports 2379 and 2380 would be in the way of everything. Local nodes run their own
# containerd.
policy=/usr/sbin/policy-rc.d
install_packages() {
    local own_policy=no
    if [ ! -e "$policy" ]; then
        own_policy=yes
        trap 'root rm -f "$policy"' EXIT
        printf '#!/bin/sh\n# Written by the set-up of Trireme for the time of one installation.\nexit 101\n' |
            root install -m 755 /dev/stdin "$policy"
    fi
    root apt-get update -qq
    root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@"
    if [ "$own_policy" = yes ]; then
        root rm -f "$policy"
        trap - EXIT
    fi
    if [ -d /run/systemd/system ]; then
        for package in "$@"; do
            case "$package" in
            bird2) root systemctl disable --now bird >/dev/null 2>&1 || true ;;
            etcd-server | containerd | postgresql | prometheus) root systemctl disable --now "${package%-server}" >/dev/null 2>&1 || true ;;
            esac
        done
    fi
}

if [ ${#packages[@]} -gt 0 ]; then
    list="${packages[*]}"
    has apt-get || fail "this machine has no apt-get; install what stands for these Debian packages: $list"
    say "installing with apt-get: $list"
    # Where sudo wants a password, it asks for it here.
    root true 2>/dev/null || fail "installing needs root. As root, run:  apt-get update && apt-get install -y $list"
    install_packages "${packages[@]}" >&2
fi

from_conda_forge() { # PACKAGE PROGRAM PATH [VERSION]
    local prefix=${3%/bin/"$2"}
    [[ $3 == */"$1/bin/$2" && ! -e $prefix ]] || return 0
    say "installing $1 with micromamba into $prefix"
    micromamba create --yes --quiet --prefix "$prefix" --channel conda-forge "$1${4:+=$4}" >&2 || say "$1 could not be installed"
}

if [ "$level" = docs ] && ! has "${MDBOOK:?says where to install mdBook; see the Makefile}"; then
    mdbook_version=0.5.2
    if has micromamba; then
        from_conda_forge mdbook mdbook "$MDBOOK" "$mdbook_version"
    elif has cargo && [[ $MDBOOK == */mdbook/bin/mdbook ]]; then
        say "installing mdbook with cargo (this takes some minutes)"
        (cd / && env -u CARGO_TARGET_DIR cargo install mdbook --locked --version "$mdbook_version" --root "${MDBOOK%/bin/mdbook}") >&2
    fi
    has "$MDBOOK" || fail "mdBook is missing: install version $mdbook_version, and run make docs MDBOOK=PATH"
fi

is_building || exit 0

# Only the web console needs Node.js, so a build goes on without it. Debian's is too old.
has_node() { "$(dirname "$0")/../console/build.sh" --check-node; }
if is_testing && ! has_node; then
    ! has micromamba || from_conda_forge nodejs node "${NODE_DIR:-}/node" 26
    has_node || fail "the web console's tests need npm and Node.js 26 or newer: install them (https://nodejs.org), then run this again"
fi

# These packages are unpacked, not installed: a kernel would change how this machine boots, qemu would
# remove a qemu-utils of another version, and the NFS packages start servers.
unpack() ( # DIR FUNCTION_THAT_LISTS_PACKAGES
    [ ! -d "$1" ] || return 0
    say "unpacking packages for the virtual machine into $1"
    root apt-get update -qq
    mkdir -p "$(dirname "$1")"
    work=$(mktemp -d "$1-XXXX")
    trap 'rm -rf "$work"' EXIT
    cd "$work"
    "$2" | xargs apt-get download -qq
    for package in *.deb; do dpkg-deb --extract "$package" root; done
    [ ! -d root/lib/modules ] || depmod --basedir root "$(ls root/lib/modules)"
    mv root "$1"
)
with_missing_dependencies() { # PACKAGE...
    echo "$@"
    apt-get install --simulate --no-install-recommends "$@" | awk '$1 == "Inst" { print $2 }'
}
vm_packages() {
    with_missing_dependencies qemu-system-x86 qemu-system-data seabios
    apt-cache depends linux-image-amd64 | awk '$1 == "Depends:" { print $2 }'
}
nfs_packages() { with_missing_dependencies nfs-common nfs-kernel-server; }
if needs_vm; then
    unpack "${VM_PACKAGES_DIR:?says where to unpack the virtual machine; see the Makefile}" vm_packages >&2
    unpack "$VM_PACKAGES_DIR/nfs" nfs_packages >&2
fi

# Debian has no S3 server, no Traefik and only an old Go and kubectl. Without them, their tests are skipped.
if is_testing && has micromamba; then
    from_conda_forge go-nocgo go "${GO_DIR:-}/go" 1.26
    from_conda_forge kubernetes-client kubectl "${KUBECTL_DIR:-}/kubectl" 1.34
fi
if [ "$level" = soak ] && has micromamba; then
    from_conda_forge seaweedfs weed "${SEAWEEDFS:-}"
    from_conda_forge traefik traefik "${TRAEFIK:-}" 3.7
fi

if is_testing && [ -n "${PYTHON_LINTERS:-}" ] && ! { has "$PYTHON_LINTERS/bin/ruff" && has "$PYTHON_LINTERS/bin/mypy"; }; then
    say "installing ruff and mypy with pip into $PYTHON_LINTERS"
    /usr/bin/python3 -m venv --clear "$PYTHON_LINTERS"
    "$PYTHON_LINTERS/bin/pip" install --quiet ruff==0.14.0 mypy==1.18.2 >&2
fi

if ! cargo fmt --version >/dev/null 2>&1 || ! cargo clippy --version >/dev/null 2>&1; then
    has rustup || fail "cargo fmt and cargo clippy are missing; install these components of your Rust toolchain"
    say "installing rustfmt and clippy with rustup"
    rustup component add rustfmt clippy >&2
fi

if is_testing && ! cargo nextest --version >/dev/null 2>&1; then
    say "installing cargo-nextest with cargo (this takes some minutes)"
    # From / so that this repository's build settings do not apply to it.
    (cd / && env -u CARGO_TARGET_DIR cargo install cargo-nextest --locked) >&2 ||
        fail "cargo-nextest could not be installed: see above, or put a binary release of it on the path"
fi

# Who builds without make may have cargo compile it.
if [ -n "${ROCKSDB_LIB_DIR:-}" ]; then
    deploy/rocksdb.sh
    deploy/static-runtime/install.sh
fi

[ -z "${LINTING_RUSTC:-}" ] || install --compare -D -m 755 tests/rustc-or-clippy "$LINTING_RUSTC"

# Clones share the build cache, and Cargo goes by the files' times: it would take another clone's newer build for this one's.
clone=$(realpath "$(dirname "$0")/..")
if [ -n "${CARGO_TARGET_DIR:-}" ] && [ "$(cat "$CARGO_TARGET_DIR/last-clone" 2>/dev/null)" != "$clone" ]; then
    find "$clone" -name node_modules -prune -o \( -name lib.rs -o -name main.rs -o -name build.rs \) -writable -exec touch {} +
    mkdir -p "$CARGO_TARGET_DIR"
    # .ci/run would date the files back.
    rm -f "$CARGO_TARGET_DIR/ci-tree"
    echo "$clone" >"$CARGO_TARGET_DIR/last-clone"
fi
