//! The one definition of the addresses and ports that connect a node with its masters, and masters with each other.
//! No Service, host port or pod range may capture them: a node that is cut off never learns that the object is gone.
//!
//! Each part of the agent leaves out what would capture a path. No rule overrides them in the kernel, since that would
//! also bypass the administrator's own NAT rules.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use ipnet::IpNet;
use tokio::time::Instant;

use crate::ports::Protocol;
use crate::resolv_conf;

/// Longer than a name server's restart, or the wait for the network at boot.
const LOOKUP_FAILURE_TOLERANCE: Duration = Duration::from_secs(300);

/// The settings of a master on this machine.
#[derive(Debug, Clone, PartialEq)]
pub struct LocalMaster {
    /// Where its API server and store listen. An unspecified address stands for all of the machine.
    pub listeners: Vec<SocketAddr>,
    /// The addresses that it advertises, and the virtual IP.
    pub addresses: Vec<IpAddr>,
    /// The ports on which it may dial members that are not known yet.
    pub peer_ports: Vec<u16>,
    /// The peer and client URLs of the store's other members, witnesses included.
    pub members: Vec<String>,
    /// A member record cannot be read, so `members` may be incomplete.
    pub is_record_unreadable: bool,
    /// Its `cluster-cidr`.
    pub pod_ranges: Vec<String>,
}

/// What the node knows about its paths.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Protected {
    /// The API servers, and whatever the node dials in their place: a load balancer, the virtual IP or a proxy.
    /// Also `protected-urls`, and on a master the store's other members.
    pub servers: BTreeSet<SocketAddr>,
    /// Empty unless one of those has a name.
    pub name_servers: BTreeSet<IpAddr>,
    /// Since when each round of lookups has failed for a name by which the node reaches the API.
    pub unresolved_since: Option<Instant>,
    /// Whether the cluster has been asked for its masters.
    pub is_listed: bool,
    /// Where the kubelet API listens.
    pub kubelet: Option<SocketAddr>,
    /// The master on this machine, if there is one.
    pub local_master: Option<LocalMaster>,
    /// Whether `local_master` has the default ports in place of settings that could not be read.
    pub is_master_assumed: bool,
    /// The machine's addresses, without link-local ones.
    pub own_addresses: BTreeSet<IpAddr>,
}

/// The default ports. They apply while a master's settings are unknown, so its store may be elsewhere.
impl Default for LocalMaster {
    fn default() -> Self {
        let everywhere = |port| SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port);
        Self {
            listeners: [6443, 2379, 2380].map(everywhere).into(),
            addresses: Vec::new(),
            peer_ports: vec![2379, 2380],
            members: Vec::new(),
            is_record_unreadable: false,
            pod_ranges: Vec::new(),
        }
    }
}

impl Protected {
    /// The addresses of the masters, and of what stands in front of them.
    pub fn masters(&self) -> impl Iterator<Item = IpAddr> {
        let local = self.local_master.iter().flat_map(|it| &it.addresses);
        let servers = self.servers.iter().map(SocketAddr::ip);
        servers.chain(local.copied())
    }

    /// Whether the address is one of [`Self::masters`].
    pub fn is_master(&self, address: IpAddr) -> bool {
        self.masters().any(|master| master == address)
    }

    /// Whether a route for the range would divert traffic to a master or a protected name server.
    pub fn is_covered_by(&self, range: &IpNet) -> bool {
        let mut addresses = self.masters().chain(self.name_servers.iter().copied());
        addresses.any(|address| range.contains(&address))
    }

    /// Whether a master or the kubelet API is reached there. An unspecified address stands for all of the machine.
    pub fn has_socket(&self, protocol: Protocol, target: SocketAddr) -> bool {
        let matches = |socket: &SocketAddr| {
            socket.port() == target.port() && self.intersect(socket.ip(), target.ip())
        };
        let mut listeners = self.local_master.iter().flat_map(|it| &it.listeners);
        // The other masters are taken to have the ports of this one.
        let is_on_any_master = |listener: &SocketAddr| {
            matches(listener) || listener.port() == target.port() && self.is_master(target.ip())
        };
        protocol == Protocol::Tcp
            && (self.servers.iter().chain(&self.kubelet).any(matches)
                || listeners.any(is_on_any_master))
    }

    /// Whether the local master dials this port on machines that the node cannot list: on members that have just
    /// joined, and on nodes without a tunnel.
    pub fn has_remote_port(&self, protocol: Protocol, port: u16) -> bool {
        let is_kubelets = self.kubelet.is_some_and(|it| it.port() == port);
        let is_dialled = |master: &LocalMaster| is_kubelets || master.peer_ports.contains(&port);
        protocol == Protocol::Tcp && self.local_master.as_ref().is_some_and(is_dialled)
    }

    /// Whether the node looks up the masters' name there.
    pub fn has_name_server(&self, target: SocketAddr) -> bool {
        let mut servers = self.name_servers.iter();
        target.port() == resolv_conf::PORT
            && servers.any(|server| self.intersect(*server, target.ip()))
    }

    /// On a master, whether the range lies outside all that it allocates to nodes. `known` are the cluster's ranges
    /// from other sources than the master's settings, which may be unreadable.
    pub fn is_unallocated(&self, range: &IpNet, known: &[IpNet]) -> bool {
        self.local_master.as_ref().is_some_and(|master| {
            let parsed = master.pod_ranges.iter().map(|text| text.trim().parse());
            let mut ranges = parsed.filter_map(Result::ok).chain(known.iter().copied());
            !ranges.any(|it: IpNet| it.contains(range))
        })
    }

    /// The paths for which existing rules are removed. A name server may be a Service, so its rules stay unless lookups
    /// keep failing.
    pub fn without_working_name_servers(&self, now: Instant) -> Self {
        let mut protected = self.clone();
        if self.lookup_deadline().is_none_or(|deadline| now < deadline) {
            protected.name_servers.clear();
        }
        protected
    }

    /// The paths for which running pods are evicted. That is final, so assumed ports do not count either.
    pub fn confirmed(&self, now: Instant) -> Self {
        let mut protected = self.without_working_name_servers(now);
        protected.local_master.take_if(|_| self.is_master_assumed);
        protected
    }

    /// When the failure of lookups counts as lasting.
    pub fn lookup_deadline(&self) -> Option<Instant> {
        Some(self.unresolved_since? + LOOKUP_FAILURE_TOLERANCE)
    }

    fn intersect(&self, a: IpAddr, b: IpAddr) -> bool {
        let is_own = |address: IpAddr| {
            address.is_unspecified()
                || address.is_loopback()
                || self.own_addresses.contains(&address)
        };
        a == b || (a.is_unspecified() || b.is_unspecified()) && is_own(a) && is_own(b)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn socket(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    fn node() -> Protected {
        Protected {
            servers: ["10.0.0.1:6443", "[fd00::1]:6443", "127.0.0.1:8443"]
                .map(socket)
                .into(),
            name_servers: [[10, 0, 9, 53].into()].into(),
            kubelet: Some(socket("0.0.0.0:10250")),
            own_addresses: ["10.0.0.7", "fd00::7"].map(|it| it.parse().unwrap()).into(),
            ..Protected::default()
        }
    }

    #[test]
    fn only_the_ports_in_use_are_protected() {
        let node = node();
        let master = Protected {
            local_master: Some(LocalMaster::default()),
            ..node.clone()
        };
        for (target, on_node, on_master) in [
            ("10.0.0.1:6443", true, true),
            ("[fd00::1]:6443", true, true),
            ("10.0.0.1:443", false, false),
            ("10.0.0.2:6443", false, false),
            ("10.0.0.1:2379", false, true),
            ("10.0.0.7:6443", false, true),
            ("0.0.0.0:2380", false, true),
            ("127.0.0.1:2379", false, true),
            ("[fd00::7]:10250", true, true),
            ("0.0.0.0:10250", true, true),
            ("0.0.0.0:8443", true, true),
            ("10.0.0.7:8443", false, false),
            ("10.96.0.9:2379", false, false),
        ] {
            let found = [&node, &master].map(|it| it.has_socket(Protocol::Tcp, socket(target)));
            assert_eq!(found, [on_node, on_master], "{target}");
            assert!(!master.has_socket(Protocol::Udp, socket(target)));
        }
        for (port, is_dialled) in [(2380, true), (10250, true), (2379, true), (6443, false)] {
            assert_eq!(master.has_remote_port(Protocol::Tcp, port), is_dialled);
            assert!(!node.has_remote_port(Protocol::Tcp, port));
        }
        assert!(node.has_name_server(socket("10.0.9.53:53")));
        assert!(!node.has_name_server(socket("10.0.9.53:80")));
        assert!(!node.has_name_server(socket("0.0.0.0:53")));
    }

    #[test]
    fn only_a_lasting_lookup_failure_confirms_the_name_servers() {
        let start = Instant::now();
        for (unresolved_since, seconds, is_confirmed) in [
            (None, 300, false),
            (Some(start), 0, false),
            (Some(start), 299, false),
            (Some(start), 300, true),
        ] {
            let node = Protected {
                unresolved_since,
                ..node()
            };
            let confirmed = node.confirmed(start + Duration::from_secs(seconds));
            let found = confirmed.has_name_server(socket("10.0.9.53:53"));
            assert_eq!(found, is_confirmed, "after {seconds} s");
        }
    }

    #[test]
    fn a_master_without_settings_takes_the_clusters_ranges_as_allocated() {
        let master = Protected {
            local_master: Some(LocalMaster::default()),
            ..node()
        };
        let range = |text: &str| text.parse::<IpNet>().unwrap();
        let known = [range("10.244.0.0/16")];
        assert!(!master.is_unallocated(&range("10.244.2.0/24"), &known));
        assert!(master.is_unallocated(&range("198.51.100.0/24"), &known));
    }
}
