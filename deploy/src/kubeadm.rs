//! Moving a control plane's keys and settings between kubeadm and Trireme. The data moves as an etcd snapshot.
//!
//! - `flags`: the command lines of kubeadm's components, from its static pods or its stored configuration
//! - `stored`: what a snapshot says about its cluster; `left_out`: what an import reports besides flags
//! - `import`: kubeadm's files become [`crate::master::Shared`]; `export`: the reverse

mod export;
mod flags;
mod import;
mod left_out;
mod stored;

use std::path::{Path, PathBuf};

use api::minor::{Minor, major_and_minor};
use thiserror::Error;

use crate::master::MasterError;

pub use export::Export;
pub use import::Import;
pub use stored::{Stored, configured_minor};

/// kubeadm's directory on a control plane machine.
const KUBERNETES_DIR: &str = "/etc/kubernetes";

/// Why a cluster cannot be moved.
#[derive(Debug, Error)]
pub enum KubeadmError {
    /// A file could not be read or written.
    #[error("cannot {action} {path}")]
    File {
        /// The operation that failed.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// Why it failed.
        source: std::io::Error,
    },
    /// A file or object is malformed.
    #[error("{what} cannot be used: {message}")]
    Content {
        /// The file or object.
        what: String,
        /// What is wrong.
        message: String,
    },
    /// Nothing says what the cluster's settings are.
    #[error(
        "{0} is missing, and the snapshot has no readable ConfigMap kube-system/kubeadm-config: copy \
         the directory `manifests` from a control plane machine"
    )]
    NoSettings(PathBuf),
    /// The snapshot is not that of a Kubernetes cluster.
    #[error(
        "the snapshot has no namespace kube-system under /registry: is it of the cluster's etcd?"
    )]
    NotKubernetes,
    /// The keys are of another cluster than the snapshot.
    #[error("{0} is not the CA of the cluster in the snapshot")]
    OtherCluster(PathBuf),
    /// The API server would drop the fields that it does not know.
    #[error(
        "the cluster runs Kubernetes {version}, which is newer than the {} that this release serves: \
         its objects would lose fields",
        Minor::NEWEST
    )]
    Newer {
        /// The cluster's version.
        version: String,
    },
    /// An object is stored in a version that the API server cannot convert.
    #[error(
        "{key} is stored as {api_version}, and would lose fields: on Kubernetes 1.34 or newer, run \
         `kubectl get {kind} -A -o json | kubectl replace -f -`, and save a new snapshot"
    )]
    OldObject {
        /// Its key in etcd.
        key: String,
        /// The stored version.
        api_version: String,
        /// Its kind.
        kind: String,
    },
    /// A flag cannot be carried over.
    #[error("cannot carry over --{name} (--skip-flags {name} leaves it out)")]
    Flag {
        /// Its name.
        name: String,
        /// Why.
        source: Box<MasterError>,
    },
    /// The keys cannot be used.
    #[error(transparent)]
    Master(#[from] MasterError),
    /// The snapshot cannot be read.
    #[error(transparent)]
    Snapshot(#[from] raft_store::backup::BackupError),
}

/// The oldest minor that keeps all fields of a cluster with this version; `None` if it is no version.
fn minor_for(version: &str) -> Result<Option<Minor>, KubeadmError> {
    let Some(needed) = major_and_minor(version) else {
        return Ok(None);
    };
    let suffices = |minor: &Minor| (1, minor.number().into()) >= needed;
    match Minor::ALL.into_iter().find(suffices) {
        None => Err(KubeadmError::Newer {
            version: version.into(),
        }),
        found => Ok(found),
    }
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> KubeadmError {
    let path = path.to_path_buf();
    move |source| KubeadmError::File {
        action,
        path,
        source,
    }
}

fn malformed(what: impl ToString, message: impl ToString) -> KubeadmError {
    KubeadmError::Content {
        what: what.to_string(),
        message: message.to_string(),
    }
}

#[cfg(test)]
mod tests;
