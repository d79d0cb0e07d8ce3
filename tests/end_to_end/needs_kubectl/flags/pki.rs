//! Certificates, keys and kubeconfigs under the names that kubeadm gives them.

use std::fs;
use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

/// The file, its authority, the common name and the organization.
const LEAVES: [(&str, &str, &str, &str); 9] = [
    ("apiserver", "ca", "kube-apiserver", ""),
    (
        "apiserver-kubelet-client",
        "ca",
        "kube-apiserver-kubelet-client",
        "",
    ),
    (
        "super-admin",
        "ca",
        "kubernetes-super-admin",
        "system:masters",
    ),
    (
        "controller-manager",
        "ca",
        "system:kube-controller-manager",
        "",
    ),
    ("scheduler", "ca", "system:kube-scheduler", ""),
    (
        "front-proxy-client",
        "front-proxy-ca",
        "front-proxy-client",
        "",
    ),
    (
        "apiserver-etcd-client",
        "etcd/ca",
        "kube-apiserver-etcd-client",
        "",
    ),
    ("etcd/server", "etcd/ca", "cp", ""),
    ("etcd/peer", "etcd/ca", "cp", ""),
];

/// Fills the counterpart of `/etc/kubernetes`.
pub(super) fn create(dir: &Path, address: &str) {
    fs::create_dir_all(dir.join("pki/etcd")).unwrap();
    let write = |name: &str, extension: &str, pem: String| {
        fs::write(dir.join(format!("pki/{name}.{extension}")), pem).unwrap()
    };
    let request = |file: &str, name: &str, organization: &str| {
        let mut params =
            CertificateParams::new(["127.0.0.1".to_string(), address.to_string()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        if !organization.is_empty() {
            params
                .distinguished_name
                .push(DnType::OrganizationName, organization);
        }
        let key = KeyPair::generate().unwrap();
        write(file, "key", key.serialize_pem());
        (params, key)
    };
    for authority in ["ca", "front-proxy-ca", "etcd/ca"] {
        let (mut params, key) = request(authority, authority, "");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        write(authority, "crt", params.self_signed(&key).unwrap().pem());
        let issuer = Issuer::new(params, key);
        for (file, _, name, organization) in LEAVES.into_iter().filter(|leaf| leaf.1 == authority) {
            let (params, key) = request(file, name, organization);
            write(file, "crt", params.signed_by(&key, &issuer).unwrap().pem());
        }
    }
    write("sa", "pub", request("sa", "", "").1.public_key_pem());
    for user in ["super-admin", "controller-manager", "scheduler"] {
        let kubeconfig = format!(
            "current-context: it
contexts: [{{name: it, context: {{cluster: it, user: it}}}}]
clusters: [{{name: it, cluster: {{server: 'https://{address}:6443', certificate-authority: pki/ca.crt}}}}]
users: [{{name: it, user: {{client-certificate: pki/{user}.crt, client-key: pki/{user}.key}}}}]
"
        );
        fs::write(dir.join(format!("{user}.conf")), kubeconfig).unwrap();
    }
}
