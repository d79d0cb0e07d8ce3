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
        "allow-privileged": "false",
        "anonymous-auth": "true",
        "oidc-signing-algs": "RS256,ES256",
        "service-account-issuer": "https://new.example,https://old.example",
        "service-cluster-ip-range": "10.112.0.0/16",
    });
    assert_eq!(json!(import.shared.settings), settings);
    let left_out = [
        "the absence of --enable-bootstrap-token-auth, which `trireme join` needs",
        "kube-apiserver --tls-cert-file=/etc/ssl/public.crt",
        "kube-apiserver --egress-selector-config-file=/etc/egress.yaml (Trireme's nodes have a built-in tunnel, and \
         stock kubelets are reached directly.)",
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
        (
            "service-account-issuer",
            "https://new.example,https://old.example",
        ),
        ("service-account-jwks-uri", "https://new.example/keys"),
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
    let mut marked = before.clone();
    for (_, file) in marked
        .files
        .iter_mut()
        .filter(|(_, file)| file.starts_with(b"-----BEGIN"))
    {
        file.splice(..0, "\u{feff}".bytes());
    }
    let export = Export::of(
        &marked,
        &master::settings(&master.dir).unwrap(),
        Minor::V1_36,
    )
    .unwrap();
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
    for key in [
        "service-cluster-ip-range",
        "service-account-issuer",
        "service-account-jwks-uri",
        "terminated-pod-gc-threshold",
    ] {
        assert_eq!(after.settings[key], before.settings[key], "{key}");
    }
    let policy = after.settings["audit-policy-file"].as_str().unwrap();
    assert_eq!(after.files[policy], b"rules: []");
}

#[test]
fn no_custom_setting_is_dropped_in_silence() {
    let configuration = "
clusterName: shop
networking: {dnsDomain: shop.local}
etcd: {local: {extraArgs: {snapshot-count: 10000, peer-cert-file: a, quota-backend-bytes: 9}}}
apiServer:
  extraArgs: {bind-address: 10.0.0.1, client-ca-file: /other/ca.crt, service-account-lookup: true, oidc-username-claim: ''}
  extraEnvs: [{name: HTTPS_PROXY, value: secret}]
scheduler: {extraArgs: {bind-address: 127.0.0.1, feature-gates: MutatingAdmissionPolicy=false, leader-elect: false, tls-min-version: VersionTLS13}}
";
    let import = Import::read(kubeadm_dir().path(), &stored(configuration), &[]).unwrap();
    assert_eq!(import.shared.settings["cluster-name"], "shop");
    let left_out = [
        "kube-apiserver --bind-address=10.0.0.1",
        "kube-apiserver --client-ca-file=/other/ca.crt (A master's is `api-client-ca-file`.)",
        "kube-apiserver --oidc-username-claim=",
        "the variable HTTPS_PROXY of kube-apiserver",
        "kube-scheduler --feature-gates=MutatingAdmissionPolicy=false",
        "kube-scheduler --leader-elect=false",
        "kube-scheduler --tls-min-version=VersionTLS13",
        "etcd --quota-backend-bytes=9",
        "networking.dnsDomain=shop.local of the ClusterConfiguration. Give it to each of Trireme's nodes as `cluster-domain`.",
    ];
    assert_eq!(import.left_out, left_out);
}

#[test]
fn a_cluster_keeps_its_minor_and_a_newer_one_is_refused() {
    let dir = kubeadm_dir();
    let minor = |image: &str, configured: &str| {
        let pod = json!({"spec": {"containers": [{"name": "kube-apiserver", "image": image}]}});
        fs::write(
            dir.path().join("manifests/kube-apiserver.yaml"),
            pod.to_string(),
        )
        .unwrap();
        let stored = stored(&format!("kubernetesVersion: '{configured}'"));
        Import::read(dir.path(), &stored, &[]).map(|import| import.minor)
    };
    for (image, configured, expected) in [
        ("a:v1.34.9", "v1.9.0", Some(Minor::V1_36)),
        ("a:v1.36.9", "", Some(Minor::V1_36)),
        ("a:v1.37.0-rc.1", "v1.36.0", Some(Minor::V1_37)),
        ("host:5000/a@sha256:2", "", None),
    ] {
        assert_eq!(minor(image, configured).unwrap(), expected, "{image}");
    }
    for (image, configured) in [
        ("a:v1.38.0-rc.1@sha256:2", "v1.36.0"),
        ("a:v1.36.0", "v1.100.0"),
    ] {
        assert!(matches!(
            minor(image, configured),
            Err(KubeadmError::Newer { .. })
        ));
    }
}

#[test]
fn an_object_that_would_lose_fields_is_refused() {
    let schema = api::schema::kind("networking.k8s.io", "v1", "Ingress").unwrap();
    let check = |version| {
        let mut value = Vec::new();
        api::codec::protobuf::encode_enveloped(
            &api::doc::Doc::of_kind(version, "Ingress"),
            schema,
            &mut value,
        );
        stored::check_version(b"/registry/ingress/a/b", &value)
    };
    check("networking.k8s.io/v1").unwrap();
    let error = check("networking.k8s.io/v1beta1").unwrap_err().to_string();
    assert!(error.contains("kubectl get Ingress -A"), "{error}");
}
