# docs/workloads/csi.md. The taint releases the pod of a node without power.
bed add m1 worker-2
init --set node-monitor-grace-period=20s
join_node worker-2
run_pod default db
bed off worker-2
await_node worker-2 NotReady
printed m1 'kubectl taint'
retry m1 'kubectl get pods 2>&1 | grep "No resources"'
