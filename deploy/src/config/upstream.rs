//! Settings with the names, syntax and errors of upstream's flags, so that each role takes the command line of
//! kubeadm's static pod.
//!
//! A value either works, or is accepted with a notice that the role logs at start, or is a [`Problem`]. A value that
//! restricts access is never merely a notice.
//!
//! - `api`, `component`, `etcd`: the settings of an API server, of the controller manager and scheduler, and of a store
//! - `access`: how the settings of authentication and authorization depend on each other
//! - `standalone`: further settings of an API server outside a master
//! - `gates`, `plugins`, `runtime`, `tls`, `values`: the syntax and meaning of single settings

mod access;
mod api;
mod component;
mod etcd;
mod gates;
mod plugins;
mod runtime;
mod standalone;
mod tls;
mod values;

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::Problem;
use super::values::texts;
pub use api::ApiOptions;
pub use component::ComponentOptions;
pub use etcd::StandaloneStoreConfig;
use gates::Gate;
pub use standalone::StandaloneApiOptions;
use tls::{CipherSuite, TlsVersion};
pub use values::GoDuration;
use values::optional;

/// The settings that all of Kubernetes' components have.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct CommonOptions {
    /// The address to serve HTTPS on.
    #[serde(with = "optional")]
    pub bind_address: Option<IpAddr>,
    /// The port to serve HTTPS on.
    #[serde(with = "optional")]
    pub secure_port: Option<u16>,
    #[serde(with = "optional")]
    tls_min_version: Option<TlsVersion>,
    #[serde(with = "texts")]
    tls_cipher_suites: Vec<CipherSuite>,
    #[serde(with = "texts")]
    feature_gates: Vec<Gate>,
    #[serde(with = "optional")]
    profiling: Option<bool>,
    #[serde(with = "optional")]
    v: Option<u32>,
}

impl CommonOptions {
    /// Whether TLS 1.2 is rejected.
    pub fn requires_tls13(&self) -> bool {
        self.tls_min_version == Some(TlsVersion::Tls13)
    }

    /// The IANA names of the allowed cipher suites; empty allows all.
    pub fn cipher_suites(&self) -> Vec<String> {
        self.tls_cipher_suites
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    /// Derives the log level from `v`, unless `log-level` is given.
    pub(super) fn set_log_level(&self, level: &mut String, is_given: &dyn Fn(&str) -> bool) {
        set_log_level(self.v, level, is_given);
    }

    fn problems(&self) -> Vec<Problem> {
        gates::problems(&self.feature_gates)
    }

    fn notices(&self) -> Vec<String> {
        let mut notices = gates::notices(&self.feature_gates);
        notices.extend(tls::notices(self.tls_min_version, &self.tls_cipher_suites));
        if self.profiling == Some(true) {
            notices.push("profiling=true has no effect: /debug/pprof is not served".into());
        }
        notices
    }
}

/// klog's debug messages begin at 4, and its dumps of requests at 6.
fn set_log_level(verbosity: Option<u32>, level: &mut String, is_given: &dyn Fn(&str) -> bool) {
    // A filter, unlike a bare level, leaves the libraries quiet.
    let derived = match verbosity {
        None | Some(0..=3) => return,
        Some(4 | 5) => "debug,openraft=error",
        Some(_) => "trace,openraft=error",
    };
    if !is_given("log-level") {
        derived.clone_into(level);
    }
}

fn problem(key: &'static str, message: impl Into<String>) -> Problem {
    Problem {
        key,
        message: message.into(),
    }
}

#[cfg(test)]
mod tests;
