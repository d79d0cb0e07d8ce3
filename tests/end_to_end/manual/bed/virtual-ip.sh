# docs/setup/virtual-ip.md. The API responds at the address.
bed add m1
printed m1 --vip
start_master
retry m1 'kubectl --server https://10.0.0.100:6443 get namespaces'
