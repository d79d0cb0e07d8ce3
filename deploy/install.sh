#!/usr/bin/env bash
# Installs the program with its units, completions, manual pages, examples and monitoring files:
# `install.sh PROGRAM /usr/local`. With DESTDIR set, they go below that directory, to be packaged. A prefix that
# does not belong to the user is written with sudo. The trireme-chaos beside PROGRAM is installed too.
# Programs keep their symbols, for profilers and backtraces.
set -euo pipefail

if [ $# != 2 ]; then
    echo "usage: $0 PROGRAM PREFIX" >&2
    exit 2
fi
program=$(realpath --canonicalize-existing "$1")
prefix=$(realpath --canonicalize-missing --no-symlinks "$2")
target=${DESTDIR:-}$prefix
here=$(dirname "$0")

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$target/bin" 2>/dev/null || true
owner=()
[ -w "$target/bin" ] || owner=(sudo)

put() { # FILE, from standard input
    cat >"$work/file"
    "${owner[@]}" install -D -m 644 "$work/file" "$target/$1"
}
put_program() { # FILE NAME
    "${owner[@]}" install -D -m 755 "$1" "$target/bin/$2"
    "$1" completion bash | put "share/bash-completion/completions/$2"
    "$1" completion zsh | put "share/zsh/site-functions/_$2"
    "$1" completion fish | put "share/fish/vendor_completions.d/$2.fish"
    "$1" man "$work/man"
    [ -n "${DESTDIR:-}" ] || echo "installed $prefix/bin/$2"
}
put_program "$program" trireme
chaos=$(dirname "$program")/trireme-chaos
if [ -x "$chaos" ]; then
    put_program "$chaos" trireme-chaos
else
    echo "$chaos does not exist, so it is left out" >&2
fi
gzip --best --no-name "$work"/man/*
"${owner[@]}" install -D -m 644 -t "$target/share/man/man1" "$work"/man/*
for unit in "$here"/systemd/trireme-{server,node,store}.service; do
    text=$(<"$unit")
    echo "${text//\/usr\/local\/bin\//"$prefix/bin/"}" | put "lib/systemd/system/${unit##*/}"
done
"${owner[@]}" install -D -m 644 -t "$target/share/trireme/examples" "$here"/examples/* "$here/systemd/store.yaml"
"${owner[@]}" install -D -m 644 -t "$target/share/trireme/monitoring" "$here"/monitoring/*
put share/doc/trireme/copyright <"$here/../LICENSE"
put share/doc/trireme/NOTICE <"$here/../NOTICE"

[ -z "${DESTDIR:-}" ] || exit 0
case ":$PATH:" in
*":$prefix/bin:"*) ;;
*) echo "add $prefix/bin to your PATH to call it by its name" ;;
esac
