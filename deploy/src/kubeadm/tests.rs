//! Import and export on files alone. The drills run both directions with kubeadm, etcd and kube-apiserver.

use std::fs;

use api::codec::yaml::Scalars;
use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::master::{self, Master, Ports, Shared, Start};
use crate::pki::{self, Authority};
use crate::yaml;

const API_SERVER: &str = "
spec:
  containers:
  - name: kube-apiserver
    command: [kube-apiserver, --advertise-address=10.0.0.1, --etcd-servers=https://127.0.0.1:2379]
    args:
    - --service-cluster-ip-range
    - 10.112.0.0/16
    - --anonymous-auth
    - --service-account-issuer=https://new.example
    - --service-account-issuer=https://old.example
    - --oidc-signing-algs=RS256
    - --oidc-signing-algs=ES256
    - --client-ca-file=/etc/kubernetes/pki/ca.crt
    - --tls-cert-file=/etc/ssl/public.crt
    - --encryption-provider-config=/mounted.yaml
    - --egress-selector-config-file=/etc/egress.yaml
    volumeMounts: [{name: keys, mountPath: /mounted.yaml}]
  volumes: [{name: keys, hostPath: {path: /etc/kubernetes/keys.yaml}}]
";

fn kubeadm_dir() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    Authority::open_or_create(&dir.path().join("pki"), "ca", "kubernetes").unwrap();
    pki::ensure_key(&dir.path().join("pki/sa.key")).unwrap();
    // An external etcd's.
    Authority::open_or_create(&dir.path().join("pki/etcd"), "ca", "etcd").unwrap();
    fs::remove_file(dir.path().join("pki/etcd/ca.key")).unwrap();
    fs::create_dir(dir.path().join("manifests")).unwrap();
    dir
}

fn stored(configuration: &str) -> Stored {
    Stored {
        configuration: Some(yaml::value(configuration.as_bytes(), Scalars::Kubernetes).unwrap()),
        client_cas: None,
    }
}

#[test]
fn flags_of_a_static_pod_become_settings_or_are_reported() {
    let dir = kubeadm_dir();
    fs::write(dir.path().join("manifests/kube-apiserver.yaml"), API_SERVER).unwrap();
    let read = |skip: &[String]| Import::read(dir.path(), &stored("{}"), skip);
    let unreadable = read(&[]).unwrap_err().to_string();
    assert!(
        unreadable.contains("--skip-flags encryption-provider-config"),
        "{unreadable}"
    );
    let skipped = read(&["encryption-provider-config".into()]).unwrap();
    assert_eq!(skipped.shared.encryption(), None);

    fs::write(dir.path().join("keys.yaml"), "keys").unwrap();
    let import = read(&[]).unwrap();
    assert_eq!(import.shared.encryption(), Some(&b"keys"[..]));
    let settings = json!({
        "allocate-node-cidrs": "false",
        "anonymous-auth": "true",
        "oidc-signing-algs": "RS256,ES256",
        "service-account-issuer": "https://new.example,https://old.example",
        "service-cluster-ip-range": "10.112.0.0/16",
    });
    assert_eq!(json!(import.shared.settings), settings);
    let left_out = [
        "kube-apiserver --tls-cert-file=/etc/ssl/public.crt",
        "kube-apiserver --egress-selector-config-file=/etc/egress.yaml",
    ];
    assert_eq!(import.left_out, left_out);
}

#[test]
fn without_manifests_the_stored_configuration_counts() {
    let dir = kubeadm_dir();
    let none = Import::read(dir.path(), &Stored::default(), &[]);
    assert!(matches!(none, Err(KubeadmError::NoSettings(_))));
    let v1beta3 = "
controlPlaneEndpoint: api.example.com
networking: {dnsDomain: shop.local, podSubnet: 10.200.0.0/16, serviceSubnet: 10.112.0.0/16}
apiServer: {certSANs: [other.example.com]}
controllerManager: {extraArgs: {node-cidr-mask-size: 26}}
";
    let shared = Import::read(dir.path(), &stored(v1beta3), &[])
        .unwrap()
        .shared;
    let settings = json!({
        "allocate-node-cidrs": "true",
        "cluster-cidr": "10.200.0.0/16",
        "node-cidr-mask-size-ipv4": "26",
        "service-account-issuer": "https://kubernetes.default.svc.shop.local",
        "service-cluster-ip-range": "10.112.0.0/16",
    });
    assert_eq!(json!(shared.settings), settings);
    assert_eq!(
        shared.control_plane.unwrap(),
        "https://api.example.com:6443"
    );
    assert_eq!(shared.names, ["other.example.com"]);
}

#[test]
fn keys_of_another_cluster_are_rejected() {
    let (dir, other) = (kubeadm_dir(), kubeadm_dir());
    let trusting = |cluster: &TempDir| Stored {
        client_cas: fs::read_to_string(cluster.path().join("pki/ca.crt")).ok(),
        ..stored("{}")
    };
    Import::read(dir.path(), &trusting(&dir), &[]).unwrap();
    let mixed = Import::read(dir.path(), &trusting(&other), &[]);
    assert!(matches!(mixed, Err(KubeadmError::OtherCluster(_))));
}

#[test]
fn an_export_imports_with_the_same_keys_and_settings() {
    let dir = tempfile::tempdir().unwrap();
    let policy = dir.path().join("policy.yaml");
    fs::write(&policy, "rules: []").unwrap();
    let settings = [
        ("service-cluster-ip-range", "10.43.0.0/16"),
        ("audit-policy-file", policy.to_str().unwrap()),
        ("terminated-pod-gc-threshold", "7"),
        ("heartbeat-interval", "100ms"),
    ];
    let master = Master {
        dir: dir.path().join("etc"),
        data_dir: dir.path().join("data"),
        name: "a".into(),
        address: "10.0.0.1".into(),
        names: Vec::new(),
        ports: Ports::default(),
        control_plane: "https://api.example.com:443".parse().ok(),
        settings: settings
            .map(|(key, value)| (key.into(), value.into()))
            .into(),
    };
    master.create(&Shared::default(), Start::Found).unwrap();
    let before = Shared::read(&master.dir).unwrap();
    let export = Export::of(&before, &master::settings(&master.dir).unwrap()).unwrap();
    assert_eq!(export.left_out, ["heartbeat-interval"]);
    let exported = dir.path().join("kubernetes");
    export.write(&exported).unwrap();

    let configuration = fs::read_to_string(exported.join("kubeadm.yaml")).unwrap();
    let after = Import::read(&exported, &stored(&configuration), &[])
        .unwrap()
        .shared;
    for name in ["pki/api-ca.crt", "pki/ca.crt", "pki/front-proxy-ca.crt"] {
        assert_eq!(after.files[name], before.files[name], "{name}");
    }
    let signing = "pki/service-accounts.key";
    assert!(before.files[signing].starts_with(&after.files[signing]));
    assert_eq!(after.control_plane, before.control_plane);
    for key in ["service-cluster-ip-range", "terminated-pod-gc-threshold"] {
        assert_eq!(after.settings[key], before.settings[key], "{key}");
    }
    let policy = after.settings["audit-policy-file"].as_str().unwrap();
    assert_eq!(after.files[policy], b"rules: []");
}
