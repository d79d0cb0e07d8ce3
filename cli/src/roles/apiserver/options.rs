//! The settings that follow kube-apiserver's flags, as the library takes them.

use std::time::Duration;

use anyhow::{Result, anyhow};
use apiserver::allocation;
use apiserver::start::Options;
use apiserver::tls::Policy;
use apiserver_access::admission::{
    DefaultTolerationSeconds, ManifestDirectory, PodSecurityConfig, PodSecurityMode, Selection,
};
use apiserver_access::authentication::jwt::PublicKey;
use deploy::config::values::PodSecurity;
use deploy::config::{ApiConfig, CommonOptions};
use seams::Seams;

use super::{read, wrong};

/// The server's own writes have the same deadline, and must outlast an election.
const REQUEST_TIMEOUT_MIN: Duration = Duration::from_secs(5);

pub(crate) fn tls_policy(options: &CommonOptions) -> Policy {
    Policy {
        requires_tls13: options.requires_tls13(),
        cipher_suites: options.cipher_suites(),
    }
}

pub(super) fn api(
    config: &ApiConfig,
    mut pod_security: PodSecurityConfig,
    manifests: Vec<ManifestDirectory>,
) -> Options {
    let options = &config.options;
    pod_security.mode = match config.pod_security {
        Some(PodSecurity::Enforce) => PodSecurityMode::Enforce,
        Some(PodSecurity::Warn) => PodSecurityMode::Warn,
        None if config.confines_tenants => PodSecurityMode::EnforceOnceFinalized,
        Some(PodSecurity::Off) | None => PodSecurityMode::Off,
    };
    Options {
        admission: Selection {
            enabled: options.enable_admission_plugins.clone(),
            disabled: options.disabled_admission_plugins(),
            rejects_privileged: !options.allow_privileged,
            allocates_pod_ranges: config.allocates_pod_ranges,
            restricts_external_ips: config.confines_tenants,
            pod_security,
            manifests,
            toleration_seconds: DefaultTolerationSeconds {
                not_ready: options.default_not_ready_toleration_seconds,
                unreachable: options.default_unreachable_toleration_seconds,
            },
        },
        disabled_resources: options.disabled_resources(),
        request_timeout: options.request_timeout.0.max(REQUEST_TIMEOUT_MIN),
        event_ttl: options.event_ttl.0,
        max_staleness: config.max_staleness.0.map(|span| span.0),
        network_policy: config.network_policy,
    }
}

pub(crate) fn services(config: &ApiConfig) -> Result<allocation::Settings> {
    let settings = allocation::Settings::of_blocks(&config.service_cluster_ip_range);
    Ok(allocation::Settings {
        node_ports: config.options.node_ports(),
        ..settings.map_err(|why| anyhow!("service-cluster-ip-range: {why}"))?
    })
}

/// The keys of `service-account-key-file`, if another file has the signing key.
pub(super) fn verifying_keys(config: &ApiConfig, seams: &Seams) -> Result<Vec<PublicKey>> {
    match (
        &config.service_account_key_file,
        &config.options.service_account_signing_key_file,
    ) {
        (Some(path), Some(_)) => {
            PublicKey::from_pem(&read(path, seams)?).map_err(|why| wrong(path, why))
        }
        _ => Ok(Vec::new()),
    }
}

#[cfg(test)]
mod tests {
    use deploy::config::ApiOptions;

    use super::*;

    #[test]
    fn every_accepted_admission_plugin_can_be_enabled_and_disabled() {
        for name in ApiOptions::admission_plugins() {
            let (mut on, mut off) = (Selection::default(), Selection::default());
            on.enabled.push(name.to_string());
            off.disabled.push(name.to_string());
            assert!(
                on.names().contains(&name) && !off.names().contains(&name),
                "{name}"
            );
        }
    }
}
