//! The settings of authentication and authorization that kube-apiserver checks against each other. Checks that need
//! the contents of a file are made where the file is read.

use super::problem;
use crate::config::{ApiConfig, Problem};

const OIDC_WITHOUT_ISSUER: &str =
    "the oidc-* settings have no effect without oidc-issuer-url and oidc-client-id";
const ANONYMOUS_WITH_ALWAYS_ALLOW: &str = "AnonymousAuth is not allowed with the AlwaysAllow authorizer. Resetting \
    AnonymousAuth to false. Health checks now need credentials, and no machine can join: use another authorizer";

impl ApiConfig {
    /// Whether `anonymous-auth` is in effect. As upstream, `AlwaysAllow` in `authorization-mode` turns it off.
    pub fn allows_anonymous(&self) -> bool {
        self.anonymous_auth
            && !self
                .authorization_mode
                .iter()
                .any(|mode| mode == "AlwaysAllow")
    }

    /// Lines to log at start, about values that have no effect.
    pub fn notices(&self) -> Vec<String> {
        let mut notices = self.options.notices();
        if self.anonymous_auth && !self.allows_anonymous() {
            notices.push(ANONYMOUS_WITH_ALWAYS_ALLOW.into());
        }
        if self.oidc_issuer_url.is_none() && self.has_oidc_details() {
            notices.push(OIDC_WITHOUT_ISSUER.into());
        }
        let modes = &self.authorization_mode;
        if (1..modes.len()).any(|at| modes[..at].contains(&modes[at])) {
            notices.push(format!(
                "authorization-mode {modes:?} has mode specified more than once"
            ));
        }
        for (kind, headers, standard) in [
            (
                "username-headers",
                &self.requestheader_username_headers,
                "X-Remote-User",
            ),
            (
                "uid-headers",
                &self.requestheader_uid_headers,
                "X-Remote-Uid",
            ),
            (
                "group-headers",
                &self.requestheader_group_headers,
                "X-Remote-Group",
            ),
            (
                "extra-headers-prefix",
                &self.requestheader_extra_headers_prefix,
                "X-Remote-Extra-",
            ),
        ] {
            if !headers.is_empty() && !headers.iter().any(|one| one.eq_ignore_ascii_case(standard))
            {
                notices.push(format!(
                    "requestheader-{kind} lacks {standard}: API aggregation will not work"
                ));
            }
        }
        notices
    }

    /// A file would override the flags in silence, also those that restrict access, such as `oidc-required-claim`.
    pub(crate) fn oidc_conflict(&self) -> Option<Problem> {
        let has_flags = self.oidc_issuer_url.is_some() || self.has_oidc_details();
        (has_flags && self.authentication_config.is_some()).then(|| {
            problem(
                "authentication-config",
                "authentication-config file and oidc-* flags are mutually exclusive: set one or the other, not both",
            )
        })
    }

    fn has_oidc_details(&self) -> bool {
        let default = Self::default();
        self.oidc_ca_file.is_some()
            || self.oidc_username_claim != default.oidc_username_claim
            || self.oidc_username_prefix.is_some()
            || self.oidc_groups_claim.is_some()
            || self.oidc_groups_prefix.is_some()
            || self.oidc_signing_algs != default.oidc_signing_algs
            || !self.oidc_required_claim.is_empty()
    }
}
