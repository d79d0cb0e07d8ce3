//! Reads the kubeconfig with the credentials for admission webhooks.

use std::path::{Path, PathBuf};

use api::kubeconfig::{Connection, Kubeconfig, Source};
use http::HeaderValue;
use seams::Disk;

use crate::outbound::kubeconfig::read_nonempty;
use crate::outbound::webhook::{Credential, Credentials};
use crate::outbound::{Identity, Servers, connector};

/// The credentials that the API server presents to admission webhooks.
#[derive(Clone, Default)]
pub struct WebhookCredentials {
    /// For mutating webhooks.
    pub mutating: Credentials,
    /// For validating webhooks.
    pub validating: Credentials,
}

/// Reads the kubeconfig that a WebhookAdmissionConfiguration names.
pub(super) fn load(path: &str, disk: &dyn Disk) -> Result<Credentials, String> {
    if path.is_empty() {
        return Ok(Credentials::default());
    }
    let path = PathBuf::from(path);
    if !path.is_absolute() {
        return Err("kubeConfigFile must be an absolute file path".to_string());
    }
    let kubeconfig = Kubeconfig::load(&[path], |path| read_nonempty(path, disk));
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

pub(super) fn read(path: &Path, disk: &dyn Disk) -> Result<Vec<u8>, String> {
    let bytes = read_nonempty(path, disk);
    bytes.map_err(|error| format!("{}: {error}", path.display()))
}
