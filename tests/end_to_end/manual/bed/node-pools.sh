# docs/setup/node-pools.md. The page's pool, in the local cluster that the page suggests.
trireme dev --detach --machine-provider --write-kubeconfig
page_yaml >pool.yaml
retry site 'kubectl apply -f pool.yaml'
printed site 'kubectl scale'
retry site 'kubectl get nodes -l trireme.io/node-pool=web | grep -cw Ready | grep -x 3'
printed site 'kubectl describe'
trireme dev down
