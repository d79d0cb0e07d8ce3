//! Rejects settings with which a node would not start, or which the API server would not let it register with.

use std::collections::BTreeSet;

use ::node::CpuSettingsError;
use anyhow::{Context, Result};
use api::name::{label_key, label_value};
use apiserver_access::admission::is_label_forbidden_to_nodes;
use deploy::config::{Label, NodeConfig};

use super::invalid;
use crate::base::telemetry;
use crate::roles::node;

pub(super) fn validate(config: &NodeConfig) -> Result<()> {
    node::hollow_config(config)?;
    let real = node::agent::config(config)?;
    telemetry::Settings::for_node(config).validate()?;
    labels(&config.node_labels).map_err(|why| invalid("node-labels", why))?;
    taints(&config.register_with_taints).map_err(|why| invalid("register-with-taints", why))?;
    let agent = &config.agent;
    for (key, path) in [
        ("pod-manifest-path", agent.pod_manifest_path.as_ref()),
        ("client-ca-file", agent.client_ca_file.as_ref()),
        (
            "image-credential-provider-config",
            agent.image_credential_provider_config.as_ref(),
        ),
        (
            "image-credential-provider-bin-dir",
            agent.image_credential_provider_bin_dir.as_ref(),
        ),
        ("cni-conf-dir", Some(&agent.cni_conf_dir)),
        ("resolv-conf", Some(&agent.resolv_conf)),
    ] {
        if path.is_some_and(|path| path.is_relative() && !path.as_os_str().is_empty()) {
            return Err(invalid(
                key,
                "use an absolute path: the node starts in another directory".into(),
            ));
        }
    }
    if let Some(real) = &real {
        for file in ::node::CredentialProviders::load(real)?.files {
            machines::provider::check_writers(&file).context("image credential provider")?;
        }
    }
    if let Some(path) = &agent.client_ca_file {
        let pem = seams::read_text(path).map_err(|error| error.to_string());
        let parsed = pem.and_then(|pem| api::tls::Authorities::from_pem(pem.as_bytes()));
        parsed.map_err(|why| invalid("client-ca-file", format!("{}: {why}", path.display())))?;
    }
    Ok(())
}

/// Rejects reservations of a real node that this machine cannot make.
pub(super) fn reservations(config: &NodeConfig) -> Result<()> {
    let agent = node::agent::config(config)?;
    let Some(agent) = agent.filter(|agent| {
        !agent.system_reserved.is_empty()
            || !agent.kube_reserved.is_empty()
            || !agent.reserved_cpus.is_empty()
            || agent.static_cpus.is_some()
    }) else {
        return Ok(());
    };
    let excess = match ::node::excess_reservation(&agent)
        .map_err(|error| error.downcast::<CpuSettingsError>())
    {
        Ok(excess) => excess,
        Err(Ok(settings)) => return Err(settings.into()),
        Err(Err(error)) => return Err(error).context("cannot read this machine's capacity"),
    };
    let key = match agent.kube_reserved.is_empty() {
        true => "system-reserved",
        false => "system-reserved plus kube-reserved",
    };
    excess.map_or(Ok(()), |why| Err(invalid(key, why)))
}

/// The key, value and effect of `KEY=VALUE:EFFECT` or `KEY:EFFECT`.
pub(super) fn taint_parts(taint: &str) -> (&str, &str, &str) {
    let (pair, effect) = taint.rsplit_once(':').unwrap_or((taint, ""));
    let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
    (key, value, effect)
}

fn syntax_error(key: &str, value: &str) -> Option<String> {
    label_key(key).into_iter().chain(label_value(value)).next()
}

fn labels(labels: &[Label]) -> Result<(), String> {
    for label in labels {
        if let Some(why) = syntax_error(&label.key, &label.value) {
            return Err(format!("invalid node label {:?}: {why}", label.to_string()));
        }
        if is_label_forbidden_to_nodes(&label.key) {
            return Err(format!(
                "unknown 'kubernetes.io' or 'k8s.io' labels specified with --node-labels: [{}]; a node may not give \
                 itself this label: use the prefix node.kubernetes.io, or `kubectl label node`",
                label.key
            ));
        }
    }
    Ok(())
}

fn taints(taints: &[String]) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    for taint in taints {
        let (key, value, effect) = taint_parts(taint);
        if let Some(why) = syntax_error(key, value) {
            return Err(format!(
                "invalid taint spec: {}, {why}",
                taint.escape_debug()
            ));
        }
        if !seen.insert((key, effect)) {
            return Err(format!(
                "duplicated taints with the same key and effect: {taint}"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "checks real files")]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_credential_provider_that_others_can_write_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let (program, file) = (dir.path().join("ecr"), dir.path().join("providers.json"));
        let providers = serde_json::json!({
            "apiVersion": "kubelet.config.k8s.io/v1", "kind": "CredentialProviderConfig",
            "providers": [{
                "name": "ecr", "matchImages": ["a.example"], "defaultCacheDuration": "0s",
                "apiVersion": "credentialprovider.kubelet.k8s.io/v1",
            }],
        });
        fs::write(&file, providers.to_string()).unwrap();
        fs::write(&program, "").unwrap();
        let mut config = NodeConfig {
            hostname_override: Some("n".into()),
            ..NodeConfig::default()
        };
        config.agent.container_runtime_endpoint = Some("unix:///run/absent.sock".into());
        config.agent.image_credential_provider_config = Some(file);
        config.agent.image_credential_provider_bin_dir = Some(dir.path().into());
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        validate(&config).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o757)).unwrap();
        let error = format!("{:#}", validate(&config).unwrap_err());
        assert!(error.contains("ecr has mode 757"), "{error}");
    }
}
