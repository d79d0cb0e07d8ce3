//! The masters' defaults for real nodes: podCIDRs, the DNS Service, the node serving authority
//! and storage.

use crate::support::Kubectl;

pub(super) fn are_ready_for_real_nodes(kubectl: &Kubectl) {
    kubectl.prints(
        &["get", "node", "node-1", "-o=jsonpath={.spec.podCIDR}"],
        "10.244.",
    );
    let dns = ["service", "kube-dns", "--namespace=kube-system"];
    let shape = "{.spec.clusterIP} {.spec.ports[*].protocol} {.spec.ports[*].port}";
    kubectl.shows(&dns, shape, "10.96.0.10 UDP TCP 53 53");
    let authority = [
        "get",
        "cm",
        "trireme-node-serving-ca",
        "--namespace=kube-system",
        "-o=yaml",
    ];
    kubectl.prints(&authority, "BEGIN CERTIFICATE");
}

pub(super) fn bind_a_claim_on_a_hollow_node(kubectl: &Kubectl) {
    kubectl.apply(
        "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: db}
spec:
  nodeSelector: {kubernetes.io/hostname: node-1}
  containers: [{name: db, image: db, volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
",
    );
    kubectl.shows(&["pod", "db"], "{.status.phase}", "Running");
    kubectl.prints(&["describe", "pvc", "data"], "ProvisionedAsHostPath");
    let volume = kubectl.path(&["pvc", "data"], "{.spec.volumeName}");
    kubectl.must(&["delete", "pod/db", "pvc/data"]);
    kubectl.is_gone(&format!("pv/{volume}"));
}
