//! The network between the host and the nodes of a cluster.
//!
//! ```text
//! host: triremeN ── veth ── bridge ── veth ── eth0: node
//! ```
//!
//! The bridge has a namespace of its own, out of reach of the host's firewall. The host gets one
//! link, routes over it, and one nftables table that masquerades traffic to the outside.

use std::fs::{self, File};
use std::io;
use std::net::Ipv4Addr;

use hosts::Bridge;
use hosts::programs::run;
use ipnet::Ipv4Net;
use nix::fcntl::{Flock, FlockArg};
use serde_json::Value;

use crate::Subnets;

/// The prefix of a cluster's link on the host. Its table has the link's name.
const LINK_PREFIX: &str = "trireme";

/// An empty table that records that IP forwarding was off before the first cluster started.
const FORWARDING_MARK: &str = "trireme-enabled-forwarding";
const FORWARDING: &str = "/proc/sys/net/ipv4/ip_forward";

/// Exclusive access to the host's network configuration among all supervisors.
pub(super) struct Host {
    _lock: Flock<File>,
}

impl Host {
    pub(super) fn lock() -> io::Result<Host> {
        let namespace = File::open("/proc/self/ns/net")?;
        let lock = Flock::lock(namespace, FlockArg::LockExclusive).map_err(|(_, errno)| errno)?;
        Ok(Host { _lock: lock })
    }

    /// The destinations of the host's IPv4 routes.
    pub(super) fn routes(&self) -> io::Result<Vec<Ipv4Net>> {
        let routes = ip_list(&["-4", "route", "show", "table", "all"])?;
        let destination = |route: &Value| {
            let text = route["dst"].as_str()?;
            let address = || text.parse::<Ipv4Addr>().ok().map(Ipv4Net::from);
            text.parse().ok().or_else(address)
        };
        Ok(routes.iter().filter_map(destination).collect())
    }

    /// Removes the link of the cluster with this ID, with its routes, and then every table whose
    /// link is gone. The last cluster restores IP forwarding.
    pub(super) fn clean_up(&self, id: &str) -> io::Result<()> {
        let mut others = Vec::new();
        for link in ip_list(&["link", "show"])? {
            let name = link["ifname"].as_str().unwrap_or_default();
            if link["ifalias"] == id {
                // The link of a killed supervisor disappears by itself, perhaps at this moment.
                let _ = run("ip", &["link", "delete", name], "");
            } else if is_cluster_link(name) {
                others.push(name.to_owned());
            }
        }
        let tables = run("nft", &["list", "tables", "ip"], "")?;
        for table in tables.lines().filter_map(|l| l.strip_prefix("table ip ")) {
            let is_last = table == FORWARDING_MARK && others.is_empty();
            if is_last {
                fs::write(FORWARDING, "0")?;
            }
            if is_last || is_cluster_link(table) && !others.iter().any(|link| link == table) {
                run("nft", &["delete", "table", "ip", table], "")?;
            }
        }
        Ok(())
    }

    /// Creates the bridge and connects the host to it. [`Self::clean_up`] undoes this, also after an error.
    pub(super) fn connect(&self, id: &str, subnets: Subnets) -> io::Result<Network> {
        let links = ip_list(&["link", "show"])?;
        let mut names = (0..=links.len()).map(|index| format!("{LINK_PREFIX}{index}"));
        let is_free = |name: &String| links.iter().all(|link| link["ifname"] != **name);
        let link = names.find(is_free).unwrap_or_default();
        let bridge = Bridge::create(&hosts::Host::new()?, "switch")?;
        bridge.add_port("host", &hosts::Host::current()?, &link)?;
        let (gateway, prefix) = (subnets.gateway(), subnets.nodes.prefix_len());
        ip(&format!(
            "link set {link} alias {id} up
             address add {gateway}/{prefix} dev {link}
             route add {services} via {first_node}",
            services = subnets.services,
            first_node = subnets.node(1),
        ))?;
        let Subnets { nodes, pods, .. } = subnets;
        let rules = format!(
            "table ip {link} {{
                chain postrouting {{
                    type nat hook postrouting priority srcnat
                    ip saddr {{ {nodes}, {pods} }} iifname {link} oifname != {link} masquerade
                }}
            }}\n"
        );
        run("nft", &["-f", "-"], &rules)?;
        if fs::read_to_string(FORWARDING)?.trim() == "0" {
            run("nft", &["add", "table", "ip", FORWARDING_MARK], "")?;
            fs::write(FORWARDING, "1")?;
        }
        Ok(Network { bridge, subnets })
    }
}

/// Whether the host's firewall drops forwarded packets by default, as Docker and ufw make it do.
pub(super) fn forwarding_is_blocked() -> bool {
    // iptables would create its table if it were asked, so nft is asked instead.
    let chains = run("nft", &["list", "chains"], "").unwrap_or_default();
    let mut hooks = chains.lines().filter(|line| line.contains("hook forward"));
    hooks.any(|line| line.contains("policy drop"))
}

/// The bridge of a cluster.
#[derive(Clone)]
pub(super) struct Network {
    bridge: Bridge,
    subnets: Subnets,
}

impl Network {
    /// Connects a node's namespaces, which the holder with this process ID has created.
    pub(super) fn attach(&self, number: u16, holder: u32, node: &hosts::Host) -> io::Result<()> {
        let port = format!("node{number}-{holder}");
        let address =
            Ipv4Net::new_assert(self.subnets.node(number), self.subnets.nodes.prefix_len());
        self.bridge.connect(&port, node, address)?;
        let gateway = self.subnets.gateway().to_string();
        node.ip(&["route", "add", "default", "via", &gateway])
    }

    /// Routes a node's pod range from the host.
    pub(super) fn route_pods(&self, number: u16, pods: Ipv4Net) -> io::Result<()> {
        let node = self.subnets.node(number);
        ip(&format!("route replace {pods} via {node}"))
    }
}

fn is_cluster_link(name: &str) -> bool {
    let index = name.strip_prefix(LINK_PREFIX);
    index.is_some_and(|index| index.parse::<u8>().is_ok())
}

/// Runs `ip` commands, one per line.
fn ip(commands: &str) -> io::Result<()> {
    run("ip", &["-batch", "-"], &format!("{commands}\n")).map(drop)
}

fn ip_list(arguments: &[&str]) -> io::Result<Vec<Value>> {
    let listed = run("ip", &[&["-json"], arguments].concat(), "")?;
    Ok(serde_json::from_str(&listed)?)
}
