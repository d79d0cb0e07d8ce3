# README.md. Three masters that run pods, set up at the same time.
bed add m1 m2 m3
# shellcheck source=/dev/null
. "$FIXTURES/traefik.sh"
bed import traefik.tar m1 m2 m3
share_join_secret m1 m2 m3
commands=()
for number in 1 2 3; do
    printed "m$number" "--address 10.0.0.$number" background
    commands+=($!)
done
for pid in "${commands[@]}"; do wait "$pid"; done
retry m3 'trireme status | grep "3 of 3 voters"'
for number in 1 2 3; do retry site "curl --max-time 5 http://10.0.0.$number | grep 404"; done
