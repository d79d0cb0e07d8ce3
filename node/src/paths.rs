//! The locations of a pod's files. They are the kubelet's, because manifests and log collectors
//! hard-code them.

use std::path::PathBuf;

use client::View;
use k8s_openapi::api::core::v1::Pod;

use crate::config::Config;

impl Config {
    pub(crate) fn pods_dir(&self) -> PathBuf {
        self.root_dir.join("pods")
    }

    pub(crate) fn pod_dir(&self, uid: &str) -> PathBuf {
        self.pods_dir().join(uid)
    }

    pub(crate) fn pod_log_dir(&self, pod: &Pod) -> PathBuf {
        let name = format!("{}_{}_{}", pod.namespace(), pod.name(), pod.uid());
        self.log_dir.join("pods").join(name)
    }

    /// The log of one run of a container.
    pub(crate) fn container_log(&self, pod: &Pod, container: &str, attempt: u32) -> PathBuf {
        let directory = self.pod_log_dir(pod).join(container);
        directory.join(format!("{attempt}.log"))
    }

    /// The host file behind the `terminationMessagePath` of one run of a container.
    pub(crate) fn termination_log(&self, uid: &str, container: &str, attempt: u32) -> PathBuf {
        let directory = self.pod_dir(uid).join("containers").join(container);
        directory.join(attempt.to_string())
    }
}
