//! Reads the AdmissionConfiguration file, and hands each plugin its part.

use std::path::Path;

use api::config;
use seams::Disk;
use serde::Deserialize;

use super::credentials::{self, WebhookCredentials, read};
use super::pod_security::PodSecurityConfig;

const VERSIONS: [&str; 2] = ["apiserver.config.k8s.io/v1", "apiserver.k8s.io/v1alpha1"];

/// The contents of `admission-control-config-file`.
#[derive(Clone, Default)]
pub struct ConfigFile {
    /// The credentials for admission webhooks.
    pub webhook_credentials: WebhookCredentials,
    /// The defaults and exemptions of PodSecurity.
    pub pod_security: PodSecurityConfig,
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

impl ConfigFile {
    /// Reads an AdmissionConfiguration and the files that it names.
    ///
    /// # Errors
    ///
    /// If a file is unreadable or invalid, or configures another plugin.
    pub fn load(path: &Path, disk: &dyn Disk) -> Result<Self, String> {
        let file = config::decode(&read(path, disk)?, "AdmissionConfiguration", &VERSIONS);
        let file: AdmissionConfiguration = file.map_err(|error| error.to_string())?;
        let (mut webhooks, mut pod_security) = (WebhookCredentials::default(), None);
        for plugin in &file.plugins {
            let named = |why: String| format!("{}: {why}", plugin.name);
            let text = || {
                plugin
                    .text(path.parent().unwrap_or(path), disk)
                    .map_err(named)
            };
            let credentials = || credentials::load(text()?.as_deref(), disk).map_err(named);
            match &*plugin.name {
                "MutatingAdmissionWebhook" => webhooks.mutating = credentials()?,
                "ValidatingAdmissionWebhook" => webhooks.validating = credentials()?,
                // Upstream reads only the first entry.
                "PodSecurity" if pod_security.is_some() => {}
                "PodSecurity" => {
                    let parsed = PodSecurityConfig::parse(&text()?.unwrap_or_default());
                    pod_security = Some(parsed.map_err(|error| named(error.to_string()))?);
                }
                other => {
                    return Err(format!(
                        "the admission plugin {other:?} cannot be configured"
                    ));
                }
            }
        }
        Ok(Self {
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
