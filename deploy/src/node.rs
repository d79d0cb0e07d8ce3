//! The files of a node in a machine's directory, and the credentials that a master issues to its own node.

use std::io;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use client::remote::{Config, Source};
use thiserror::Error;

use crate::config::values::Url;
use crate::config::{self, ConfigError, NodeConfig, Sources};
use crate::files;
use crate::kubeconfig::{self, Credentials, Entry, KubeconfigError};
use crate::master::{self, MasterError, Shared};
use crate::pki::rotation::{is_issued_by, overlap};
use crate::pki::{Authority, NodeKey, Pair, PkiError, Validity};
use crate::yaml::Mapping;

/// The node's settings.
pub const CONFIG_FILE: &str = "node.yaml";
/// Its kubeconfig, which names [`CERTIFICATE`].
pub const KUBECONFIG: &str = "node.kubeconfig";
/// Its client certificate and key.
pub const CERTIFICATE: &str = "node.pem";

/// Why the files of a node cannot be read or written.
#[derive(Debug, Error)]
pub enum NodeError {
    /// A file cannot be read or written.
    #[error("cannot {0} {1}")]
    File(&'static str, PathBuf, #[source] io::Error),
    /// The settings of the node or the master are invalid.
    #[error("{0}")]
    Config(#[from] ConfigError),
    /// The master's files cannot be read.
    #[error(transparent)]
    Master(#[from] MasterError),
    /// The certificate cannot be issued.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The kubeconfig cannot be updated.
    #[error(transparent)]
    Kubeconfig(#[from] KubeconfigError),
}

type Result<T> = std::result::Result<T, NodeError>;

/// The text of the settings in `dir`, if there are any.
///
/// # Errors
/// If they cannot be read.
pub fn read_settings(dir: &Path) -> Result<Option<String>> {
    let path = dir.join(CONFIG_FILE);
    match seams::read_text(&path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(NodeError::File("read", path, error)),
    }
}

/// The text of the settings in `dir` with these changes, as [`config::edit`] makes them.
///
/// # Errors
/// If the settings cannot be read.
pub fn edited_settings(dir: &Path, changes: &Mapping) -> Result<String> {
    let new = || {
        format!(
            "# Written by `trireme join` or `trireme init`.\n{}\n",
            config::UNITS_NOTE
        )
    };
    let (text, path) = (
        read_settings(dir)?.unwrap_or_else(new),
        dir.join(CONFIG_FILE),
    );
    Ok(config::edit(&text, changes).map_err(|message| ConfigError::Syntax { path, message })?)
}

/// Writes the settings if they differ, and returns whether they did. A symbolic link stays one.
///
/// # Errors
/// If they cannot be read or written.
pub fn write_settings(dir: &Path, text: &str) -> Result<bool> {
    if read_settings(dir)?.as_deref() == Some(text) {
        return Ok(false);
    }
    let path = dir.join(CONFIG_FILE);
    let path = path.canonicalize().unwrap_or(path);
    let mode = path
        .metadata()
        .map_or(files::PUBLIC, |old| old.mode() & 0o777);
    write(&path, text.as_bytes(), mode).map(|()| true)
}

/// The settings of the node that belongs to the master in `dir`, if it has one.
///
/// # Errors
/// If there are settings that cannot be read.
pub fn of_master(dir: &Path) -> Result<Option<NodeConfig>> {
    if read_settings(dir)?.is_none() {
        return Ok(None);
    }
    let node: NodeConfig = config::load(&Sources {
        file: Some(dir.join(CONFIG_FILE)),
        ..Sources::default()
    })?;
    Ok(node.agent.master_data_dir.is_some().then_some(node))
}

/// Gives the node of the master in `dir` a certificate and a kubeconfig, unless it has some that the master accepts.
/// Returns whether it did. The node renews and rotates valid credentials itself, like any other.
///
/// # Errors
/// If a file cannot be read or written.
pub fn ensure_credentials(dir: &Path, name: &str, now: SystemTime) -> Result<bool> {
    let ca = Pair::at(&dir.join("pki"), "api-ca");
    let (authority, certificate) = (read(&ca.cert)?, dir.join(CERTIFICATE));
    let is_current = |valid: Validity| (valid.from..valid.until).contains(&now);
    let is_accepted = certificate.exists()
        && is_issued_by(&read(&certificate)?, &authority)
        && is_current(Validity::of(&certificate)?)
        && NodeKey::is_of(&certificate, name)?;
    if !is_accepted {
        NodeKey::issue(&Authority::open(ca)?, name, &certificate, None)?;
    }

    let path = dir.join(KUBECONFIG);
    if !path.exists() {
        let servers = first_servers(dir)?;
        let entry = Entry {
            name: "trireme".into(),
            server: servers.first().cloned().unwrap_or_default(),
            user: Credentials::File(certificate),
            authority,
        };
        write(&path, entry.text().as_bytes(), files::SECRET)?;
        kubeconfig::set_servers(&path, &servers)?;
        return Ok(true);
    }
    let trusted = match Config::kubeconfig(&path, None, &seams::RealDisk).map(|own| own.ca) {
        Ok(Some(Source::Bytes(pem))) => pem,
        // The operator's own choice.
        Ok(_) => return Ok(!is_accepted),
        Err(error) => return Err(NodeError::File("read", path, io::Error::other(error))),
    };
    let is_trusted = overlap(&trusted, &authority);
    if !is_trusted {
        kubeconfig::set_authority(&path, &authority)?;
    }
    Ok(!is_accepted || !is_trusted)
}

/// Gives the node of the master in `dir` its first certificate, which inherits the `owner` of the kubelet that it
/// replaces. It does nothing if the machine has a key of its own.
///
/// # Errors
/// If a file cannot be read or written.
pub fn inherit_name(dir: &Path, name: &str, owner: &str) -> Result<()> {
    let certificate = dir.join(CERTIFICATE);
    if !certificate.exists() && !NodeKey::machine_key_file(&certificate).exists() {
        let authority = Authority::open(Pair::at(&dir.join("pki"), "api-ca"))?;
        NodeKey::issue(&authority, name, &certificate, Some(owner))?;
    }
    Ok(())
}

/// The API servers that the master in `dir` knows before it has started, itself first.
fn first_servers(dir: &Path) -> Result<Vec<String>> {
    let master = master::settings(dir)?;
    let own = master.api.advertise_api_urls;
    let port = own.first().unwrap_or(&master.api.listen_api_url).port;
    let peers = master.store.join.into_iter().map(|url| url.with_port(port));
    let urls = own.into_iter().chain(peers).map(|url| url.to_string());
    let mut servers = Vec::new();
    for url in urls.chain(Shared::read(dir)?.control_plane) {
        if !servers.contains(&url) {
            servers.push(url);
        }
    }
    Ok(servers)
}

/// Moves the node of the master in `dir` along with the master's address. Returns whether there is one.
///
/// # Errors
/// If a file cannot be read or written.
pub fn follow_address(dir: &Path, former: &str, new: &str) -> Result<bool> {
    let Some(node) = of_master(dir)? else {
        return Ok(false);
    };
    if let Some(former) = former
        .parse()
        .ok()
        .filter(|ip| node.agent.node_ip.contains(ip))
    {
        let new = new.parse::<IpAddr>().ok();
        let moved = |ip: &IpAddr| if *ip == former { new } else { Some(*ip) };
        let ips = node.agent.node_ip.iter().filter_map(moved);
        let ips = Vec::from_iter(ips.map(|ip| ip.to_string())).join(",");
        let changes = Mapping::from_iter([("node-ip".into(), ips.into())]);
        write_settings(dir, &edited_settings(dir, &changes)?)?;
    }
    let path = dir.join(KUBECONFIG);
    let moved = |server: kubeconfig::Server| match server.url.parse::<Url>() {
        Ok(url) if url.host == former => url.with_host(new).to_string(),
        _ => server.url,
    };
    let servers = kubeconfig::servers(&path, None)?.into_iter().map(moved);
    kubeconfig::set_servers(&path, &Vec::from_iter(servers))?;
    Ok(true)
}

fn read(path: &Path) -> Result<Vec<u8>> {
    let text = seams::read_text(path).map(String::into_bytes);
    text.map_err(|error| NodeError::File("read", path.into(), error))
}

fn write(path: &Path, contents: &[u8], mode: u32) -> Result<()> {
    files::replace(path, contents, mode)
        .map_err(|error| NodeError::File("write", path.into(), error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::master::{Master, Ports};
    use crate::pki::LEAF_LIFE;

    fn master_with_node() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let master = Master {
            dir: dir.path().into(),
            data_dir: dir.path().join("data"),
            name: "m1".into(),
            address: "192.0.2.1".into(),
            names: Vec::new(),
            ports: Ports::default(),
            control_plane: "https://api.test:6443".parse().ok(),
            settings: Vec::new(),
        };
        master.found().unwrap();
        let node = "kubeconfig: k\nhostname-override: m1\nmaster-data-dir: /d\nnode-ip: 192.0.2.1,fd00::1\n";
        write_settings(dir.path(), node).unwrap();
        assert!(ensure_credentials(dir.path(), "m1", SystemTime::now()).unwrap());
        dir
    }

    #[test]
    fn only_credentials_that_the_master_rejects_are_replaced() {
        let (own, other, now) = (master_with_node(), master_with_node(), SystemTime::now());
        let ensure = |name, at| ensure_credentials(own.path(), name, at).unwrap();
        assert!(!ensure("m1", now));
        assert!(ensure("m1", now + LEAF_LIFE * 2));
        for file in [CERTIFICATE, KUBECONFIG] {
            std::fs::copy(other.path().join(file), own.path().join(file)).unwrap();
            assert!(ensure("m1", now), "{file}");
            assert!(!ensure("m1", now), "{file}");
        }
        assert!(ensure("renamed", now));
    }

    #[test]
    fn the_node_follows_its_masters_address() {
        let dir = master_with_node();
        assert!(follow_address(dir.path(), "192.0.2.1", "192.0.2.9").unwrap());
        let settings = read_settings(dir.path()).unwrap().unwrap();
        assert!(settings.contains("192.0.2.9,fd00::1"), "{settings}");
        let servers = kubeconfig::servers(&dir.path().join(KUBECONFIG), None).unwrap();
        let urls = Vec::from_iter(servers.into_iter().map(|server| server.url));
        assert_eq!(urls, ["https://192.0.2.9:6443", "https://api.test:6443"]);
    }
}
