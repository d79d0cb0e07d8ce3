//! The flags of kube-apiserver that envtest and kwokctl pass. Only a standalone API server takes them.

use std::path::PathBuf;

use super::{ApiOptions, problem};
use crate::config::declare::settings;
use crate::config::{ApiConfig, Problem};

/// A concurrency limit that no server reaches.
const UNLIMITED_SEATS: u32 = 1_000_000;

settings! {
    /// Part of the settings of `trireme apiserver`.
    pub struct StandaloneApiOptions;

    section "Standalone API server" {
        /// The directory of `apiserver.crt` and `apiserver.key`, unless `tls-cert-file` is set. If both are missing, a
        /// self-signed pair is created.
        pub cert_dir: Option<PathBuf>, value_name: "DIR";
        /// The prefix of all keys. Any but the default is rejected.
        etcd_prefix: Option<String>, value_name: "PREFIX", shown_default: "`/registry`";
        /// The only admission plugins to run, in place of `enable-` and `disable-admission-plugins`.
        admission_control: Option<String>, value_name: "PLUGIN,...";
        /// With `false`, an in-flight limit of 0 means no limit. Requests are still classified.
        enable_priority_and_fairness: Option<bool>, shown_default: "`true`";
        /// Any type but the default is logged, and has no effect.
        endpoint_reconciler_type: Option<String>, value_name: "TYPE", shown_default: "`lease`";
    },
}

impl StandaloneApiOptions {
    /// Lines to log at start, about values that have no effect.
    pub fn notices(&self) -> Vec<String> {
        let mut notices = Vec::new();
        if self.enable_priority_and_fairness == Some(false) {
            notices.push("enable-priority-and-fairness=false only makes an in-flight limit of 0 mean no limit".into());
        }
        if let Some(kind) = self
            .endpoint_reconciler_type
            .as_deref()
            .filter(|kind| *kind != "lease")
        {
            notices.push(format!(
                "endpoint-reconciler-type={kind} has no effect: the Service kubernetes follows the servers' leases"
            ));
        }
        notices
    }

    /// Translates the flags into the settings that every API server has. It clears `cert_dir` if a certificate is
    /// set, and `admission_control` once that is translated.
    pub(crate) fn apply(&mut self, api: &mut ApiConfig) {
        if api.tls_cert_file.is_some() || api.tls_private_key_file.is_some() {
            self.cert_dir = None;
        }
        if let Some(dir) = &self.cert_dir {
            api.tls_cert_file = Some(dir.join("apiserver.crt"));
            api.tls_private_key_file = Some(dir.join("apiserver.key"));
        }
        if self.enable_priority_and_fairness == Some(false) {
            let limits = [
                &mut api.max_requests_inflight,
                &mut api.max_mutating_requests_inflight,
            ];
            for limit in limits.into_iter().filter(|limit| **limit == 0) {
                *limit = UNLIMITED_SEATS;
            }
        }
        let options = &mut api.options;
        if options.enable_admission_plugins.is_empty()
            && options.disable_admission_plugins.is_empty()
            && let Some(list) = self.admission_control.take()
        {
            let names: Vec<&str> = list.split(',').filter(|name| !name.is_empty()).collect();
            let others = ApiOptions::admission_plugins().filter(|name| !names.contains(name));
            options.disable_admission_plugins = others.map(String::from).collect();
            options.enable_admission_plugins = names.into_iter().map(String::from).collect();
        }
    }

    pub(crate) fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        if self.admission_control.is_some() {
            let message = "admission-control and enable-admission-plugins/disable-admission-plugins flags are \
                           mutually exclusive";
            problems.push(problem("admission-control", message));
        }
        if self
            .etcd_prefix
            .as_ref()
            .is_some_and(|prefix| prefix.trim_matches('/') != "registry")
        {
            problems.push(problem(
                "etcd-prefix",
                "only /registry is supported: give each cluster its own store",
            ));
        }
        if !matches!(
            self.endpoint_reconciler_type.as_deref(),
            None | Some("lease" | "master-count" | "none")
        ) {
            problems.push(problem(
                "endpoint-reconciler-type",
                "use lease, master-count or none",
            ));
        }
        problems
    }
}
