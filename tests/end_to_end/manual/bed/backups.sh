# docs/operate/backups.md. m1 is the original master, and m2 the new machine.
bed add m1 m2 n1
example 10.0.1.1 10.0.0.2
init
join_node n1
printed m1 '> new.secret'
on m1 'mv new.secret backup.secret; kubectl create configmap saved'
printed m1 'backup status'

example_time later
printed m1 '--in-place --at' confirm restore
on m1 'kubectl get configmap saved; ! kubectl get configmap later'
example /var/lib/trireme/store/before-restore-1801404300000 "$(on m1 'ls -d /var/lib/trireme/store/before-restore-*')"
printed m1 before-restore confirm restore
on m1 'kubectl get configmap later'
printed m1 'backup confirm' confirm confirm

printed m1 'trireme server'
printed m1 'trireme status' retry
on m1 'kubectl --kubeconfig trial/admin.kubeconfig get configmap saved'

assert_restored() { # CONFIGMAPS
    on m2 'systemctl enable --now /etc/trireme/trireme-server.service'
    retry m2 "kubectl --kubeconfig /etc/trireme/admin.kubeconfig get configmaps -o jsonpath={..metadata.name} | grep -x 'kube-root-ca.crt $1'"
    on m2 'trireme reset --yes'
}

on m1 'mkdir old; cp -a /etc/trireme/pki old'
etcd_snapshot
copy m1 m2 monday.backup backup.secret old etcd.snapshot
on m1 'trireme reset --yes'
printed m2 'token create'
printed n1 'systemctl restart'
retry m2 'kubectl --kubeconfig /etc/trireme/admin.kubeconfig get --raw /api/v1/nodes/n1/proxy/healthz'
assert_restored saved
bed off n1

on m2 'mv etcd.snapshot monday.backup'
printed m2 --authorities
assert_restored 'later saved'

mkdir "$SHARED/backups"
for host in m1 m2; do on "$host" "mount --mkdir --bind $SHARED/backups /mnt/backups"; done
init
printed m1 'backup list'
on m1 'trireme reset --yes'
printed m1 backup-target
start_master
await_backup
example 481516 "$(on m1 'kubectl create configmap saved -o jsonpath={.metadata.resourceVersion}')"
retry m1 'trireme backup get configmap saved'
example_time later
on m1 'trireme backup secret >backup.secret; systemctl stop trireme-server'
copy m1 m2 backup.secret
original=$(on m2 'ls --ignore=arbiter /mnt/backups')
printed m2 'the latest point'
assert_restored 'later saved'
# The restores are alternatives, so the folder of the first one's cluster goes.
on m2 "find /mnt/backups -mindepth 1 -maxdepth 1 ! -name $original -exec rm -r {} +"
printed m2 '--data-dir data'
assert_restored saved
