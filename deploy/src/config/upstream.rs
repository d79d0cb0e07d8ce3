//! Settings with the names, syntax and errors of upstream's flags, so that each role takes the command line of
//! kubeadm's static pod.
//!
//! A value either works, or is accepted with a notice that the role logs at start, or is a [`Problem`]. A value that
//! restricts access is never merely a notice.
//!
//! - `api`, `component`, `etcd`: the settings of an API server, of the controller manager and scheduler, and of a store
//! - `catalog`: all of upstream's names, also those that are no settings
//! - `access`: how the settings of authentication and authorization depend on each other
//! - `standalone`: further settings of an API server outside a master; `tokens`: those of service account tokens
//! - `tuning`, `workers`: further settings of the controllers
//! - `gates`, `plugins`, `runtime`, `tls`, `values`: the syntax and meaning of single settings

mod access;
mod api;
pub(crate) mod catalog;
mod component;
mod etcd;
mod gates;
mod plugins;
mod runtime;
mod standalone;
pub(super) mod tls;
mod tokens;
mod tuning;
mod values;
mod workers;

use std::net::IpAddr;

use super::Problem;
use super::declare::settings;
use super::kind::kinds;
pub use api::ApiOptions;
pub use component::ComponentOptions;
pub use etcd::StandaloneStoreConfig;
use gates::Gate;
pub use standalone::StandaloneApiOptions;
use tls::{CipherSuite, TlsVersion};
pub use tokens::TokenOptions;
pub use tuning::TuningOptions;
pub use values::GoDuration;
pub use values::parse_bool;
pub use workers::WorkerOptions;

kinds!(text, Single:
    GoDuration = "TIME", values::PortRange = "LOW-HIGH", TlsVersion = "VERSION", CipherSuite = "SUITE",
    values::EmulatedVersion = "VERSION", Gate = "NAME=BOOL", runtime::Switch = "KEY=BOOL"
);

settings! {
    /// The settings that all of Kubernetes' components have.
    pub struct CommonOptions;

    section "All components" {
        /// The address of the API, in place of `listen-api-url`. In a controller manager or scheduler, it opens
        /// [the HTTPS port](#standalone-processes).
        pub bind_address: Option<IpAddr>, scope: Local, shown_default: "`0.0.0.0`";
        /// The port of the API, in place of `listen-api-url`. In a controller manager or scheduler, it opens the HTTPS
        /// port.
        pub secure_port: Option<u16>, value_name: "PORT", scope: Local,
            shown_default: "`6443`; `10257` in a controller manager, `10259` in a scheduler";
        /// The oldest TLS version of that port: `VersionTLS12` or `VersionTLS13`. The store's ports are not affected.
        tls_min_version: Option<TlsVersion>, shown_default: "`VersionTLS12`";
        /// Its TLS 1.2 cipher suites, by Go's names. Only those with ECDHE and GCM or ChaCha20 are ever offered.
        tls_cipher_suites: Vec<CipherSuite>, shown_default: "all";
        /// Has no effect: `/debug/pprof` is not served.
        profiling: Option<bool>;
    },
    include {
        /// Feature gates and verbosity.
        pub base: BaseOptions;
    },
}

settings! {
    /// The part of [`CommonOptions`] that a node has too.
    pub struct BaseOptions;

    section "All components" {
        /// `NAME=BOOL,…`, also on a node. `MutatingAdmissionPolicy` and `PodTopologyLabelsAdmission` can be turned off.
        /// [Some gates](upstream-flags.md#feature-gates) have no effect, nor do a node's on a master. The rest are locked
        /// to their defaults in the served Kubernetes minor.
        feature_gates: Vec<Gate>, scope: SharedWithTrials;
        /// klog's verbosity, also on a node, unless `log-level` is set: 4 is `debug`, and 6 is `trace`.
        v: Option<u32>, scope: Local, shown_default: "`0`";
    },
}

impl BaseOptions {
    /// Derives the log level from `v`, unless `log-level` is given.
    pub(super) fn set_log_level(&self, level: &mut String, is_given: &dyn Fn(&str) -> bool) {
        set_log_level(self.v, level, is_given);
    }

    pub(super) fn problems(&self) -> Vec<Problem> {
        gates::problems(&self.feature_gates, false)
    }

    pub(super) fn node_problems(&self) -> Vec<Problem> {
        gates::problems(&self.feature_gates, true)
    }

    /// Lines to log at start, about gates that have no effect.
    pub fn notices(&self) -> Vec<String> {
        gates::notices(&self.feature_gates)
    }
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

    fn notices(&self) -> Vec<String> {
        let mut notices = self.base.notices();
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

/// The problems among checks, each a setting, whether it is valid, and the message if not.
pub(super) fn failed_checks<'a>(
    checks: impl IntoIterator<Item = (&'static str, bool, &'a str)>,
) -> Vec<Problem> {
    let failed = checks.into_iter().filter(|(_, holds, _)| !holds);
    failed.map(|(key, _, why)| problem(key, why)).collect()
}

#[cfg(test)]
mod tests;
