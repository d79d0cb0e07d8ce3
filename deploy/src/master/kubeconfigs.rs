//! A master's two kubeconfigs.
//!
//! `pki/local.kubeconfig` records the API's URL and names the administrator's files beside it; the master and the
//! commands use it. `admin.kubeconfig` is a self-contained copy for the operator, who may edit, move or delete it. The
//! URL is no setting, since the previous release rejects unknown settings.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::{ADMINISTRATOR, KUBECONFIG, MasterError, administrator, entry_name, failed, settings};
use crate::config::ServerConfig;
use crate::config::values::Url;
use crate::files;
use crate::kubeconfig::{self, Entry, KubeconfigError};
use crate::pki::Pair;

const LOCAL: &str = "pki/local.kubeconfig";
/// The virtual IP at the last start, which tells a former one from a load balancer's address.
const LAST_VIP: &str = "pki/api.vip";

/// The kubeconfig for commands on the master in `dir`. A master from an earlier release has only `admin.kubeconfig`
/// until it restarts.
pub fn local_kubeconfig(dir: &Path) -> PathBuf {
    match dir.join(LOCAL).try_exists() {
        Ok(false) => dir.join(KUBECONFIG),
        Ok(true) | Err(_) => dir.join(LOCAL),
    }
}

/// The administrator's access to the cluster of the master in `dir`. It needs no running master.
///
/// # Errors
/// If the master's files cannot be read, or the URL cannot be recorded.
pub fn admin_entry(dir: &Path) -> Result<Entry, MasterError> {
    let config = settings(dir)?;
    migrate(dir, &config)?;
    administrator(&dir.join("pki"), api_url(dir, &config)?)
}

/// Checks the file of [`local_kubeconfig`].
///
/// # Errors
/// If it is unreadable, or damaged, which the error gives the remedy for.
pub fn check_local_kubeconfig(dir: &Path) -> Result<(), MasterError> {
    recorded_url(dir).map(drop)
}

fn recorded_url(dir: &Path) -> Result<Option<String>, MasterError> {
    server(dir, &local_kubeconfig(dir)).map_err(|error| match error {
        MasterError::Kubeconfig(damage @ KubeconfigError::Content { .. }) => {
            MasterError::DamagedRecord(damage)
        }
        other => other,
    })
}

/// The recorded URL of the API; without a record, the virtual IP or the master itself.
pub(super) fn api_url(dir: &Path, config: &ServerConfig) -> Result<String, MasterError> {
    let path = local_kubeconfig(dir);
    if path.try_exists().map_err(failed("read", &path))?
        && let Some(url) = recorded_url(dir)?
    {
        return Ok(url);
    }
    Ok(default_url(config))
}

fn default_url(config: &ServerConfig) -> String {
    let advertised = config.api.advertise_api_urls.first();
    let mut url = advertised.unwrap_or(&config.api.listen_api_url).clone();
    if let Some(vip) = config.vip.vip {
        url = url.with_host(vip);
    }
    url.to_string()
}

/// Writes the local kubeconfig.
pub(super) fn record(dir: &Path, url: &str) -> Result<(), MasterError> {
    let (name, pair) = (entry_name(dir), Pair::at(Path::new(""), ADMINISTRATOR));
    let file = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": name, "cluster": {"server": url, "certificate-authority": "api-ca.crt"}}],
        "users": [{"name": name, "user": {"client-certificate": pair.cert, "client-key": pair.key}}],
        "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
        "current-context": name,
    });
    let path = dir.join(LOCAL);
    files::replace(&path, format!("{file:#}\n").as_bytes(), files::PUBLIC)
        .map_err(failed("write", &path))
}

/// Gives a master from an earlier release its local kubeconfig.
pub(super) fn migrate(dir: &Path, config: &ServerConfig) -> Result<(), MasterError> {
    let has_administrator = Pair::at(&dir.join("pki"), ADMINISTRATOR).cert.exists();
    match has_administrator && local_kubeconfig(dir) != dir.join(LOCAL) {
        true => record(dir, &api_url(dir, config)?),
        false => Ok(()),
    }
}

/// Updates each kubeconfig that names a former address of this master, or a former virtual IP. Returns the host of the
/// API's URL.
pub(super) fn follow_address(
    dir: &Path,
    former: &[String],
    config: &ServerConfig,
) -> Result<Option<String>, MasterError> {
    if !local_kubeconfig(dir).exists() {
        return Ok(None);
    }
    if let Some(own) = config.api.advertise_api_urls.first() {
        redirect(dir, former, &own.to_string())?;
    }
    let path = dir.join(LAST_VIP);
    let last = match fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        text => text.map_err(failed("read", &path))?,
    };
    let vip = config
        .vip
        .vip
        .map(|vip| vip.to_string())
        .unwrap_or_default();
    if vip != last {
        redirect(dir, &[last], &default_url(config))?;
        files::replace(&path, vip.as_bytes(), files::PUBLIC).map_err(failed("write", &path))?;
    }
    Ok(host(&api_url(dir, config)?))
}

fn redirect(dir: &Path, hosts: &[String], to: &str) -> Result<(), MasterError> {
    let is_former = |url: &str| host(url).is_some_and(|host| hosts.contains(&host));
    if recorded_url(dir)?.is_some_and(|url| is_former(&url)) {
        record(dir, to)?;
    }
    warn_if_failed(update_copy(dir, |path, url| match is_former(&url) {
        true => Ok(kubeconfig::set_servers_of(
            path,
            own_context(dir, path),
            &[to.to_string()],
        )?),
        false => Ok(()),
    }));
    Ok(())
}

fn host(url: &str) -> Option<String> {
    url.parse::<Url>().ok().map(|url| url.host.clone())
}

/// Puts the administrator's current certificate into `admin.kubeconfig`.
pub(super) fn refresh_certificate(dir: &Path) -> Result<(), MasterError> {
    update_copy(dir, |path, url| {
        let pki = dir.join("pki");
        let text = seams::read_text(path).map_err(failed("read", path))?;
        let certificate = Pair::at(&pki, ADMINISTRATOR).cert;
        let certificate = seams::read_text(&certificate).map_err(failed("read", &certificate))?;
        if !text.contains(&STANDARD.encode(certificate)) {
            let entry = administrator(&pki, url)?;
            match own_context(dir, path) {
                Some(_) => entry.update_in(path)?,
                None => entry.merge_into(path)?,
            }
        }
        Ok(())
    })
}

/// Puts the authorities of a rotation, and the administrator's current certificate, into `admin.kubeconfig`.
pub(crate) fn refresh_authorities(dir: &Path, bundle: &[u8]) {
    let updated = update_copy(dir, |path, _| {
        Ok(kubeconfig::set_authority_of(
            path,
            own_context(dir, path),
            bundle,
        )?)
    });
    warn_if_failed(updated.and_then(|()| refresh_certificate(dir)));
}

/// Calls `update` with `admin.kubeconfig` and its server, if the file exists.
fn update_copy(
    dir: &Path,
    update: impl FnOnce(&Path, String) -> Result<(), MasterError>,
) -> Result<(), MasterError> {
    let path = dir.join(KUBECONFIG);
    if !path.exists() {
        return Ok(());
    }
    server(dir, &path)?.map_or(Ok(()), |url| update(&path, url))
}

/// The operator's copy must not hold up a rotation or a change of address.
fn warn_if_failed(updated: Result<(), MasterError>) {
    if let Some(warning) = copy_warning(updated) {
        tracing::warn!("{warning}");
    }
}

pub(super) fn copy_warning(updated: Result<(), MasterError>) -> Option<String> {
    let error = seams::error_chain(&updated.err()?);
    Some(format!(
        "cannot update {KUBECONFIG} ({error}); `trireme kubeconfig` writes it anew"
    ))
}

/// This cluster's context, since the current one may be another cluster's. `None` if the operator renamed it.
fn own_context(dir: &Path, path: &Path) -> Option<&'static str> {
    let name = entry_name(dir);
    kubeconfig::servers(path, Some(name))
        .is_ok()
        .then_some(name)
}

fn server(dir: &Path, path: &Path) -> Result<Option<String>, MasterError> {
    let servers = kubeconfig::servers(path, own_context(dir, path))?;
    Ok(servers.into_iter().next().map(|server| server.url))
}
