# docs/operate/keys.md. A Secret stays readable through all rotations.
three_masters
on m1 'kubectl create secret generic db --from-literal password=secret'
printed m1 'certs retire --force'
retry m1 'trireme status'
printed m1 'certs retire'
retry m2 'kubectl --kubeconfig /etc/trireme/admin.kubeconfig get secret db'
