//! The front proxy's authority and client certificate, with which a master calls aggregated API servers.
//!
//! A master creates them when it starts, so clusters of any age have them without a change of settings. Masters
//! need not share the authority: each publishes its own, and backends trust all that are published.

use std::path::Path;

use super::ledger::Ledger;
use super::{Authority, LEAF_LIFE, PkiError, Request, Usage};
use crate::config::ApiConfig;

/// The name of the authority and of its files, as kubeadm has it.
pub const AUTHORITY: &str = "front-proxy-ca";
/// The same for the client certificate.
pub const CLIENT: &str = "front-proxy-client";

/// The request for the client certificate.
pub fn request() -> Request {
    Request {
        common_name: CLIENT.into(),
        organizations: Vec::new(),
        names: Vec::new(),
        usage: Usage::Client,
        life: LEAF_LIFE,
    }
}

/// The settings with the front proxy whose files are in `pki`.
pub fn settings(config: ApiConfig, pki: &Path) -> ApiConfig {
    ApiConfig {
        requestheader_client_ca_file: Some(pki.join(format!("{AUTHORITY}.crt"))),
        requestheader_allowed_names: vec![CLIENT.into()],
        proxy_client_cert_file: Some(pki.join(format!("{CLIENT}.crt"))),
        proxy_client_key_file: Some(pki.join(format!("{CLIENT}.key"))),
        ..config
    }
}

/// Gives a front proxy to a master that manages its own certificates and whose settings name none.
///
/// # Errors
/// If the files cannot be created.
pub fn complete(config: &mut ApiConfig) -> Result<(), PkiError> {
    let is_configured =
        config.requestheader_client_ca_file.is_some() || config.proxy_client_cert_file.is_some();
    let pki = config.tls_cert_file.as_deref().and_then(Path::parent);
    let Some(pki) = pki.filter(|_| !is_configured) else {
        return Ok(());
    };
    let mut ledger = Ledger::open(pki)?;
    if ledger.is_empty() {
        return Ok(());
    }
    Authority::open_or_create(pki, AUTHORITY, AUTHORITY)?;
    ledger.ensure(AUTHORITY, CLIENT, &request())?;
    *config = settings(config.clone(), pki);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_managed_master_without_a_front_proxy_gets_one() {
        let dir = tempfile::tempdir().unwrap();
        let before = ApiConfig {
            tls_cert_file: Some(dir.path().join("api.crt")),
            ..ApiConfig::default()
        };
        let completed = |mut config: ApiConfig| {
            complete(&mut config).unwrap();
            config
                .proxy_client_cert_file
                .map(|path| std::fs::read(path).unwrap())
        };
        assert_eq!(
            completed(before.clone()),
            None,
            "its certificates are the user's"
        );

        Authority::open_or_create(dir.path(), "api-ca", "kubernetes").unwrap();
        Ledger::open(dir.path())
            .unwrap()
            .ensure("api-ca", "api", &request())
            .unwrap();
        let own = ApiConfig {
            requestheader_client_ca_file: Some("own.crt".into()),
            ..before.clone()
        };
        assert_eq!(completed(own), None, "it has the user's front proxy");
        let certificate = completed(before.clone()).unwrap();
        assert_eq!(
            completed(before),
            Some(certificate),
            "a restart changes nothing"
        );
        let listed = Ledger::open(dir.path()).unwrap().list().unwrap();
        assert!(listed.iter().any(|one| one.name == CLIENT), "it is renewed");
    }
}
