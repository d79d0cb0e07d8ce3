#!/usr/bin/env bash
# Builds console/dist, which the binary embeds, unless it is up to date. Without Node.js or the packages
# it says so and succeeds: trireme works without its console.
set -euo pipefail
cd "$(dirname "$0")"

give_up() {
    echo "The web console is not built: $1. Everything else works without it." >&2
    exit 0
}
has_node() {
    command -v npm && node -e '
        const [major, minor] = process.versions.node.split(".").map(Number);
        process.exit(major > 18 || (major === 18 && minor >= 18) ? 0 : 1)'
}
is_newer() { # STAMP PATH...
    [ ! -e "$1" ] || [ -n "$(find "${@:2}" -newer "$1" -print -quit)" ]
}

has_node >/dev/null 2>&1 || give_up "it needs npm and Node.js 18.18 or newer"
if is_newer node_modules/.package-lock.json package-lock.json; then
    npm ci >&2 || give_up "npm could not install its packages"
fi
if is_newer dist/index.html src public index.html package-lock.json tsconfig.json vite.config.ts; then
    npm run --silent build -- --logLevel warn >&2
fi
