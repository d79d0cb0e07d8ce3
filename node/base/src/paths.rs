//! The locations of a pod's files. They are the kubelet's, because manifests and log collectors
//! hard-code them.

use std::path::PathBuf;

use client::View;
use k8s_openapi::api::core::v1::Pod;
use ring::digest::{SHA256, digest};

use crate::config::Config;

impl Config {
    /// The parent of every [`Self::pod_dir`].
    pub fn pods_dir(&self) -> PathBuf {
        self.root_dir.join("pods")
    }

    /// Holds small state files that survive a reboot.
    pub fn checkpoints_dir(&self) -> PathBuf {
        self.root_dir.join("checkpoints")
    }

    /// Holds the sockets and state of drivers, and staged volumes.
    pub fn plugins_dir(&self) -> PathBuf {
        self.root_dir.join("plugins")
    }

    /// Holds the registration sockets of CSI and DRA drivers.
    pub fn plugins_registry_dir(&self) -> PathBuf {
        self.root_dir.join("plugins_registry")
    }

    /// Holds the sockets of device plugins, and the one on which they register.
    pub fn device_plugins_dir(&self) -> PathBuf {
        self.root_dir.join("device-plugins")
    }

    /// Holds a pod's volumes and generated files.
    pub fn pod_dir(&self, uid: &str) -> PathBuf {
        self.pods_dir().join(uid)
    }

    /// Holds a directory for each of the pod's containers.
    pub fn pod_log_dir(&self, pod: &Pod) -> PathBuf {
        let name = format!("{}_{}_{}", pod.namespace(), pod.name(), pod.uid());
        self.log_dir.join("pods").join(name)
    }

    /// The log of one run of a container.
    pub fn container_log(&self, pod: &Pod, container: &str, attempt: u32) -> PathBuf {
        let directory = self.pod_log_dir(pod).join(container);
        directory.join(format!("{attempt}.log"))
    }

    /// The parent of a pod's emptyDir volumes.
    pub fn empty_dirs(&self, uid: &str) -> PathBuf {
        self.pod_dir(uid).join("volumes/kubernetes.io~empty-dir")
    }

    /// The source of a pod's `/etc/hosts`.
    pub fn hosts_file(&self, uid: &str) -> PathBuf {
        self.pod_dir(uid).join("etc-hosts")
    }

    /// Holds every [`Self::termination_log`] of a pod.
    pub fn termination_logs(&self, uid: &str) -> PathBuf {
        self.pod_dir(uid).join("containers")
    }

    /// The host file behind the `terminationMessagePath` of one run of a container.
    pub fn termination_log(&self, uid: &str, container: &str, attempt: u32) -> PathBuf {
        let directory = self.termination_logs(uid).join(container);
        directory.join(attempt.to_string())
    }
}

/// The hexadecimal hash from which Kubernetes derives names and paths of CSI volumes.
pub fn sha256(text: &str) -> String {
    hex::encode(digest(&SHA256, text.as_bytes()))
}
