//! CNI configuration files, as a container runtime reads them: it uses the first of its directory by name.

#![allow(
    clippy::disallowed_methods,
    reason = "reads the files of a real runtime, never those of a simulation"
)]

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde_json::Value;

/// The node agent's file. It sorts late, so that another cluster network wins.
pub const OWN_FILE: &str = "99-trireme.conflist";
/// The agent's link to that file, which goes in front of a machine-local network.
pub const OWN_LINK: &str = "00-trireme.conflist";

/// The CNI project's own plugins, and Flannel's.
const STANDALONE_PLUGINS: [&str; 14] = [
    "bandwidth",
    "bridge",
    "dhcp",
    "firewall",
    "flannel",
    "host-local",
    "ipvlan",
    "loopback",
    "macvlan",
    "portmap",
    "ptp",
    "sbr",
    "tuning",
    "vrf",
];

/// A configuration, or a list of them. It is empty if its text is invalid.
#[derive(Debug, Default)]
pub struct Network {
    /// Its name, which is not that of its file.
    pub name: String,
    /// The version of the specification.
    pub version: String,
    /// The programs that it names.
    pub plugins: Vec<String>,
}

/// The first file of a directory that is not the agent's.
#[derive(Debug)]
pub struct ForeignFile {
    /// In that directory.
    pub path: PathBuf,
    /// Empty if the file is unreadable.
    pub text: String,
    /// The programs that it names; none if it is invalid.
    pub plugins: Vec<String>,
}

impl Network {
    /// Parses the text of a file.
    pub fn parse(text: &str) -> Self {
        let config: Value = text.parse().unwrap_or_default();
        let string = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let plugins = config["plugins"]
            .as_array()
            .into_iter()
            .flatten()
            .chain([&config]);
        let names = plugins.flat_map(|plugin| [&plugin["type"], &plugin["ipam"]["type"]]);
        Self {
            name: string(&config["name"]),
            version: string(&config["cniVersion"]),
            plugins: names.map(string).filter(|name| !name.is_empty()).collect(),
        }
    }

    /// Whether its plugins are known to attach a sandbox without looking its pod up in the API.
    pub fn is_standalone(&self) -> bool {
        self.plugins
            .iter()
            .all(|name| STANDALONE_PLUGINS.contains(&name.as_str()))
    }
}

impl ForeignFile {
    /// Finds and reads it.
    ///
    /// # Errors
    /// If the directory cannot be listed.
    pub fn first(directory: &Path) -> io::Result<Option<Self>> {
        let paths = fs::read_dir(directory)?.map(|entry| Ok(entry?.path()));
        let is_foreign = |path: &PathBuf| {
            let extension = path.extension().and_then(|it| it.to_str());
            matches!(extension, Some("conf" | "conflist" | "json"))
                && !(path.ends_with(OWN_FILE) || path.ends_with(OWN_LINK))
                && path.is_file()
        };
        let first = paths
            .collect::<io::Result<Vec<_>>>()?
            .into_iter()
            .filter(is_foreign)
            .min();
        Ok(first.map(|path| {
            let text = fs::read_to_string(&path).unwrap_or_default();
            Self {
                plugins: Network::parse(&text).plugins,
                path,
                text,
            }
        }))
    }

    /// Whether a runtime prefers it to the file `name`.
    pub fn precedes(&self, name: &str) -> bool {
        self.path < self.path.with_file_name(name)
    }

    /// Whether [`OWN_LINK`] is to go in front of it: it is a machine-local network, as the packages of Podman, CRI-O and
    /// containerd bring them.
    pub fn yields(&self) -> bool {
        let plugins = Vec::from_iter(self.plugins.iter().map(String::as_str));
        matches!(
            plugins[..],
            ["bridge" | "ptp", "host-local", ..] | ["loopback"]
        ) && !self.precedes(OWN_LINK)
    }
}
