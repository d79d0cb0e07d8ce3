//! Where members are: on loopback, or each on a host of its own made of a network namespace.
//!
//! A bridge in the sandbox's network joins all hosts and our clients. Packets from a blocked host
//! are dropped on input, so a cut can be one-way.

use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail};
use hosts::{Bridge, Host};

use super::links;
use crate::sandbox::{is_inside, system};

/// The bridge in the sandbox's network, and its address.
pub(crate) const BRIDGE: &str = "chaos0";
pub(crate) const GATEWAY: &str = "10.77.0.254";
const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;
/// The firewall of each host.
const RULES: &str = "add table inet chaos
    add set inet chaos blocked { type ipv4_addr; }
    add chain inet chaos input { type filter hook input priority 0; }
    add rule inet chaos input ip saddr @blocked drop";

/// The members' places.
pub(crate) struct Network {
    places: Vec<Place>,
    /// Empty on loopback.
    hosts: Vec<Host>,
}

struct Place {
    ip: String,
    client_port: u16,
    peer_port: u16,
}

impl Network {
    /// Everybody on 127.0.0.1 with free ports.
    pub(crate) fn loopback(members: usize) -> Result<Network> {
        // All are held until all are known, so that no two are the same.
        let mut held = Vec::new();
        let mut port = || -> Result<u16> {
            let listener = TcpListener::bind("127.0.0.1:0")?;
            let port = listener.local_addr()?.port();
            held.push(listener);
            Ok(port)
        };
        let mut places = Vec::new();
        for _ in 0..members {
            let ip = "127.0.0.1".to_owned();
            places.push(Place {
                ip,
                client_port: port()?,
                peer_port: port()?,
            });
        }
        Ok(Network {
            places,
            hosts: Vec::new(),
        })
    }

    /// A namespace for each.
    pub(crate) fn namespaces(members: usize) -> Result<Network> {
        if !is_inside() {
            bail!("network namespaces are made only inside a sandbox");
        }
        system("ip", &["link", "set", "lo", "up"])?;
        let bridge = Bridge::create(&Host::current()?, BRIDGE)?;
        bridge.add_address(format!("{GATEWAY}/24").parse()?)?;
        let mut network = Network {
            places: Vec::new(),
            hosts: Vec::new(),
        };
        for member in 0..members {
            let ip = format!("10.77.0.{}", member + 1);
            let (host, address) = (Host::new()?, format!("{ip}/24").parse()?);
            bridge.connect(&format!("host{member}"), &host, address)?;
            host.run("nft", &[RULES])?;
            // Healed links are used again within a second; older kernels lack the setting.
            let _ = host.run("sysctl", &["-qw", "net.ipv4.tcp_rto_max_ms=1000"]);
            let place = Place {
                ip,
                client_port: CLIENT_PORT,
                peer_port: PEER_PORT,
            };
            network.places.push(place);
            network.hosts.push(host);
        }
        Ok(network)
    }

    /// Whether members have networks that can be cut.
    pub(crate) fn can_be_cut(&self) -> bool {
        !self.hosts.is_empty()
    }

    /// The addresses that certificates must be good for.
    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        let all = self.places.iter().filter_map(|place| place.ip.parse().ok());
        let mut all: Vec<IpAddr> = all.chain([IpAddr::V4(Ipv4Addr::LOCALHOST)]).collect();
        all.sort();
        all.dedup();
        all
    }

    /// `host:port` for clients.
    pub(crate) fn client_address(&self, member: usize) -> String {
        let place = &self.places[member];
        format!("{}:{}", place.ip, place.client_port)
    }

    /// `host:port` for other members.
    pub(crate) fn peer_address(&self, member: usize) -> String {
        let place = &self.places[member];
        format!("{}:{}", place.ip, place.peer_port)
    }

    /// A command that starts `binary` at a member's place.
    pub(crate) fn command(&self, member: usize, binary: &Path) -> Command {
        let host = self.hosts.get(member);
        host.map_or_else(|| Command::new(binary), |host| host.command(binary))
    }

    /// The address of a host.
    pub(crate) fn ip(&self, host: usize) -> &str {
        &self.places[host].ip
    }

    pub(crate) fn host(&self, host: usize) -> &Host {
        &self.hosts[host]
    }

    /// An nft transaction that makes a host drop the packets of exactly these hosts.
    pub(crate) fn blocking_rules(&self, senders: impl Iterator<Item = usize>) -> String {
        let add = |sender| format!("; add element inet chaos blocked {{ {} }}", self.ip(sender));
        format!(
            "flush set inet chaos blocked{}",
            senders.map(add).collect::<String>()
        )
    }

    /// `receivers` hear nothing more from `senders`.
    pub(crate) fn drop_packets(&self, senders: &[usize], receivers: &[usize]) -> Result<()> {
        for receiver in receivers {
            for sender in senders {
                let rule = format!("add element inet chaos blocked {{ {} }}", self.ip(*sender));
                self.hosts[*receiver].run("nft", &[&rule])?;
            }
        }
        Ok(())
    }

    /// Cuts all links between two groups, both ways.
    pub(crate) fn cut(&self, left: &[usize], right: &[usize]) -> Result<()> {
        self.drop_packets(right, left)?;
        self.drop_packets(left, right)
    }

    /// Everybody hears everybody.
    pub(crate) fn heal(&self) -> Result<()> {
        let rules = format!("flush set inet chaos blocked; {}", links::healing_rules());
        for host in &self.hosts {
            host.run("nft", &[&rules])?;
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
