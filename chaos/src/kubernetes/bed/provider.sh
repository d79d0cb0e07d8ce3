#!/usr/bin/env bash
# The program that the masters run for each call: `provider.sh OPERATION`. It sends its environment to provider.rs, and
# receives an exit status and the output.
set -euo pipefail

exec 3<>"/dev/tcp/${PROVIDER_ADDRESS:?}/${PROVIDER_PORT:?}"
printf '%s\n' "$(env)" "OPERATION=$1" "MASTER=$HOSTNAME" '' >&3
read -r status <&3
[ "$status" = 0 ] || exec >&2
cat <&3
exit "$status"
