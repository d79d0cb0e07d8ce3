//! The flags of kube-controller-manager and kube-scheduler for their HTTPS port, which serves health and metrics.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use super::{CommonOptions, problem};
use crate::config::Problem;
use crate::config::declare::settings;

settings! {
    /// Part of the settings of a standalone controller manager or scheduler.
    pub struct ComponentOptions;

    include {
        /// The settings that all components have.
        pub common: CommonOptions;
    },
    section "HTTPS" {
        /// The serving certificate for health and metrics.
        pub tls_cert_file: Option<PathBuf>, shown_default: "self-signed";
        /// The private key of `tls-cert-file`.
        pub tls_private_key_file: Option<PathBuf>;
        /// The CA bundle that verifies client certificates.
        pub client_ca_file: Option<PathBuf>;
        /// Has no effect: identity headers are never trusted on this port.
        requestheader_client_ca_file: Option<PathBuf>;
        /// The credentials for TokenReviews. Without them, tokens are ignored.
        pub authentication_kubeconfig: Option<PathBuf>;
        /// The credentials for SubjectAccessReviews. Without them, only `system:masters` may read the metrics.
        pub authorization_kubeconfig: Option<PathBuf>;
    },
}

impl ComponentOptions {
    /// The address of the HTTPS port. It is served only if `bind-address` or `secure-port` is set.
    pub fn address(&self, default_port: u16) -> Option<SocketAddr> {
        match (self.common.bind_address, self.common.secure_port) {
            (None, None) | (_, Some(0)) => None,
            (address, port) => Some(SocketAddr::new(
                address.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
                port.unwrap_or(default_port),
            )),
        }
    }

    /// Lines to log at start, about values that have no effect.
    pub fn notices(&self) -> Vec<String> {
        let mut notices = self.common.notices();
        if self.requestheader_client_ca_file.is_some() {
            notices.push("requestheader-client-ca-file has no effect: identity headers are never trusted here".into());
        }
        notices
    }

    pub(crate) fn problems(&self) -> Vec<Problem> {
        let mut problems = self.common.base.problems();
        if self.tls_cert_file.is_some() != self.tls_private_key_file.is_some() {
            problems.push(problem(
                "tls-cert-file",
                "set both this and tls-private-key-file, or neither",
            ));
        }
        problems
    }
}
