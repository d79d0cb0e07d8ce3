//! What a snapshot says about its cluster: kubeadm's configuration, and the CA that the API servers trusted.

use api::codec::yaml::Scalars;
use api::codec::{json, protobuf};
use api::minor::Minor;
use raft_store::backup::Source;
use serde_json::Value;

use super::{KubeadmError, malformed, minor_for};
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
    /// If it is unreadable, is not that of a Kubernetes cluster, or has an object that would lose fields.
    pub fn read(source: &mut dyn Source) -> Result<Stored, KubeadmError> {
        let (mut stored, mut is_kubernetes) = (Stored::default(), false);
        while source.next_lease()?.is_some() {}
        while let Some(entry) = source.next_key()? {
            is_kubernetes |= entry.key == NAMESPACE;
            check_version(&entry.key, &entry.value)?;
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

/// The minor that the cluster needs, if this entry of a snapshot is kubeadm's configuration and is readable.
///
/// # Errors
/// If the cluster is newer than this release serves.
pub fn configured_minor(key: &[u8], value: &[u8]) -> Result<Option<Minor>, KubeadmError> {
    if key == CONFIGURATION.as_bytes()
        && let Ok(Some(text)) = datum(CONFIGURATION, value, "ClusterConfiguration")
        && let Ok(configuration) = yaml::value(text.as_bytes(), Scalars::Kubernetes)
    {
        return minor_for(
            configuration["kubernetesVersion"]
                .as_str()
                .unwrap_or_default(),
        );
    }
    Ok(None)
}

/// An object stays in the version of its last write, however often the cluster was upgraded.
pub(super) fn check_version(key: &[u8], value: &[u8]) -> Result<(), KubeadmError> {
    match protobuf::Envelope::open(value) {
        Ok(it) if api::convert::is_unconvertible(it.api_version, it.kind) => {
            Err(KubeadmError::OldObject {
                key: String::from_utf8_lossy(key).into_owned(),
                api_version: it.api_version.into(),
                kind: it.kind.into(),
            })
        }
        _ => Ok(()),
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
