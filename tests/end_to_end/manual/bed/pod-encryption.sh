# docs/workloads/pod-encryption.md. Two nodes with the devices of wireguard-go.
bed add m1 n1 n2
printed m1 'trireme init'
start_master
for host in n1 n2; do
    on "$host" 'systemd-run --service-type=forking wireguard-go trireme-wg'
    join_node "$host"
done
printed m1 'trireme status'
example 203.0.113.7 10.0.0.3
printed m1 wireguard-endpoint
retry n1 'wg show trireme-wg | grep "latest handshake"'
