//! Reads the AdmissionConfiguration file, which names the credentials for admission webhooks.

use std::path::{Path, PathBuf};

use api::config;
use api::kubeconfig::{Connection, Kubeconfig, Source};
use http::HeaderValue;
use seams::Disk;
use serde::Deserialize;

use crate::outbound::webhook::{Credential, Credentials};
use crate::outbound::{Identity, Servers, connector};

const VERSION: &str = "apiserver.config.k8s.io/v1";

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
struct WebhookAdmissionConfiguration {
    kube_config_file: String,
}

/// The credentials that the API server presents to admission webhooks.
#[derive(Clone, Default)]
pub struct WebhookCredentials {
    /// For mutating webhooks.
    pub mutating: Credentials,
    /// For validating webhooks.
    pub validating: Credentials,
}

impl WebhookCredentials {
    /// Reads an AdmissionConfiguration and the files that it names.
    ///
    /// # Errors
    ///
    /// If a file is unreadable or invalid, or configures another plugin.
    pub fn load(path: &Path, disk: &dyn Disk) -> Result<Self, String> {
        let text = read(path, disk)?;
        let file = config::decode(&text, "AdmissionConfiguration", &[VERSION]);
        let file: AdmissionConfiguration = file.map_err(|error| error.to_string())?;
        let mut all = Self::default();
        for plugin in &file.plugins {
            let credentials = match &*plugin.name {
                "MutatingAdmissionWebhook" => &mut all.mutating,
                "ValidatingAdmissionWebhook" => &mut all.validating,
                other => {
                    return Err(format!(
                        "the admission plugin {other:?} cannot be configured"
                    ));
                }
            };
            let loaded = plugin.load(path.parent().unwrap_or(path), disk);
            *credentials = loaded.map_err(|why| format!("{}: {why}", plugin.name))?;
        }
        Ok(all)
    }
}

impl PluginConfiguration {
    fn load(&self, directory: &Path, disk: &dyn Disk) -> Result<Credentials, String> {
        let text = match &self.configuration {
            Some(inline) => inline.to_string().into_bytes(),
            None if self.path.is_empty() => return Ok(Credentials::default()),
            None => read(&directory.join(&self.path), disk)?,
        };
        let file = config::decode(&text, "WebhookAdmissionConfiguration", &[VERSION]);
        let file: WebhookAdmissionConfiguration = file.map_err(|error| error.to_string())?;
        let path = PathBuf::from(file.kube_config_file);
        if !path.is_absolute() {
            return Err("kubeConfigFile must be an absolute file path".to_string());
        }
        let kubeconfig = Kubeconfig::load(&[path], |path| disk.read(path));
        let kubeconfig = kubeconfig.map_err(|error| error.to_string())?;
        let mut credentials = Credentials {
            current: kubeconfig.current_user().to_string(),
            ..Credentials::default()
        };
        for (name, user) in kubeconfig.users().map_err(|error| error.to_string())? {
            let credential = credential(&user, disk);
            let credential = credential.map_err(|why| format!("user {name:?}: {why}"))?;
            credentials.users.insert(name, credential);
        }
        Ok(credentials)
    }
}

fn credential(user: &Connection, disk: &dyn Disk) -> Result<Credential, String> {
    let is_basic = |(name, _): &(String, String)| name == "Authorization";
    if user.exec.is_some() || !user.headers.iter().all(is_basic) {
        return Err("exec plugins and impersonation are not supported for webhooks".to_string());
    }
    let bytes = |source: &Source| match source {
        Source::Bytes(bytes) => Ok(bytes.clone()),
        Source::File(path) => read(path, disk),
    };
    let mut credential = Credential::default();
    if let Some((chain, key)) = &user.certificate {
        let (chain, key) = (bytes(chain)?, bytes(key)?);
        let identity = Identity {
            certificate: Some((&chain, &key)),
            ..Identity::default()
        };
        // A bad key fails the start, not the first call.
        connector(&identity, Servers::Any)?;
        credential.certificate = Some((chain, key));
    }
    let authorization = match &user.token {
        Some(token) => Some([b"Bearer ", bytes(token)?.trim_ascii()].concat()),
        None => user.headers.first().map(|(_, basic)| basic.clone().into()),
    };
    if let Some(value) = authorization {
        let mut value = HeaderValue::from_bytes(&value).map_err(|error| error.to_string())?;
        value.set_sensitive(true);
        credential.authorization = Some(value);
    }
    Ok(credential)
}

fn read(path: &Path, disk: &dyn Disk) -> Result<Vec<u8>, String> {
    let bytes = disk.read(path);
    bytes.map_err(|error| format!("{}: {error}", path.display()))
}
