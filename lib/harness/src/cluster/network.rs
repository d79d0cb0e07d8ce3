//! Where machines are: on loopback, or each on a host of its own made of a network namespace.
//!
//! A bridge in the sandbox's network joins all hosts and our clients. Packets from a blocked host
//! are dropped on input, so a cut can be one-way.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Error, Result};
use std::net::Ipv4Addr;
use std::sync::Mutex;

use hosts::{Bridge, Host};
use seams::{RealRng, Rng, lock};

use super::system;

/// The bridge in the sandbox's network.
pub const BRIDGE: &str = "chaos0";
/// The address of the bridge.
pub const GATEWAY: &str = "10.77.0.254";
/// The firewall of each host.
const RULES: &str = "add table inet chaos
    add set inet chaos blocked { type ipv4_addr; }
    add chain inet chaos input { type filter hook input priority 0; }
    add rule inet chaos input ip saddr @blocked drop";

/// The direction from one machine to another, by their indexes.
pub type Link = (usize, usize);

/// The machines' addresses and links.
pub struct Network {
    /// The first three bytes of the addresses.
    subnet: [u8; 3],
    /// Empty on loopback.
    hosts: Vec<Host>,
    /// The links that are cut, each with the number of faults that cut it.
    cuts: Mutex<BTreeMap<Link, usize>>,
}

impl Network {
    /// A loopback address for each. Concurrent runs get different subnets, so all can use the same ports.
    pub fn loopback() -> Network {
        Network {
            subnet: [127, 1 + RealRng.below(254) as u8, RealRng.below(256) as u8],
            hosts: Vec::new(),
            cuts: Mutex::default(),
        }
    }

    /// A namespace for each. It adds a bridge to the caller's network, which must be a sandbox.
    pub fn namespaces(machines: usize) -> Result<Network> {
        system("ip", &["link", "set", "lo", "up"])?;
        let bridge = Bridge::create(&Host::current()?, BRIDGE)?;
        bridge.add_address(format!("{GATEWAY}/24").parse().map_err(Error::other)?)?;
        let mut network = Network {
            subnet: [10, 77, 0],
            hosts: Vec::new(),
            cuts: Mutex::default(),
        };
        for index in 0..machines {
            let (host, address) = (Host::new()?, format!("{}/24", network.ip(index)));
            bridge.connect(
                &format!("host{index}"),
                &host,
                address.parse().map_err(Error::other)?,
            )?;
            host.run("nft", &[RULES])?;
            // Healed links are used again within a second; older kernels lack the setting.
            let _ = host.run("sysctl", &["-qw", "net.ipv4.tcp_rto_max_ms=1000"]);
            network.hosts.push(host);
        }
        Ok(network)
    }

    /// Whether machines have networks that can be cut.
    pub fn can_be_cut(&self) -> bool {
        !self.hosts.is_empty()
    }

    /// The address of a machine.
    pub fn ip(&self, machine: usize) -> Ipv4Addr {
        let [a, b, c] = self.subnet;
        Ipv4Addr::from_bits(Ipv4Addr::new(a, b, c, 1).to_bits() + machine as u32)
    }

    /// The namespace of a machine. It fails on loopback.
    pub fn host(&self, machine: usize) -> Result<&Host> {
        let host = self.hosts.get(machine);
        host.ok_or_else(|| Error::other("the hosts have no network namespaces"))
    }

    /// Cuts the links `cut` and releases the links `release`, atomically for each receiver.
    pub fn update(&self, cut: &[Link], release: &[Link]) -> Result<()> {
        let mut counts = lock(&self.cuts);
        for link in cut {
            *counts.entry(*link).or_default() += 1;
        }
        for link in release {
            *counts.entry(*link).or_insert(1) -= 1;
        }
        counts.retain(|_, count| *count > 0);
        for receiver in BTreeSet::from_iter(cut.iter().chain(release).map(|link| link.1)) {
            let mut rules = "flush set inet chaos blocked".to_owned();
            for (sender, _) in counts.keys().filter(|link| link.1 == receiver) {
                let sender = self.ip(*sender);
                rules += &format!("; add element inet chaos blocked {{ {sender} }}");
            }
            self.host(receiver)?.run("nft", &[&rules])?;
        }
        Ok(())
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        if self.can_be_cut() {
            self.hosts.clear();
            // The links went with their namespaces.
            let _ = system("ip", &["link", "del", BRIDGE]);
        }
    }
}

/// The links from each machine of one group to each of another.
pub fn links(from: &[usize], to: &[usize]) -> Vec<Link> {
    let pairs = from
        .iter()
        .flat_map(|from| to.iter().map(|to| (*from, *to)));
    pairs.collect()
}

/// All links between two groups.
pub fn both_ways(left: &[usize], right: &[usize]) -> Vec<Link> {
    [links(left, right), links(right, left)].concat()
}
