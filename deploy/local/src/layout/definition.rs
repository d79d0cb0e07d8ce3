//! What a directory says of its cluster, and what may be asked of it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use deploy::config::values::{Span, texts};
use serde::{Deserialize, Serialize};

use super::{DEFAULT_PORT_BASE, LocalError, Options, PORTS_PER_MASTER, Subnets, regions};

/// Masters of a cluster when nothing else is asked for.
const DEFAULT_MASTERS: u16 = 3;

/// More members than this only make writes slower.
const MASTERS_MAX: u16 = 9;

/// Each real node has its own containerd and images.
const NODES_MAX: u16 = 32;

/// `cluster.yaml`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Definition {
    /// Of this file.
    format: u32,
    pub(super) masters: u16,
    pub(super) port_base: u16,
    pub(super) insecure: bool,
    /// Clusters of before there were masters are stores.
    #[serde(default = "yes")]
    pub(super) store_only: bool,
    /// Real nodes.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) nodes: u16,
    /// Chosen at the first start with real nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) subnets: Option<Subnets>,
    #[serde(default)]
    pub(super) hollow: u32,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) machine_provider: bool,
    #[serde(default, deserialize_with = "as_text")]
    pub(super) settings: BTreeMap<String, String>,
    #[serde(default, deserialize_with = "as_text")]
    pub(super) node_settings: BTreeMap<String, String>,
    /// Where others reach the API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) advertise_address: Option<IpAddr>,
    #[serde(default, with = "texts", skip_serializing_if = "Vec::is_empty")]
    pub(super) regions: Vec<String>,
    /// Round-trip times between the regions.
    #[serde(default, with = "texts", skip_serializing_if = "Vec::is_empty")]
    pub(super) rtt: Vec<Span>,
}

/// Settings are kept as flags give them, also where an editor of the file left out the quotes.
fn as_text<'de, D: serde::Deserializer<'de>>(
    from: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    let settings = BTreeMap::<String, serde_json::Value>::deserialize(from)?;
    Ok(deploy::config::listed(&settings).into_iter().collect())
}

fn is_zero(count: &u16) -> bool {
    *count == 0
}

fn yes() -> bool {
    true
}

/// The format of `cluster.yaml` that this version writes.
const FORMAT: u32 = 1;

impl Definition {
    /// What the file at a path holds.
    pub(super) fn read(path: &Path, bytes: &[u8]) -> Result<Definition, LocalError> {
        let wrong = |message: String| LocalError::Options(format!("{}: {message}", path.display()));
        let definition: Option<Definition> = deploy::yaml::decode(bytes).map_err(wrong)?;
        let definition = definition.ok_or_else(|| wrong("the file is empty".into()))?;
        if definition.format != FORMAT {
            return Err(wrong(format!(
                "format {} is unsupported: this version reads format {FORMAT}; upgrade trireme",
                definition.format
            )));
        }
        Ok(definition)
    }

    /// The cluster that the options ask for, given what the directory holds.
    pub(super) fn new(
        options: &Options,
        held: Option<&Definition>,
        dir: &Path,
    ) -> Result<Definition, LocalError> {
        let regions = u16::try_from(options.regions.len()).unwrap_or(u16::MAX);
        let mut definition = held.cloned().unwrap_or(Definition {
            format: FORMAT,
            masters: options
                .masters
                .unwrap_or(regions.clamp(DEFAULT_MASTERS, MASTERS_MAX)),
            port_base: options.port_base.unwrap_or(DEFAULT_PORT_BASE),
            insecure: options.insecure.unwrap_or(false),
            store_only: options.store_only.unwrap_or(false),
            nodes: 0,
            subnets: None,
            hollow: 0,
            machine_provider: false,
            settings: BTreeMap::new(),
            node_settings: BTreeMap::new(),
            advertise_address: None,
            regions: Vec::new(),
            rtt: Vec::new(),
        });
        if !options.regions.is_empty() && options.regions != definition.regions {
            // The times belong to the former regions.
            definition.rtt.clear();
            definition.regions.clone_from(&options.regions);
        }
        if !options.rtt.is_empty() {
            definition.rtt.clone_from(&options.rtt);
        }
        if held.is_none() && !definition.store_only {
            definition
                .settings
                .insert("network-policy".into(), "enforce".into());
        }
        // Nodes come and go; what a master is stays.
        definition.nodes = options.nodes.unwrap_or(definition.nodes);
        definition.hollow = options.hollow.unwrap_or(definition.hollow);
        definition.machine_provider |= options.machine_provider;
        definition.settings.extend(options.settings.clone());
        let node_settings = options.node_settings.clone();
        definition.node_settings.extend(node_settings);
        definition.advertise_address = options.advertise_address.or(definition.advertise_address);
        if let Some(address) = definition.advertise_address {
            check_advertised(address, &definition)?;
        }
        let fits = options.masters.is_none_or(|n| n == definition.masters)
            && options.port_base.is_none_or(|p| p == definition.port_base)
            && options.insecure.is_none_or(|i| i == definition.insecure)
            && options
                .store_only
                .is_none_or(|only| only == definition.store_only);
        if !fits {
            return Err(LocalError::Options(format!(
                "{} holds a cluster of {} {} with port base {} and {}: give the same options, or \
                 another directory with --data",
                dir.display(),
                definition.masters,
                if definition.store_only {
                    "members of a store"
                } else {
                    "masters"
                },
                definition.port_base,
                if definition.insecure {
                    "plain text"
                } else {
                    "mTLS"
                },
            )));
        }
        definition.check()?;
        Ok(definition)
    }

    /// The address ranges that the cluster can use, in order of preference. Ranges from `--set`
    /// replace the generated ones.
    pub(super) fn subnet_candidates(&self, is_new: bool) -> Vec<Subnets> {
        let all: Vec<_> = Subnets::candidates().collect();
        let candidates = match self.subnets {
            Some(chosen) => vec![chosen],
            None if is_new => all,
            // It has allocated addresses from the default ranges.
            None => {
                let bridges = all.iter().map(|candidate| candidate.nodes);
                bridges.map(|nodes| Subnets { nodes, ..all[0] }).collect()
            }
        };
        let range = |key: &str| {
            let mut ranges = self.settings.get(key)?.split(',');
            ranges.find_map(|range| range.trim().parse().ok())
        };
        let with_settings = |subnets: Subnets| Subnets {
            pods: range("cluster-cidr").unwrap_or(subnets.pods),
            services: range("service-cluster-ip-range").unwrap_or(subnets.services),
            ..subnets
        };
        candidates.into_iter().map(with_settings).collect()
    }

    /// Whether there can be such a cluster.
    fn check(&self) -> Result<(), LocalError> {
        let masters = self.masters;
        let ports = u32::from(PORTS_PER_MASTER) * (u32::from(masters) + 1);
        let port_bases = 1..=65536_u32.saturating_sub(ports);
        let problem = if self.store_only && self.hollow > 0 {
            "--store-only runs no nodes: remove it or --hollow".into()
        } else if self.store_only && self.nodes > 0 {
            "--store-only runs no nodes: remove it or --nodes".into()
        } else if self.store_only && self.machine_provider {
            "--store-only runs no nodes: remove it or --machine-provider".into()
        } else if self.nodes > NODES_MAX {
            format!(
                "--nodes {} is too many: use up to {NODES_MAX}, and --hollow N for more",
                self.nodes
            )
        } else if !(1..=MASTERS_MAX).contains(&masters) {
            format!(
                "--masters {masters} is out of range: use 1 to {MASTERS_MAX}, preferably an odd number"
            )
        } else if !port_bases.contains(&self.port_base.into()) {
            format!(
                "--port-base {} leaves no room for the masters' ports: use 1 to {}",
                self.port_base,
                port_bases.end()
            )
        } else {
            let valid = regions::validate(&self.regions, &self.rtt, masters);
            return valid.map_err(LocalError::Options);
        };
        Err(LocalError::Options(problem))
    }
}

/// Refuses what no endpoint of a service may be.
fn check_advertised(address: IpAddr, definition: &Definition) -> Result<(), LocalError> {
    if definition.store_only {
        let why = "--store-only serves no API: remove it or --advertise-address";
        return Err(LocalError::Options(why.into()));
    }
    let is_link_local = match address {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    };
    match address.is_loopback() || address.is_unspecified() || is_link_local {
        true => Err(LocalError::Options(format!(
            "{address} reaches no other machine: advertise an address of a network, such as `hostname -I` shows"
        ))),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edited_file_keeps_its_meaning() {
        let read =
            |text: &str| Definition::read(Path::new("cluster.yaml"), text.as_bytes()).unwrap();
        let start = "format: 1\nmasters: 3\nport-base: 7000\n";
        let edited = read(&format!(
            "\u{feff}{start}insecure: no\nsettings: {{a: 5, b: true}}\n---\n"
        ));
        assert_eq!(
            edited,
            read(&format!(
                "{start}insecure: false\nsettings: {{a: '5', b: 'true'}}"
            ))
        );
        assert_eq!(
            read(&format!("{start}insecure: false\nsettings: {{name: no}}")).settings["name"],
            "no"
        );
    }
}
