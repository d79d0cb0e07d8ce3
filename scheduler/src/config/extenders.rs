//! Extenders as they are written.

use std::collections::HashSet;
use std::path::PathBuf;
use std::time::Duration;

use api::config::Base64;
use api::field::FieldError;
use api::name;
use client::remote::Source;
use serde::Deserialize;

use super::wire::nanos;
use crate::extenders::Extender;
use crate::views::is_extended;

/// For one call, if nothing is said: 5 s.
const TIMEOUT_NANOS: i64 = 5_000_000_000;

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct WireExtender {
    url_prefix: String,
    filter_verb: String,
    preempt_verb: String,
    prioritize_verb: String,
    weight: i64,
    bind_verb: String,
    #[serde(rename = "enableHTTPS")]
    enable_https: bool,
    tls_config: WireTls,
    #[serde(deserialize_with = "nanos")]
    http_timeout: i64,
    node_cache_capable: bool,
    pub(super) managed_resources: Vec<ManagedResource>,
    ignorable: bool,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct WireTls {
    insecure: bool,
    server_name: String,
    cert_file: String,
    key_file: String,
    ca_file: String,
    cert_data: Option<Base64>,
    key_data: Option<Base64>,
    ca_data: Option<Base64>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ManagedResource {
    pub(super) name: String,
    pub(super) ignored_by_scheduler: bool,
}

/// What stands in the configuration comes before a file that it names.
fn source(data: Option<&Base64>, file: &str) -> Option<Source> {
    let data = data.filter(|data| !data.0.is_empty());
    let data = data.map(|data| Source::Bytes(data.0.clone()));
    data.or_else(|| (!file.is_empty()).then(|| Source::File(PathBuf::from(file))))
}

impl WireExtender {
    /// As it is used.
    pub(super) fn compile(&self) -> Extender {
        let tls = &self.tls_config;
        let ca = source(tls.ca_data.as_ref(), &tls.ca_file);
        let certificate = source(tls.cert_data.as_ref(), &tls.cert_file);
        let nanos = match self.http_timeout {
            0 => TIMEOUT_NANOS,
            nanos => nanos.max(0),
        };
        Extender {
            url: self.url_prefix.clone(),
            filter: self.filter_verb.clone(),
            preempt: self.preempt_verb.clone(),
            prioritize: self.prioritize_verb.clone(),
            weight: self.weight,
            bind: self.bind_verb.clone(),
            timeout: Duration::from_nanos(nanos.unsigned_abs()),
            is_insecure: tls.insecure || (self.enable_https && ca.is_none()),
            server_name: Some(tls.server_name.clone()).filter(|name| !name.is_empty()),
            ca,
            certificate: certificate.zip(source(tls.key_data.as_ref(), &tls.key_file)),
            knows_nodes: self.node_cache_capable,
            resources: self
                .managed_resources
                .iter()
                .map(|one| one.name.clone())
                .collect(),
            is_ignorable: self.ignorable,
        }
    }
}

/// What is wrong with extenders.
pub(super) fn validate(extenders: &[WireExtender], errors: &mut Vec<FieldError>) {
    let mut managed = HashSet::new();
    for (i, extender) in extenders.iter().enumerate() {
        let path = format!("extenders[{i}]");
        if !extender.prioritize_verb.is_empty() && extender.weight <= 0 {
            let detail = "must have a positive weight applied to it";
            errors.push(FieldError::invalid(
                format!("{path}.weight"),
                extender.weight,
                detail,
            ));
        }
        for (j, resource) in extender.managed_resources.iter().enumerate() {
            let field = format!("{path}.managedResources[{j}].name");
            let name = &*resource.name;
            let complaints = name::label_key(name);
            if complaints.is_empty() && !is_extended(name) {
                let detail = "is an invalid extended resource name";
                errors.push(FieldError::invalid(&*field, name, detail));
            }
            for complaint in complaints {
                errors.push(FieldError::invalid(&*field, name, complaint));
            }
            if !managed.insert(name) {
                let detail = "duplicate extender managed resource name";
                errors.push(FieldError::invalid(field, name, detail));
            }
        }
    }
    let binders = extenders
        .iter()
        .filter(|one| !one.bind_verb.is_empty())
        .count();
    if binders > 1 {
        let found = format!("found {binders} extenders implementing bind");
        let detail = "only one extender can implement bind";
        errors.push(FieldError::invalid("extenders", &*found, detail));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use client::remote::Source;

    use crate::config::{API_VERSION, Config};

    fn parse(extenders: &str) -> Result<Config, String> {
        let text = format!(
            "apiVersion: {API_VERSION}\nkind: KubeSchedulerConfiguration\nextenders: {extenders}"
        );
        Config::parse(&text).map_err(|error| error.0)
    }

    #[test]
    fn an_extender_is_read_with_its_certificates_and_resources() {
        let config = parse(
            "[{urlPrefix: 'https://e/s', filterVerb: filter, enableHTTPS: true, httpTimeout: 100ms,
              tlsConfig: {caFile: /ca, keyFile: /key, certData: Y2VydA==},
              managedResources: [{name: example.com/a, ignoredByScheduler: true}, {name: example.com/b}]},
             {urlPrefix: 'https://e/t', enableHTTPS: true}]",
        );
        let config = config.unwrap();
        let [one, other] = &config.extenders[..] else {
            panic!("two extenders")
        };
        assert_eq!(one.timeout, Duration::from_millis(100));
        assert_eq!(one.ca, Some(Source::File("/ca".into())));
        let shown = (Source::Bytes(b"cert".to_vec()), Source::File("/key".into()));
        assert_eq!(one.certificate, Some(shown));
        assert!(!one.is_insecure && other.is_insecure);
        assert_eq!(one.resources.len(), 2);
        assert_eq!(config.profiles[0].fit.ignored, ["example.com/a"]);
        assert_eq!(other.timeout, Duration::from_secs(5));
    }

    #[test]
    fn what_is_wrong_with_extenders_is_said() {
        for (extenders, want) in [
            (
                "[{prioritizeVerb: p}]",
                "extenders[0].weight: Invalid value: 0: must have a positive weight applied to it",
            ),
            (
                "[{managedResources: [{name: cpu}]}]",
                "extenders[0].managedResources[0].name: Invalid value: \"cpu\": is an invalid extended resource name",
            ),
            (
                "[{bindVerb: b}, {bindVerb: b}]",
                "extenders: Invalid value: \"found 2 extenders implementing bind\": only one extender can implement bind",
            ),
            (
                "[{url: u}]",
                "strict decoding error: unknown field \"extenders[0].url\"",
            ),
        ] {
            assert_eq!(parse(extenders).unwrap_err(), want);
        }
    }
}
