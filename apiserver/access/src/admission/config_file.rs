//! Reads the AdmissionConfiguration file, and hands each plugin its part.

use std::collections::BTreeMap;
use std::path::Path;

use api::config;
use seams::Disk;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::credentials::{self, WebhookCredentials, read};
use super::manifests::ManifestDirectory;
use super::pod_security::PodSecurityConfig;

const VERSIONS: [&str; 2] = ["apiserver.config.k8s.io/v1", "apiserver.k8s.io/v1alpha1"];

/// The contents of `admission-control-config-file`.
#[derive(Clone, Default)]
pub struct ConfigFile {
    /// The credentials for admission webhooks.
    pub webhook_credentials: WebhookCredentials,
    /// The defaults and exemptions of PodSecurity.
    pub pod_security: PodSecurityConfig,
    /// Webhooks and policies from files.
    pub manifests: Vec<ManifestDirectory>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AdmissionConfiguration {
    plugins: Vec<PluginConfiguration>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PluginConfiguration {
    name: String,
    path: String,
    configuration: Option<serde_json::Value>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct WebhookConfiguration {
    kube_config_file: String,
    static_manifests_dir: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PolicyConfiguration {
    static_manifests_dir: String,
}

impl ConfigFile {
    /// Reads an AdmissionConfiguration and the files that it names.
    ///
    /// # Errors
    ///
    /// If a file is unreadable, empty or invalid, or configures another plugin.
    pub fn load(path: &Path, disk: &dyn Disk) -> Result<Self, String> {
        let file = config::decode(&read(path, disk)?, "AdmissionConfiguration", &VERSIONS);
        let file: AdmissionConfiguration = file.map_err(|error| error.to_string())?;
        let (mut webhooks, mut pod_security) = (WebhookCredentials::default(), None);
        let mut directories = BTreeMap::new();
        for plugin in &file.plugins {
            let named = |why: String| format!("{}: {why}", plugin.name);
            let text = || {
                plugin
                    .text(path.parent().unwrap_or(path), disk)
                    .map_err(named)
            };
            let mut directory = String::new();
            let mut credentials = || {
                let config = decode(text()?, "WebhookAdmissionConfiguration");
                let config: WebhookConfiguration = config.map_err(named)?;
                directory = config.static_manifests_dir;
                credentials::load(&config.kube_config_file, disk).map_err(named)
            };
            match &*plugin.name {
                "MutatingAdmissionWebhook" => webhooks.mutating = credentials()?,
                "ValidatingAdmissionWebhook" => webhooks.validating = credentials()?,
                "MutatingAdmissionPolicy" | "ValidatingAdmissionPolicy" => {
                    let config = decode(text()?, &format!("{}Configuration", plugin.name));
                    let config: PolicyConfiguration = config.map_err(named)?;
                    directory = config.static_manifests_dir;
                }
                // Upstream reads only the first entry.
                "PodSecurity" if pod_security.is_some() => {}
                "PodSecurity" => {
                    let parsed = text()?.map(|text| PodSecurityConfig::parse(&text));
                    let parsed = parsed.transpose();
                    let parsed = parsed.map_err(|error| named(error.to_string()))?;
                    pod_security = Some(parsed.unwrap_or_default());
                }
                other => {
                    return Err(format!(
                        "the admission plugin {other:?} cannot be configured"
                    ));
                }
            }
            if !directory.is_empty() {
                let loaded = ManifestDirectory::load(&plugin.name, directory.as_ref(), disk);
                let loaded = loaded.map_err(|error| named(error.to_string()))?;
                if directories.insert(&plugin.name, loaded).is_some() {
                    return Err(named("staticManifestsDir is set twice".to_string()));
                }
            }
        }
        Ok(Self {
            manifests: directories.into_values().collect(),
            webhook_credentials: webhooks,
            pod_security: pod_security.unwrap_or_default(),
        })
    }
}

impl PluginConfiguration {
    fn text(&self, directory: &Path, disk: &dyn Disk) -> Result<Option<Vec<u8>>, String> {
        match &self.configuration {
            Some(inline) => Ok(Some(inline.to_string().into_bytes())),
            None if self.path.is_empty() => Ok(None),
            None => read(&directory.join(&self.path), disk).map(Some),
        }
    }
}

fn decode<T: Default + DeserializeOwned>(text: Option<Vec<u8>>, kind: &str) -> Result<T, String> {
    let Some(text) = text else {
        return Ok(T::default());
    };
    config::decode(&text, kind, &VERSIONS[..1]).map_err(|error| error.to_string())
}
