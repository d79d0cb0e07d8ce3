# docs/operate/security.md. The user's kubeconfig gets the rights of its group.
bed add m1
init
on m1 'kubectl create namespace shop; rm ~/.kube/config /etc/trireme/admin.kubeconfig'
printed m1 'renew --force'
retry m1 'kubectl --kubeconfig jane.kubeconfig --namespace shop get pods'
