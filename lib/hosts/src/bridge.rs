//! An Ethernet bridge, and the veth pairs that connect hosts to it.

use std::io;

use ipnet::{IpNet, Ipv4Net};

use crate::Host;

/// A bridge without a MAC address of its own changes it whenever a port comes or goes.
const MAC: &str = "02:01:00:00:00:00";

/// An Ethernet bridge. It ends with the host that it is on, and each port with the host behind it.
#[derive(Debug, Clone)]
pub struct Bridge {
    host: Host,
    name: String,
}

impl Bridge {
    /// Creates a bridge on a host.
    pub fn create(host: &Host, name: &str) -> io::Result<Bridge> {
        let link = ["link", "add", "name", name, "address", MAC, "up"];
        host.ip(&[&link[..], &["type", "bridge", "mcast_snooping", "0"]].concat())?;
        Ok(Bridge::existing(host, name))
    }

    /// A bridge that a host has already.
    pub fn existing(host: &Host, name: &str) -> Bridge {
        let (host, name) = (host.clone(), name.into());
        Bridge { host, name }
    }

    /// Gives the host that the bridge is on an address in the bridged network.
    pub fn add_address(&self, address: IpNet) -> io::Result<()> {
        self.host.add_address(&self.name, address)
    }

    /// Adds a port whose other end is a new interface of a host. The interface is down.
    pub fn add_port(&self, port: &str, host: &Host, interface: &str) -> io::Result<()> {
        let netns = host.network_path();
        let near = ["link", "add", "name", port, "up", "type", "veth"];
        let far = ["peer", "name", interface, "netns", &netns];
        self.host.ip(&[&near[..], &far].concat())?;
        self.restore(port)
    }

    /// Connects a host as its `eth0`, and brings that and `lo` up. The MAC address is derived from `address`, so
    /// the neighbors' ARP entries stay valid when a host is replaced.
    pub fn connect(&self, port: &str, host: &Host, address: Ipv4Net) -> io::Result<()> {
        self.add_port(port, host, "eth0")?;
        let [a, b, c, d] = address.addr().octets();
        let mac = format!("02:00:{a:02x}:{b:02x}:{c:02x}:{d:02x}");
        host.ip(&["link", "set", "lo", "up"])?;
        host.ip(&["link", "set", "eth0", "address", &mac, "up"])?;
        host.add_address("eth0", address.into())
    }

    /// Drops all packets through a port. The host's link stays up.
    pub fn cut(&self, port: &str) -> io::Result<()> {
        self.host.ip(&["link", "set", "dev", port, "nomaster"])
    }

    /// Undoes [`Bridge::cut`].
    pub fn restore(&self, port: &str) -> io::Result<()> {
        let Bridge { host, name } = self;
        host.ip(&["link", "set", "dev", port, "master", name])
    }
}
