#!/usr/bin/env bash
# Builds console/dist, which the binary embeds, unless it is up to date. Without Node.js or the packages
# it says so and succeeds: trireme works without its console. `build.sh --check-node` only checks for Node.js.
set -euo pipefail
cd "$(dirname "$0")"

give_up() {
    echo "The web console is not built: $1. Everything else works without it." >&2
    exit 0
}
has_node() { command -v npm && node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)'; } >/dev/null 2>&1
is_newer() { # STAMP PATH...
    [ ! -e "$1" ] || [ -n "$(find "${@:2}" -newer "$1" -print -quit)" ]
}

if [ "${1:-}" = --check-node ]; then
    has_node
    exit
fi
has_node || give_up "it needs npm and Node.js 26 or newer"
if is_newer node_modules/.package-lock.json package-lock.json; then
    npm ci >&2 || give_up "npm could not install its packages"
fi
if is_newer dist/index.html src public index.html package-lock.json tsconfig.json vite.config.ts; then
    npm run --silent build -- --logLevel warn >&2
fi
