//! What a snapshot says about its cluster: kubeadm's configuration, and the CA that the API servers trusted.

use api::codec::yaml::Scalars;
use api::codec::{json, protobuf};
use raft_store::backup::Source;
use serde_yaml_ng::Value;

use super::{KubeadmError, malformed};
use crate::yaml;

const CONFIGURATION: &str = "/registry/configmaps/kube-system/kubeadm-config";
const AUTHENTICATION: &str = "/registry/configmaps/kube-system/extension-apiserver-authentication";
const NAMESPACE: &str = "/registry/namespaces/kube-system";

/// Facts from a snapshot. One whose ConfigMap is absent or encrypted is `None`.
#[derive(Debug, Default)]
pub struct Stored {
    /// kubeadm's ClusterConfiguration.
    pub(super) configuration: Option<Value>,
    /// The CAs of client certificates, as PEM.
    pub(super) client_cas: Option<String>,
}

impl Stored {
    /// Reads a whole snapshot.
    ///
    /// # Errors
    /// If it is unreadable or not that of a Kubernetes cluster.
    pub fn read(source: &mut dyn Source) -> Result<Stored, KubeadmError> {
        let (mut stored, mut is_kubernetes) = (Stored::default(), false);
        while source.next_lease()?.is_some() {}
        while let Some(entry) = source.next_key()? {
            is_kubernetes |= entry.key == NAMESPACE;
            if entry.key == AUTHENTICATION {
                stored.client_cas = datum(AUTHENTICATION, &entry.value, "client-ca-file")?;
            } else if entry.key == CONFIGURATION
                && let Some(text) = datum(CONFIGURATION, &entry.value, "ClusterConfiguration")?
            {
                let parsed = yaml::value(text.as_bytes(), Scalars::Kubernetes);
                stored.configuration = Some(parsed.map_err(|why| malformed(CONFIGURATION, why))?);
            }
        }
        is_kubernetes
            .then_some(stored)
            .ok_or(KubeadmError::NotKubernetes)
    }
}

/// One entry of a stored ConfigMap's `data`.
fn datum(key: &str, value: &[u8], name: &str) -> Result<Option<String>, KubeadmError> {
    if value.starts_with(b"k8s:enc:") {
        return Ok(None);
    }
    let schema = api::schema::kind("", "v1", "ConfigMap");
    let map = match schema.filter(|_| value.starts_with(protobuf::MAGIC)) {
        Some(schema) => {
            let envelope = protobuf::Envelope::open(value).map_err(|why| malformed(key, why))?;
            protobuf::decode(envelope.raw, schema).map_err(|why| malformed(key, why))?
        }
        None => json::parse(value.to_vec()).map_err(|why| malformed(key, why))?,
    };
    let text = map.root().text(&["data", name]);
    Ok((!text.is_empty()).then(|| text.to_string()))
}
