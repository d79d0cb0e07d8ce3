//! The CNI configuration: `ptp` routes every packet, so Services and hairpin traffic need no
//! bridge netfilter; `host-local` assigns addresses; `portmap` implements host ports.

mod plugins;
mod precedence;

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use ipnet::IpNet;
use node_base::config::Config;
use node_base::files::if_exists;
use node_base::run_state::IPAM;
use seams::{Disk, RealDisk};
use serde_json::json;

pub use self::plugins::{PluginCheck, PluginError, loaded_networks};
use super::Family;

pub(super) const NETWORK: &str = "trireme";

fn path(config: &Config) -> PathBuf {
    config.cni_conf_dir.join(cni_files::OWN_FILE)
}

pub(super) fn conflist(config: &Config, pod_cidrs: &[IpNet], mtu: u32) -> String {
    let range = |cidr: &IpNet| json!([{ "subnet": cidr.to_string() }]);
    let default_route =
        |cidr: &IpNet| json!({ "dst": format!("{}/0", Family::of(cidr.addr()).unspecified()) });
    let conflist = json!({
        // The newest that the plugins 0.9 of Ubuntu 22.04 know.
        "cniVersion": "0.4.0",
        "name": NETWORK,
        "plugins": [
            {
                "type": "ptp",
                "mtu": mtu,
                "ipam": {
                    "type": "host-local",
                    // On tmpfs, so that a reboot releases the addresses of the pods that it ended.
                    "dataDir": config.run_dir.join(IPAM).to_string_lossy(),
                    "ranges": pod_cidrs.iter().map(range).collect::<Vec<_>>(),
                    "routes": pod_cidrs.iter().map(default_route).collect::<Vec<_>>(),
                },
            },
            { "type": "portmap", "capabilities": { "portMappings": true } },
        ],
    });
    format!("{conflist:#}\n")
}

/// Writes the file unless it is up to date: the runtime reloads on every write.
pub(super) fn write(config: &Config, pod_cidrs: &[IpNet], mtu: u32) -> io::Result<()> {
    let conflist = conflist(config, pod_cidrs, mtu);
    let path = path(config);
    if !fs::read(&path).is_ok_and(|found| found == conflist.as_bytes()) {
        fs::create_dir_all(&config.cni_conf_dir)?;
        RealDisk.write_atomic(&path, conflist.as_bytes())?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644))?;
    }
    precedence::ensure(&config.cni_conf_dir, pod_cidrs)
}

pub(super) fn exists(config: &Config) -> io::Result<bool> {
    fs::exists(path(config))
}

/// `host-local` keeps a file for each assigned address, whose first line is the sandbox's ID.
fn leases(config: &Config) -> PathBuf {
    config.run_dir.join(IPAM).join(NETWORK)
}

pub(super) fn is_assigned(config: &Config, address: IpAddr) -> bool {
    leases(config).join(address.to_string()).exists()
}

pub(crate) fn assigned(config: &Config) -> io::Result<BTreeSet<IpAddr>> {
    let mut addresses = BTreeSet::new();
    let entries = if_exists(fs::read_dir(leases(config)))?;
    for entry in entries.into_iter().flatten() {
        addresses.extend(entry?.file_name().to_string_lossy().parse::<IpAddr>());
    }
    Ok(addresses)
}

/// The sandboxes that got an address outside `pod_cidrs` from this configuration. Those of other
/// plugins are never among them.
pub(super) fn sandboxes_outside(
    config: &Config,
    pod_cidrs: &[IpNet],
) -> io::Result<BTreeSet<String>> {
    let mut sandboxes = BTreeSet::new();
    for address in assigned(config)? {
        if !pod_cidrs.iter().any(|cidr| cidr.contains(&address)) {
            let path = leases(config).join(address.to_string());
            let lease = if_exists(fs::read_to_string(path))?.unwrap_or_default();
            sandboxes.extend(lease.lines().next().map(String::from));
        }
    }
    Ok(sandboxes)
}

pub(super) fn remove(config: &Config) -> io::Result<()> {
    precedence::remove(&config.cni_conf_dir)?;
    if_exists(fs::remove_file(path(config))).map(drop)
}
