//! The CNI configuration: `ptp` routes every packet, so Services and hairpin traffic need no
//! bridge netfilter; `host-local` assigns addresses; `portmap` implements host ports.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use ipnet::IpNet;
use seams::{Disk, RealDisk};
use serde_json::json;

use super::Family;
use crate::config::Config;

/// Runtimes use the first file by name, so the configuration of any other plugin wins.
fn path(config: &Config) -> PathBuf {
    config.cni_conf_dir.join("99-trireme.conflist")
}

pub(super) fn conflist(config: &Config, pod_cidrs: &[IpNet], mtu: u32) -> String {
    let range = |cidr: &IpNet| json!([{ "subnet": cidr.to_string() }]);
    let default_route =
        |cidr: &IpNet| json!({ "dst": format!("{}/0", Family::of(cidr.addr()).unspecified()) });
    let conflist = json!({
        "cniVersion": "1.0.0",
        "name": "trireme",
        "plugins": [
            {
                "type": "ptp",
                "mtu": mtu,
                "ipam": {
                    "type": "host-local",
                    // On tmpfs, so that a reboot releases the addresses of the pods that it ended.
                    "dataDir": config.run_dir.join("ipam").to_string_lossy(),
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
pub(super) fn write(config: &Config, conflist: &str) -> io::Result<()> {
    let path = path(config);
    if fs::read(&path).is_ok_and(|found| found == conflist.as_bytes()) {
        return Ok(());
    }
    fs::create_dir_all(&config.cni_conf_dir)?;
    RealDisk.write_atomic(&path, conflist.as_bytes())?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o644))
}

pub(super) fn remove(config: &Config) -> io::Result<()> {
    match fs::remove_file(path(config)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
