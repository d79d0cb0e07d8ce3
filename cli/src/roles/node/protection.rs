//! Tells the node where its masters are, from its kubeconfig and from the settings of a master beside it.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use client::remote;
use deploy::config::values::Url;
use deploy::config::{ConfigError, ProcessConfig, ServerConfig};
use deploy::master;
use node::{LocalMaster, Protection};

use crate::roles::process::Process;

pub(super) fn of(config: &ProcessConfig, process: &Process) -> Result<Protection> {
    let kubeconfig = (config.kubeconfig.as_deref()).context("kubeconfig is not set")?;
    let remote = remote::Config::kubeconfig(kubeconfig, None, &*process.seams.disk)?;
    let dir = seams::disk::parent(kubeconfig);
    Ok(Protection::new(
        process.masters.clone(),
        remote.proxy_url,
        Arc::new(move || Ok(read_master(&dir)?)),
    ))
}

fn read_master(dir: &Path) -> Result<Option<LocalMaster>, ConfigError> {
    match dir.join(master::CONFIG_FILE).try_exists() {
        Ok(false) => Ok(None),
        _ => master::settings(dir).map(|settings| Some(local_master(&settings))),
    }
}

fn local_master(settings: &ServerConfig) -> LocalMaster {
    let ServerConfig { api, store, .. } = settings;
    let listeners = (store.listen_client_urls.iter())
        .chain(&store.listen_peer_urls)
        .chain([&api.listen_api_url]);
    let listener = |url: &Url| {
        let address = url.ip().unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        SocketAddr::new(address, url.port)
    };
    let advertised = (api.advertise_api_urls.iter())
        .chain(&store.advertise_client_urls)
        .chain(&store.initial_advertise_peer_urls);
    let advertised = advertised.filter(|url| !url.is_wildcard());
    let peers = (store.listen_peer_urls.iter()).chain(&store.initial_advertise_peer_urls);
    LocalMaster {
        listeners: listeners.map(listener).collect(),
        addresses: (advertised.filter_map(Url::ip).chain(settings.vip.vip)).collect(),
        peer_ports: peers.map(|url| url.port).collect(),
        pod_ranges: settings.control_plane.controllers.cluster_cidr.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_masters_settings_are_read_and_damage_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read_master(dir.path()).unwrap(), None);
        let file = dir.path().join(master::CONFIG_FILE);
        std::fs::write(&file, "{").unwrap();
        read_master(dir.path()).unwrap_err();

        let mut settings = ServerConfig::default();
        let url = |text: &str| text.parse::<Url>().unwrap();
        settings.api.listen_api_url = url("https://0.0.0.0:7443");
        settings.store.listen_peer_urls = vec![url("https://10.1.0.1:7380")];
        settings.store.initial_advertise_peer_urls = vec![url("https://10.2.0.1:8380")];
        settings.vip.vip = "10.0.0.100".parse().ok();
        let master = local_master(&settings);
        assert_eq!(
            format!("{:?} {:?}", master.listeners, master.addresses),
            "[10.1.0.1:7380, 0.0.0.0:7443] [10.2.0.1, 10.0.0.100]"
        );
        assert_eq!(master.peer_ports, [7380, 8380]);
    }
}
