# docs/setup/migrating.md. The export, which is the only step without kubeadm.
bed add m1
init
printed m1 'systemctl disable'
on m1 'ls export/{etcd.snapshot,pki/ca.key,kubeadm.yaml}; ! systemctl is-active trireme-server'
