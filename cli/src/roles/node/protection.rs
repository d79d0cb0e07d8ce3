//! Tells the node where its masters are, from its kubeconfig and from the settings and member record of a master beside it.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use client::remote;
use deploy::config::values::Url;
use deploy::config::{ConfigError, NodeConfig, ServerConfig};
use deploy::master;
use node_base::protected::LocalMaster;
use node_network::protection::Protection;
use raft_store::member::config::RecordConfig;
use raft_store::member::recorded_urls;
use seams::Disk;

use crate::roles::process::Process;
use crate::roles::store;

pub(super) fn of(config: &NodeConfig, process: &Process) -> Result<Protection> {
    let kubeconfig = (config.process.kubeconfig.as_deref()).context("kubeconfig is not set")?;
    let disk = process.seams.disk.clone();
    let remote = remote::Config::kubeconfig(kubeconfig, None, &*disk)?;
    let dir = seams::disk::parent(kubeconfig);
    Ok(Protection::new(
        process.masters.clone(),
        other_urls(config, remote.proxy_url),
        Arc::new(move || Ok(read_master(&*disk, &dir)?)),
    ))
}

fn other_urls(config: &NodeConfig, proxy_url: Option<String>) -> Vec<String> {
    let listed = config.protected_urls.iter().map(Url::to_string);
    proxy_url.into_iter().chain(listed).collect()
}

fn read_master(disk: &dyn Disk, dir: &Path) -> Result<Option<LocalMaster>, ConfigError> {
    let file = dir.join(master::CONFIG_FILE);
    if matches!(file.try_exists(), Ok(false)) {
        return Ok(None);
    }
    let settings = master::settings(dir)?;
    let mut master = local_master(&settings);
    let record = store::record(&settings.store, Some(&file));
    read_members(disk, &record.files, &mut master);
    // It has yet to join.
    if master.members.is_empty() && !master.is_record_unreadable {
        master.members = settings.store.join.iter().map(Url::to_string).collect();
    }
    Ok(Some(master))
}

/// Any of the files may be the current record, so each counts by itself, readable or not.
fn read_members(disk: &dyn Disk, files: &[PathBuf], master: &mut LocalMaster) {
    for path in files {
        let record = RecordConfig {
            files: vec![path.clone()],
            ..RecordConfig::default()
        };
        match recorded_urls(disk, &record) {
            Ok(urls) => master.members.extend(urls),
            Err(error) => {
                tracing::warn!(?path, %error, "cannot read the member record of the master on this machine; restart that master");
                master.is_record_unreadable = true;
            }
        }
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
        members: Vec::new(),
        is_record_unreadable: false,
        pod_ranges: settings.control_plane.controllers.cluster_cidr.clone(),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use deploy::config::load;

    use super::*;
    use crate::cli::{Cli, Command};

    #[test]
    fn the_flag_protected_urls_reaches_the_node() {
        let line = "trireme node --kubeconfig k --hollow 1 --protected-urls https://a:1/,http://[fd00::1]:2";
        let Command::Node(arguments) = Cli::parse_from(line.split(' ')).command else {
            panic!("another command");
        };
        let sources = arguments.sources(Vec::new());
        assert_eq!(
            other_urls(&load(&sources).unwrap(), Some("socks5://proxy".into())),
            ["socks5://proxy", "https://a:1", "http://[fd00::1]:2"]
        );
    }

    #[test]
    fn a_masters_settings_are_read_and_damage_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let disk = seams::Seams::real().disk;
        assert_eq!(read_master(&*disk, dir.path()).unwrap(), None);
        let file = dir.path().join(master::CONFIG_FILE);
        std::fs::write(&file, "{").unwrap();
        read_master(&*disk, dir.path()).unwrap_err();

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

    #[test]
    fn member_records_of_all_releases_are_read_and_damage_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("m1.member");
        let record = RecordConfig {
            files: vec![dir.path().join("absent.member"), file.clone()],
            ..Default::default()
        };
        let disk = seams::Seams::real().disk;
        let read = |text: &str| {
            std::fs::write(&file, text).unwrap();
            recorded_urls(&*disk, &record)
        };
        let old = r#"{"format":1,"cluster_id":1,"member_id":2,"peer_urls":["https://m2:2390"]}"#;
        assert_eq!(read(old).unwrap(), ["https://m2:2390"]);
        let new = old.replace('}', r#","client_urls":["https://m2:2389"]}"#);
        assert_eq!(read(&new).unwrap(), ["https://m2:2390", "https://m2:2389"]);
        read("{").unwrap_err();
    }

    #[test]
    fn a_damaged_member_record_does_not_hide_a_good_one() {
        let dir = tempfile::tempdir().unwrap();
        let files = ["first", "fallback"].map(|name| dir.path().join(name));
        let good = r#"{"format":1,"cluster_id":1,"member_id":2,"peer_urls":["https://m2:2390"]}"#;
        for (first, fallback) in [(good, "{"), ("{", good)] {
            std::fs::write(&files[0], first).unwrap();
            std::fs::write(&files[1], fallback).unwrap();
            let mut master = LocalMaster::default();
            read_members(&seams::RealDisk, &files, &mut master);
            assert_eq!(master.members, ["https://m2:2390"]);
            assert!(master.is_record_unreadable);
        }
    }
}
