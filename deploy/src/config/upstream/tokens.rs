//! The settings of service account tokens.

use std::ops::RangeInclusive;
use std::time::Duration;

use api::url::Url;

use super::{GoDuration, failed_checks};
use crate::config::Problem;
use crate::config::declare::settings;

const MAX_EXPIRATIONS: RangeInclusive<Duration> =
    Duration::from_secs(3600)..=Duration::from_secs(1 << 32);

settings! {
    /// Part of the settings of an API server.
    pub struct TokenOptions;

    section "Authentication" {
        /// The issuers of service account tokens. New tokens name the first, and all are accepted; see
        /// [workload identity](../operate/security.md#workload-identity).
        pub service_account_issuer: Vec<String> = "https://kubernetes.default.svc.cluster.local",
            value_name: "URL,...", change: Change::BREAKS_TOKENS;
        /// The audiences that the API accepts, and the default audiences of new tokens.
        api_audiences: Vec<String>, value_name: "AUDIENCE,...", change: Change::BREAKS_TOKENS,
            shown_default: "`service-account-issuer`";
        /// The HTTPS URL of the public keys, for the discovery document.
        pub service_account_jwks_uri: Option<String>, value_name: "URL",
            shown_default: "`/openid/v1/jwks` on the advertised address";
        /// The longest lifetime of a requested token, from `1h`; 0 is no limit.
        pub service_account_max_token_expiration: GoDuration = 0;
        /// Whether the default tokens of pods stay valid for a year, despite that limit, for clients that never
        /// reload them. A limit below 3607 s, such as `1h`, turns this off.
        pub service_account_extend_token_expiration: bool = true;
    },
}

impl TokenOptions {
    /// The issuer of new tokens.
    pub fn issuer(&self) -> &str {
        self.service_account_issuer.first().map_or("", |it| it)
    }

    /// The audiences that the API accepts in tokens.
    pub fn audiences(&self) -> Vec<String> {
        match self.api_audiences.is_empty() {
            true => self.service_account_issuer.clone(),
            false => self.api_audiences.clone(),
        }
    }

    pub(super) fn problems(&self) -> Vec<Problem> {
        let issuers = &self.service_account_issuer;
        let is_https = |text: &String| Url::parse(text).is_ok_and(|url| url.scheme == "https");
        let longest = self.service_account_max_token_expiration.0;
        failed_checks([
            (
                "service-account-issuer",
                !issuers.is_empty(),
                "should not be an empty string",
            ),
            (
                "service-account-issuer",
                (1..issuers.len()).all(|at| !issuers[..at].contains(&issuers[at])),
                "an issuer is already specified: list each once",
            ),
            (
                "service-account-jwks-uri",
                self.service_account_jwks_uri
                    .iter()
                    .all(|uri| uri.is_empty() || is_https(uri)),
                "must be a valid URL, and requires https scheme",
            ),
            (
                "service-account-max-token-expiration",
                longest.is_zero() || MAX_EXPIRATIONS.contains(&longest),
                "must be between 1 hour and 2^32 seconds",
            ),
        ])
    }
}
