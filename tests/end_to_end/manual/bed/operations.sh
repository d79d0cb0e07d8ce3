# docs/operate/operations.md. A standalone store as docs/setup/machines.md sets it up: a, b and c are restored, and d replaces b.
bed add a b c d
trireme dev --detach --store-only --masters 1 --data original
trireme backup save monday.backup --data original
trireme dev down --data original

certificate() { # NAME OPTION...
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$1" -keyout "pki/$1.key" -out "pki/$1.crt" "${@:2}"
}
mkdir pki
certificate ca
certificate peer-ca
number=0
for host in a b c d; do
    address=10.0.0.$((++number))
    leaf=(-addext "subjectAltName=IP:$address" -addext basicConstraints=CA:FALSE)
    certificate server -CA pki/ca.crt -CAkey pki/ca.key "${leaf[@]}"
    certificate peer -CA pki/peer-ca.crt -CAkey pki/peer-ca.key "${leaf[@]}"
    sed "s/^name: .*/name: $host/; /^listen/s/10.0.0.1/$address/; /^initial-cluster/,/^$/d" deploy/systemd/store.yaml >store.yaml
    copy site "$host" pki store.yaml monday.backup
    on "$host" 'useradd --system --home-dir /var/lib/trireme --shell /usr/sbin/nologin trireme
        mkdir /etc/trireme; cp -r pki store.yaml /etc/trireme; chown -R trireme /etc/trireme/pki'
done

on_each() { for host in $1; do on "$host" "${2/--name a/--name $host}"; done; }
printed 'a b c' 'backup restore' on_each
on_each 'a b c' 'systemctl enable --now --no-block trireme-store'
export ETCDCTL_ENDPOINTS=https://10.0.0.1:2379 ETCDCTL_CACERT=pki/ca.crt ETCDCTL_CERT=pki/server.crt ETCDCTL_KEY=pki/server.key
retry site 'trireme status | grep "3 of 3 voters"'

example master-2 b
printed site 'member replace' background
replacement=$!
retry site 'trireme member list | grep 10.0.0.4'
printed d --join background
wait "$replacement"
retry site 'trireme member list >members; ! grep 10.0.0.2 members'
