//! The front proxy's authority and client certificate, with which a master calls aggregated API servers.
//!
//! A master creates them when it starts, so clusters of any age have them without a change of settings. Masters
//! need not share the authority: each publishes its own, and backends trust all that are published.
//!
//! A master of release 0.3.0 could hand its own files to a joining one as if they were the operator's. Nothing renews
//! or rotates such *frozen* copies, so they are ignored and deleted.

use std::path::{Path, PathBuf};

use super::ledger::Ledger;
use super::{Authority, BACKDATE, LEAF_LIFE, Pair, PkiError, Request, Usage, Validity};
use crate::config::ApiConfig;
use crate::keys::names;
use crate::master::shared::COPIES;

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
    let Some(pki) = managed_pki(config) else {
        return Ok(());
    };
    if frozen_files(config).is_some() {
        // Even if the rest fails.
        *config = without(config.clone());
    }
    let client = config.proxy_client_cert_file.as_deref();
    let names_own = client.is_some_and(|file| names(file, &Pair::at(&pki, CLIENT).cert));
    if is_configured(config) && !names_own {
        return Ok(());
    }
    match ensure_files(&pki) {
        Ok(()) => {}
        // Nothing would add the settings later. The API server reads the files again, and restarts if it cannot.
        Err(error) if may_pass(&error) && Pair::at(&pki, CLIENT).cert.exists() => {}
        Err(error) => return Err(error),
    }
    *config = completed(config.clone());
    Ok(())
}

fn ensure_files(pki: &Path) -> Result<(), PkiError> {
    let mut ledger = Ledger::open(pki)?;
    Authority::open_or_create(pki, AUTHORITY, AUTHORITY)?;
    ledger.ensure(AUTHORITY, CLIENT, &request())?;
    Ok(())
}

fn may_pass(error: &PkiError) -> bool {
    seams::names_passing_error(&seams::error_chain(error))
}

/// The settings after [`complete`]. It writes nothing.
pub(crate) fn completed(config: ApiConfig) -> ApiConfig {
    match managed_pki(&config) {
        Some(pki) if !is_configured(&config) || frozen_files(&config).is_some() => {
            settings(config, &pki)
        }
        _ => config,
    }
}

/// The settings without those that [`settings`] sets.
pub(crate) fn without(config: ApiConfig) -> ApiConfig {
    ApiConfig {
        requestheader_client_ca_file: None,
        requestheader_allowed_names: Vec::new(),
        proxy_client_cert_file: None,
        proxy_client_key_file: None,
        ..config
    }
}

/// The frozen copies that the settings name, if they do.
pub(crate) fn frozen_files(config: &ApiConfig) -> Option<[PathBuf; 3]> {
    let ca = config.requestheader_client_ca_file.clone()?;
    let certificate = config.proxy_client_cert_file.clone()?;
    let key = config.proxy_client_key_file.clone()?;
    let (copies, copied_pki) = (managed_pki(config)?.with_file_name(COPIES), ca.parent()?);
    let is_copy = copied_pki.starts_with(copies)
        && copied_pki.ends_with("pki")
        && *config == settings(config.clone(), copied_pki);
    // kubeadm's files have the same names, but its certificates are not backdated by an hour.
    let validity = Validity::of(&certificate).ok().filter(|_| is_copy)?;
    let life = validity.until.duration_since(validity.from).ok()?;
    (life == BACKDATE + LEAF_LIFE).then_some([ca, certificate, key])
}

fn is_configured(config: &ApiConfig) -> bool {
    config.requestheader_client_ca_file.is_some() || config.proxy_client_cert_file.is_some()
}

fn managed_pki(config: &ApiConfig) -> Option<PathBuf> {
    let pki = config.tls_cert_file.as_deref()?.parent()?;
    Ledger::exists(pki).then(|| pki.to_path_buf())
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

    #[test]
    fn a_passing_error_does_not_switch_the_front_proxy_off() {
        let dir = tempfile::tempdir().unwrap();
        Authority::open_or_create(dir.path(), "api-ca", "kubernetes").unwrap();
        let mut ledger = Ledger::open(dir.path()).unwrap();
        ledger.ensure("api-ca", "api", &request()).unwrap();
        let before = ApiConfig {
            tls_cert_file: Some(dir.path().join("api.crt")),
            ..ApiConfig::default()
        };
        let completed = || {
            let mut config = before.clone();
            complete(&mut config).map(|()| is_configured(&config))
        };
        assert!(completed().unwrap());

        let authority = Pair::at(dir.path(), AUTHORITY).cert;
        std::fs::write(&authority, "damaged").unwrap();
        assert!(completed().is_err());
        // A read at its start fails with EIO.
        std::fs::remove_file(&authority).unwrap();
        std::os::unix::fs::symlink("/proc/self/mem", &authority).unwrap();
        assert!(completed().unwrap());
    }
}
