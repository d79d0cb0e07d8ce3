# docs/operate/undo.md. A namespace is deleted and brought back.
bed add m1
init --set backup-target=/mnt/backups
await_backup
on m1 'kubectl create namespace shop
    kubectl -n shop create configmap settings
    kubectl -n shop create service clusterip web --tcp 80
    kubectl create secret generic db --from-literal password=secret'
example 8455 "$(on m1 'kubectl create clusterrole deployer --verb get --resource pods -o jsonpath={.metadata.resourceVersion}')"
example_time later
on m1 'kubectl delete namespace/shop clusterrole/deployer'
printed m1 'backup get'
printed m1 'backup restore' confirm restore
on m1 'kubectl -n shop get configmap settings'

on m1 'trireme backup secret >backup.secret; cp /etc/trireme/pki/encryption.yaml .'
etcd_snapshot
printed m1 etcd.snapshot
on m1 'kubectl create -f deployer.yaml'
