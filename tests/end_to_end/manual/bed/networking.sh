# docs/workloads/networking.md. A second pod range, and a node that waits for another CNI plugin.
bed add m1 n1
share_join_secret m1 n1
init --secret-file join.secret
printed m1 cluster-cidr
printed n1 'trireme join'
await_node n1 NotReady
