//! Keeps the names in a master's certificates equal to its settings, and changes its address in those.

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use ipnet::IpNet;

use super::{CONFIG_FILE, LOOPBACK_NAMES, MasterError, address, failed, kubeconfigs, unwritable};
use crate::config::values::Url;
use crate::config::{self, ServerConfig, Sources};
use crate::files;
use crate::pki::API_NAMES;
use crate::pki::ledger::Ledger;

/// The names that the API's certificate last took from the settings, one a line. Its other names came from flags of
/// `init` or `join`, and stay.
const RECORD: &str = "api.names";

/// Reissues the certificates whose names differ from the settings, and returns their names. The kubeconfigs
/// follow the master's address. A master whose certificates are not from `init` or `join` is left alone.
///
/// # Errors
/// If a certificate cannot be reissued. The next call finishes the work.
pub fn follow_settings(config: &ServerConfig) -> Result<Vec<String>, MasterError> {
    let pki = config
        .store
        .peer_cert_file
        .as_deref()
        .and_then(Path::parent);
    let Some((pki, dir)) = pki.and_then(|pki| Some((pki, pki.parent()?))) else {
        return Ok(Vec::new());
    };
    let mut ledger = Ledger::open(pki)?;
    let (Some(peer), Some(api)) = (ledger.request("peer"), ledger.request("api")) else {
        return Ok(Vec::new());
    };
    let own = own_names(config);
    let former = without(&peer.names, &own);
    kubeconfigs::migrate(dir, config)?;
    let server = kubeconfigs::follow_address(dir, &former, config)?;

    let (record, derived) = (pki.join(RECORD), api_names(config));
    let recorded = match fs::read_to_string(&record) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
        text => text.map_err(failed("read", &record))?,
    };
    let outdated = Vec::from_iter(recorded.lines().map(String::from).chain(former));
    let kept = without(&api.names, &outdated);
    let api = unique(own.iter().chain(&derived).chain(&kept).chain(&server));

    let mut reissued = Vec::new();
    // The peer certificate goes last, since it records the former address.
    for (name, names) in [("api", api), ("store", own.clone()), ("peer", own)] {
        if ledger.set_names(name, names)? {
            reissued.push(name.to_string());
        }
    }
    let text = derived.join("\n");
    if text != recorded {
        files::replace(&record, text.as_bytes(), files::PUBLIC)
            .map_err(failed("write", &record))?;
    }
    Ok(reissued)
}

pub(super) fn advertised(config: &ServerConfig) -> impl Iterator<Item = &Url> {
    let peer = config.store.initial_advertise_peer_urls.iter();
    peer.chain(&config.store.advertise_client_urls)
        .chain(&config.api.advertise_api_urls)
        .filter(|url| !url.is_wildcard())
}

/// The names of this machine.
fn own_names(config: &ServerConfig) -> Vec<String> {
    let hosts = advertised(config).map(|url| &*url.host);
    let name = [&*config.store.name];
    unique(LOOPBACK_NAMES.into_iter().chain(name).chain(hosts))
}

/// The names of the API on every master.
fn api_names(config: &ServerConfig) -> Vec<String> {
    let ranges = config.api.service_cluster_ip_range.split(',');
    let service = ranges.filter_map(|range| service_address(range.trim().parse().ok()?));
    let names = API_NAMES.into_iter().map(String::from);
    let names = names.chain(service.map(|address| address.to_string()));
    let names = names.chain(config.vip.vip.map(|vip| vip.to_string()));
    unique(names.chain(config.tls_san.iter().cloned()))
}

/// The address of the Service `kubernetes`.
fn service_address(range: IpNet) -> Option<IpAddr> {
    range.hosts().find(|address| *address != range.network())
}

fn unique(names: impl Iterator<Item = impl ToString>) -> Vec<String> {
    let mut unique = Vec::new();
    for name in names.map(|name| name.to_string()) {
        if !unique.contains(&name) {
            unique.push(name);
        }
    }
    unique
}

fn without(names: &[String], others: &[String]) -> Vec<String> {
    unique(names.iter().filter(|name| !others.contains(name)))
}

/// Replaces the address in the settings of the master in `dir`, and reissues its certificates. The rest of the file,
/// comments included, stays. Returns the former address.
///
/// # Errors
/// If the address is invalid, or the settings have several addresses or take theirs from a variable.
pub fn set_address(dir: &Path, new: &str) -> Result<String, MasterError> {
    address::validate(new)?;
    let before = super::settings(dir)?;
    let hosts = unique(advertised(&before).map(|url| &url.host));
    let by_hand = || {
        unwritable(format!(
            "the master's address is not just one in {CONFIG_FILE}: edit initial-advertise-peer-urls, \
             advertise-client-urls and advertise-api-urls yourself"
        ))
    };
    let [old] = hosts.as_slice() else {
        return Err(by_hand());
    };
    let path = dir.join(CONFIG_FILE);
    let text = seams::read_text(&path).map_err(failed("read", &path))?;
    let mut text = text.replace(&url_prefix(old), &url_prefix(new));
    if new.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv6()) {
        text = text.replace(&url_prefix("0.0.0.0"), &url_prefix("::"));
        // Its default is IPv4.
        if !text.contains("listen-api-url") {
            let port = before.api.listen_api_url.port;
            text = format!("{}\nlisten-api-url: https://[::]:{port}\n", text.trim_end());
        }
    }

    let mode = path.metadata().map_err(failed("read", &path))?.mode() & 0o777;
    let draft = files::draft(&path, text.as_bytes(), mode).map_err(failed("write", &path))?;
    let (sources, file) = (super::sources(dir)?, Some(draft.path().into()));
    let after = config::load::<ServerConfig>(&Sources { file, ..sources })?;
    if advertised(&after).any(|url| url.host != new) {
        return Err(by_hand());
    }
    files::replace(&path, text.as_bytes(), mode).map_err(failed("write", &path))?;
    follow_settings(&after)?;
    Ok(old.clone())
}

/// A URL up to its port, so that 10.0.0.1 does not match 10.0.0.10.
fn url_prefix(host: &str) -> String {
    match host.contains(':') {
        true => format!("https://[{host}]:"),
        false => format!("https://{host}:"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::master::{Master, Ports, alternative_names, settings};

    fn founded(dir: &Path) -> Master {
        let master = Master {
            dir: dir.join("etc"),
            data_dir: dir.join("data"),
            name: "a".into(),
            address: "10.0.0.1".into(),
            names: vec!["10.0.0.10".into()],
            ports: Ports::default(),
            control_plane: None,
            settings: Vec::new(),
        };
        master.found().unwrap();
        master
    }

    fn has(master: &Master, certificate: &str, name: &str) -> bool {
        let names = alternative_names(&master.pki().join(format!("{certificate}.crt")));
        names.unwrap().iter().any(|found| found == name)
    }

    #[test]
    fn names_come_and_go_with_the_settings() {
        let dir = tempfile::tempdir().unwrap();
        let master = founded(dir.path());
        let mut config = settings(&master.dir).unwrap();
        assert_eq!(follow_settings(&config).unwrap(), Vec::<String>::new());
        config.tls_san = vec!["api.example.com".into()];
        config.api.service_cluster_ip_range = "10.43.0.0/16,fd00:43::/112".into();
        assert_eq!(follow_settings(&config).unwrap(), ["api"]);
        for name in ["api.example.com", "10.43.0.1", "fd00:43::1"] {
            assert!(has(&master, "api", name), "{name}");
        }
        config.tls_san.clear();
        assert_eq!(follow_settings(&config).unwrap(), ["api"]);
        assert!(!has(&master, "api", "api.example.com"));
        assert!(has(&master, "api", "10.0.0.10"), "it is from --names");
        assert_eq!(follow_settings(&config).unwrap(), Vec::<String>::new());
    }

    #[test]
    fn a_new_address_reaches_settings_certificates_and_kubeconfig() {
        let dir = tempfile::tempdir().unwrap();
        let master = founded(dir.path());
        let mut old = "10.0.0.1";
        for (new, url) in [
            ("10.0.0.9", "https://10.0.0.9:6443"),
            ("fd00::9", "https://[fd00::9]:6443"),
        ] {
            assert_eq!(set_address(&master.dir, new).unwrap(), old);
            for certificate in ["api", "store", "peer"] {
                assert!(has(&master, certificate, new) && !has(&master, certificate, old));
            }
            for path in [
                master.kubeconfig(),
                kubeconfigs::local_kubeconfig(&master.dir),
            ] {
                let servers = crate::kubeconfig::servers(&path, None).unwrap();
                assert_eq!(servers[0].url, url);
            }
            old = new;
        }
        assert!(has(&master, "api", "10.0.0.10"));
        assert_eq!(settings(&master.dir).unwrap().api.listen_api_url.host, "::");
    }

    #[test]
    fn an_address_that_cannot_be_set_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let master = founded(dir.path());
        let before = fs::read(master.config_file()).unwrap();
        assert!(set_address(&master.dir, "10.0.0.9:6443").is_err());
        let variable = "TRIREME_ADVERTISE_API_URLS=https://10.0.0.1:6443\n";
        fs::write(master.dir.join("server.env"), variable).unwrap();
        assert!(set_address(&master.dir, "10.0.0.9").is_err());
        assert_eq!(fs::read(master.config_file()).unwrap(), before);
        assert!(has(&master, "peer", "10.0.0.1"));
    }
}
