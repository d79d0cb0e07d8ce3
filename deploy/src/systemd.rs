//! The systemd units of masters and nodes: the files of `deploy/systemd`, with a machine's own paths.

use std::io;
use std::path::{Path, PathBuf};

use crate::{files, master};

/// Added to the lists of a master's unit if it may hold a virtual IP.
const VIP_PRIVILEGES: &str = "\
# For the virtual IP: adding the address, and ARP or NDP.
CapabilityBoundingSet=CAP_NET_ADMIN CAP_NET_RAW
RestrictAddressFamilies=AF_NETLINK AF_PACKET
";

/// What a unit runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// A master.
    Master,
    /// A real node.
    Node,
    /// A hollow node, which needs no privileges and is sandboxed.
    HollowNode,
    /// A witness, under the restrictions of a master.
    Witness,
}

impl Unit {
    /// The subcommand that it runs, and the name of the file with its settings.
    pub fn role(self) -> &'static str {
        match self {
            Unit::Master => "server",
            Unit::Witness => "store",
            Unit::Node | Unit::HollowNode => "node",
        }
    }

    /// Writes the unit into a machine's directory, where `systemctl enable` takes it from.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn write(self, program: &Path, dir: &Path) -> io::Result<PathBuf> {
        let text = match self {
            Unit::Master | Unit::Witness => include_str!("../systemd/trireme-server.service"),
            Unit::Node => include_str!("../systemd/trireme-node.service"),
            Unit::HollowNode => include_str!("../systemd/trireme-hollow-node.service"),
        };
        let has_vip = || master::settings(dir).is_ok_and(|config| config.vip.vip.is_some());
        let text = match self {
            Unit::Witness => text.replace("server", "store").replace("master", "witness"),
            Unit::Master if has_vip() => {
                text.replace("\n[Install]", &format!("\n{VIP_PRIVILEGES}\n[Install]"))
            }
            _ => text.to_string(),
        };
        let text = text
            .replace("/etc/trireme", &dir.display().to_string())
            .replace("/usr/local/bin/trireme", &program.display().to_string());
        let path = dir.join(format!("trireme-{}.service", self.role()));
        files::replace(&path, text.as_bytes(), files::PUBLIC)?;
        Ok(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_has_the_paths_of_its_machine() {
        let dir = tempfile::tempdir().unwrap();
        for unit in [Unit::Master, Unit::Node, Unit::HollowNode, Unit::Witness] {
            let path = unit.write(Path::new("/opt/trireme"), dir.path()).unwrap();
            let text = std::fs::read_to_string(&path).unwrap();
            let (role, at) = (unit.role(), dir.path().display());
            let start = format!("ExecStart=/opt/trireme {role} --config {at}/{role}.yaml\n");
            assert!(text.contains(&start), "{text}");
            let is_sandboxed = text.contains("\nProtect") || text.contains("\nPrivate");
            assert_eq!(is_sandboxed, unit != Unit::Node, "{text}");
            let is_writable = text.contains(&format!("\nReadWritePaths={at}\n"));
            assert_eq!(is_writable, is_sandboxed, "{text}");
        }
    }
}
