//! A master's keys and settings become a `pki` directory and a ClusterConfiguration for `kubeadm init`.

use std::collections::BTreeMap;
use std::path::Path;

use api::codec::{json, yaml};
use api::minor::Minor;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer};
use serde_json::{Value, json};

use super::flags::Component;
use super::{KUBERNETES_DIR, KubeadmError, failed, malformed};
use crate::config::catalog;
use crate::config::{self, ServerConfig};
use crate::files;
use crate::master::shared::names_file;
use crate::master::{ENCRYPTION_FILE, Shared};

const ISSUER_PREFIX: &str = "https://kubernetes.default.svc.";

/// Our authorities, and kubeadm's names for them.
const AUTHORITIES: [(&str, &str); 3] = [
    ("api-ca", "ca"),
    ("ca", "etcd/ca"),
    ("front-proxy-ca", "front-proxy-ca"),
];

/// Settings whose values would not work under kubeadm, although it has their flags.
const UNFIT: [&str; 4] = [
    "controllers",
    "leader-elect",
    "proxy-client-cert-file",
    "proxy-client-key-file",
];

/// Settings that have a field in the configuration, or that kubeadm derives from its `pki` directory.
const COVERED: &[&str] = &[
    "allocate-node-cidrs",
    "api-client-ca-file",
    "cluster-cidr",
    "cluster-name",
    "cluster-signing-cert-file",
    "cluster-signing-key-file",
    "emulated-version",
    "peer-trusted-ca-file",
    "requestheader-",
    "root-ca-file",
    "service-account-issuer",
    "service-account-key-file",
    "service-account-private-key-file",
    "service-account-signing-key-file",
    "service-cluster-ip-range",
    "tls-san",
    "trusted-ca-file",
];

/// kubeadm's files for a cluster. It holds private keys.
pub struct Export {
    /// Contents by path below kubeadm's directory.
    pub(super) files: BTreeMap<String, Vec<u8>>,
    /// The names of the settings that kubeadm's components do not get.
    pub left_out: Vec<String>,
}

impl Export {
    /// Converts what a master shares; `config` supplies the defaults of its settings.
    ///
    /// # Errors
    /// If the master has no usable service account key.
    pub fn of(
        shared: &Shared,
        config: &ServerConfig,
        served: Minor,
    ) -> Result<Export, KubeadmError> {
        let mut export = Export {
            files: BTreeMap::new(),
            left_out: Vec::new(),
        };
        for (ours, theirs) in AUTHORITIES {
            for kind in ["crt", "key"] {
                if let Some(file) = text(shared, &format!("pki/{ours}.{kind}"))? {
                    export.add_file(&format!("{theirs}.{kind}"), &file);
                }
            }
        }
        export.add_service_account_keys(shared)?;
        let mut configuration = networking(shared, config, served);
        let issuers = config.api.options.tokens.service_account_issuer.iter();
        let mut api = Vec::from_iter(issuers.map(|it| argument("service-account-issuer", it)));
        if let Some(file) = text(shared, &format!("pki/{ENCRYPTION_FILE}"))? {
            let path = export.add_file("encryption.yaml", &file);
            api.push(argument("encryption-provider-config", &path));
        }
        let added = pod_ranges(config).1.into_iter();
        export
            .left_out
            .extend(added.map(|range| format!("{range} of cluster-cidr")));
        let mut controllers = Vec::new();
        for (key, mut value) in config::listed(&shared.settings) {
            if COVERED.iter().any(|start| key.starts_with(start)) {
                continue;
            }
            // Paths inside a file would lead nowhere in the pod.
            let is_fit = !UNFIT.contains(&key.as_str()) && !shared.references.contains_key(&value);
            let is_flag_of =
                |it: Component| is_fit && catalog::find(&[it.program()], &key).is_some();
            if is_flag_of(Component::ApiServer) {
                if names_file(&key)
                    && let Some(file) = text(shared, &value)?
                {
                    value = export.add_file(&key, &file);
                }
                api.push(argument(&key, &value));
            } else if is_flag_of(Component::ControllerManager) {
                controllers.push(argument(&key, &value));
            } else {
                export.left_out.push(key);
            }
        }
        configuration[Component::ApiServer.section()]["extraArgs"] = api.into();
        configuration[Component::ControllerManager.section()]["extraArgs"] = controllers.into();
        let document = json::parse(configuration.to_string().into_bytes());
        let document = document.map_err(|why| malformed("kubeadm.yaml", why))?;
        let text = yaml::write(document.root());
        export
            .files
            .insert("kubeadm.yaml".into(), text.into_bytes());
        Ok(export)
    }

    /// `sa.key` signs, and `sa.pub` has the public half of every key that verifies.
    fn add_service_account_keys(&mut self, shared: &Shared) -> Result<(), KubeadmError> {
        let unusable = |why: &dyn ToString| malformed("the service account key", why.to_string());
        let name = shared.settings.get("service-account-key-file");
        let file = text(
            shared,
            name.and_then(|name| name.as_str()).unwrap_or_default(),
        )?;
        let file = &file.ok_or_else(|| unusable(&"the master has none"))?;
        let (mut signing, mut public) = (None, Vec::new());
        for key in PrivateKeyDer::pem_slice_iter(file) {
            let key = key.map_err(|why| unusable(&why))?;
            let parsed = rustls::crypto::ring::sign::any_supported_type(&key);
            let parsed = parsed.map_err(|why| unusable(&why))?;
            public.extend(
                parsed
                    .public_key()
                    .map(|key| x509::pem::encode("PUBLIC KEY", &key)),
            );
            let label = match key {
                PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
                PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
                _ => "PRIVATE KEY",
            };
            signing.get_or_insert_with(|| x509::pem::encode(label, key.secret_der()));
        }
        for key in SubjectPublicKeyInfoDer::pem_slice_iter(file) {
            let key = x509::pem::encode("PUBLIC KEY", &key.map_err(|why| unusable(&why))?);
            if !public.contains(&key) {
                public.push(key);
            }
        }
        let signing = signing.ok_or_else(|| unusable(&"its file has no private key"))?;
        self.files.insert("pki/sa.key".into(), signing.into_bytes());
        self.files
            .insert("pki/sa.pub".into(), public.concat().into_bytes());
        Ok(())
    }

    /// Adds a file to `pki`, which kubeadm mounts into its pods. Returns its path there.
    fn add_file(&mut self, name: &str, contents: &[u8]) -> String {
        self.files.insert(format!("pki/{name}"), contents.to_vec());
        format!("{KUBERNETES_DIR}/pki/{name}")
    }

    /// Writes the files below a directory, readable by their owner alone.
    ///
    /// # Errors
    /// If a file exists or cannot be written.
    pub fn write(&self, dir: &Path) -> Result<(), KubeadmError> {
        for (name, contents) in &self.files {
            let path = dir.join(name);
            files::private_dir(path.parent().unwrap_or(dir))
                .and_then(|()| files::create(&path, contents, files::SECRET))
                .map_err(failed("create", &path))?;
        }
        Ok(())
    }
}

/// A shared file as plain UTF-8, which is all that the stock components read.
fn text(shared: &Shared, name: &str) -> Result<Option<Vec<u8>>, KubeadmError> {
    let text = shared.files.get(name).map(|file| plain_text::decode(file));
    let text = text.transpose().map_err(|why| malformed(name, why))?;
    Ok(text.map(|text| text.as_bytes().to_vec()))
}

/// A ClusterConfiguration with the cluster's names and networks.
fn networking(shared: &Shared, config: &ServerConfig, served: Minor) -> Value {
    let controllers = &config.control_plane.controllers;
    let mut configuration = json!({
        "apiVersion": "kubeadm.k8s.io/v1beta4",
        "kind": "ClusterConfiguration",
        "kubernetesVersion": format!("v{served}.0"),
        "clusterName": controllers.cluster_name,
        "networking": {"serviceSubnet": config.api.service_cluster_ip_range},
        "apiServer": {"certSANs": shared.names},
    });
    let mut issuers = config.api.options.tokens.service_account_issuer.iter();
    if let Some(domain) = issuers.find_map(|it| it.strip_prefix(ISSUER_PREFIX)) {
        configuration["networking"]["dnsDomain"] = domain.into();
    }
    if controllers.allocate_node_cidrs {
        configuration["networking"]["podSubnet"] = pod_ranges(config).0.join(",").into();
    }
    if let Some(url) = &shared.control_plane {
        configuration["controlPlaneEndpoint"] = url.trim_start_matches("https://").into();
    }
    configuration
}

/// The first pod range of each IP family, and the others, which kubeadm does not accept.
fn pod_ranges(config: &ServerConfig) -> (Vec<&str>, Vec<&str>) {
    let mut families = std::collections::BTreeSet::new();
    let ranges = config.control_plane.controllers.cluster_cidr.iter();
    ranges
        .map(String::as_str)
        .partition(|range| families.insert(range.contains(':')))
}

fn argument(name: &str, value: &str) -> Value {
    json!({"name": name, "value": value})
}
