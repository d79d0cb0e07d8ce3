//! Kubernetes' TracingConfiguration, of the API server and the kubelet.

use api::config::{self, ConfigError};
use api::field::FieldError;

use super::endpoint::Endpoint;

const API_VERSIONS: [&str; 3] = [
    "apiserver.config.k8s.io/v1",
    "apiserver.config.k8s.io/v1beta1",
    "apiserver.config.k8s.io/v1alpha1",
];

#[derive(Clone, Default, serde::Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct TracingConfiguration {
    /// A gRPC target; empty for the default.
    pub(super) endpoint: String,
    pub(super) sampling_rate_per_million: i32,
}

impl TracingConfiguration {
    pub(super) fn decode(file: &[u8]) -> Result<Self, ConfigError> {
        config::decode(file, "TracingConfiguration", &API_VERSIONS)
    }

    pub(super) fn validated(self) -> Result<Self, ConfigError> {
        let errors = self.rate_error().into_iter().chain(self.endpoint_error());
        config::validated(&Vec::from_iter(errors))?;
        Ok(self)
    }

    fn rate_error(&self) -> Option<FieldError> {
        let rate = i64::from(self.sampling_rate_per_million);
        let detail = match rate {
            ..0 => "sampling rate must be positive",
            0..=1_000_000 => return None,
            _ => "sampling rate per million must be less than or equal to one million",
        };
        Some(FieldError::invalid("samplingRatePerMillion", rate, detail))
    }

    fn endpoint_error(&self) -> Option<FieldError> {
        let detail = match self.endpoint.split_once("://") {
            None if self.endpoint.is_empty() => return None,
            None | Some(("dns" | "unix" | "unix-abstract", _)) => {
                Endpoint::parse(&self.endpoint, false).err()?.to_string()
            }
            Some((scheme, _)) => format!(
                "unsupported scheme: {scheme}.  Options are none, dns, unix, or unix-abstract.  \
                 See https://github.com/grpc/grpc/blob/master/doc/naming.md"
            ),
        };
        let without_password = self.endpoint.rsplit('@').next().unwrap_or_default();
        Some(FieldError::invalid("endpoint", without_password, detail))
    }
}
