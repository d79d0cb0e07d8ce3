//! The networks that a machine is in, and its ears and mouth there: sockets that take whole frames.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::AsRawFd;

use api::values::ip::Cidr;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{LinkAddr, SockaddrStorage, bind};
use smoltcp::wire::EthernetAddress;
use socket2::{Domain, Protocol, SockFilter, SockRef, Socket, Type};
use tokio::net::UdpSocket;

/// The longest frame that is about addresses, with room to spare.
const FRAME_MAX: usize = 512;

/// Protocols by their numbers in frames.
const ARP: u16 = 0x0806;
const IPV6: u16 = 0x86dd;

/// An interface of Ethernet that is up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Interface {
    /// Such as `eth0`.
    pub(super) name: String,
    link: LinkAddr,
    networks: Vec<Cidr>,
    /// Part of the comparison, so that addresses are announced again when the carrier returns.
    has_carrier: bool,
}

impl Interface {
    /// Those of this machine.
    pub(super) fn all() -> io::Result<Vec<Interface>> {
        Interface::with_flags(InterfaceFlags::IFF_UP)
    }

    /// Those that also have a carrier.
    pub(super) fn running() -> io::Result<Vec<Interface>> {
        Interface::with_flags(InterfaceFlags::IFF_UP | InterfaceFlags::IFF_RUNNING)
    }

    fn with_flags(flags: InterfaceFlags) -> io::Result<Vec<Interface>> {
        let rows: Vec<InterfaceAddress> = getifaddrs()?.collect();
        let links = rows.iter().filter_map(|row| {
            let is_up = row.flags.contains(flags);
            let is_mute = InterfaceFlags::IFF_LOOPBACK | InterfaceFlags::IFF_NOARP;
            let link = *row.address.as_ref()?.as_link_addr()?;
            (is_up && !row.flags.intersects(is_mute) && link.halen() == 6).then_some((row, link))
        });
        let interfaces = links.map(|(row, link)| {
            let name = row.interface_name.clone();
            let own = rows.iter().filter(|row| row.interface_name == name);
            Interface {
                networks: own.filter_map(network).collect(),
                has_carrier: row.flags.contains(InterfaceFlags::IFF_RUNNING),
                name,
                link,
            }
        });
        Ok(interfaces.collect())
    }

    /// Whether neighbours there look for an address.
    pub(super) fn reaches(&self, address: IpAddr) -> bool {
        self.networks
            .iter()
            .any(|network| network.contains(address))
    }

    /// The kernel's index of the interface.
    pub(super) fn index(&self) -> u32 {
        u32::try_from(self.link.ifindex()).unwrap_or_default()
    }

    /// Its address of Ethernet.
    pub(super) fn ethernet(&self) -> EthernetAddress {
        EthernetAddress(self.link.addr().unwrap_or_default())
    }
}

/// The network of one of an interface's addresses. Those of single hosts are none.
fn network(row: &InterfaceAddress) -> Option<Cidr> {
    let address = ip(row.address.as_ref()?)?;
    let (bits, whole) = match ip(row.netmask.as_ref()?)? {
        IpAddr::V4(mask) => (mask.to_bits().count_ones(), 32),
        IpAddr::V6(mask) => (mask.to_bits().count_ones(), 128),
    };
    let bits = u8::try_from(bits).ok()?;
    (bits < whole).then_some(Cidr { address, bits })
}

fn ip(address: &SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|address| address.ip().into());
    v4.or_else(|| address.as_sockaddr_in6().map(|address| address.ip().into()))
}

/// Hears and tells the neighbours on an interface.
pub(super) struct Link {
    /// Where it is.
    pub(super) interface: Interface,
    arp: UdpSocket,
    discovery: UdpSocket,
    /// Questions for addresses of IPv6 go to groups, which one must be in to hear them.
    groups: BTreeSet<Ipv6Addr>,
    member: Option<Socket>,
}

impl Link {
    /// Opens the sockets, which takes the capability `CAP_NET_RAW`.
    pub(super) fn open(interface: Interface) -> io::Result<Link> {
        Ok(Link {
            arp: socket(&interface, ARP, &[])?,
            discovery: socket(&interface, IPV6, &DISCOVERY)?,
            interface,
            groups: BTreeSet::new(),
            member: None,
        })
    }

    /// Sees to it that questions for those of the addresses that are here arrive.
    pub(super) fn listen(&mut self, addresses: impl Iterator<Item = IpAddr>) -> io::Result<()> {
        let groups = addresses.filter_map(|address| match address {
            IpAddr::V6(v6) if self.interface.reaches(address) => Some(solicited(v6)),
            _ => None,
        });
        let groups: BTreeSet<Ipv6Addr> = groups.collect();
        if groups != self.groups {
            let member = Socket::new(Domain::IPV6, Type::DGRAM, None)?;
            let index = self.interface.index();
            for group in &groups {
                member.join_multicast_v6(group, index)?;
            }
            // The old one leaves its groups now that the new one is in.
            (self.groups, self.member) = (groups, Some(member));
        }
        Ok(())
    }

    /// The next frame about addresses, or something like it.
    pub(super) async fn hear(&self) -> io::Result<Vec<u8>> {
        let [mut arp, mut discovery] = [[0; FRAME_MAX]; 2];
        tokio::select! {
            length = self.arp.recv(&mut arp) => Ok(arp[..length?].to_vec()),
            length = self.discovery.recv(&mut discovery) => Ok(discovery[..length?].to_vec()),
        }
    }

    /// Sends a frame. One that finds no room is lost, as in any network.
    pub(super) fn tell(&self, frame: &[u8]) {
        if let Err(error) = SockRef::from(&self.arp).send(frame) {
            tracing::debug!(interface = self.interface.name, %error, "cannot send an ARP or neighbor discovery frame");
        }
    }
}

/// Takes of all frames of IPv6 the questions and claims of neighbours: ICMPv6 of type 135 and 136.
const DISCOVERY: [SockFilter; 7] = {
    const LOAD_BYTE: u16 = 0x30;
    const SKIP_IF: u16 = 0x15;
    const TAKE: u16 = 0x06;
    [
        SockFilter::new(LOAD_BYTE, 0, 0, 14 + 6),
        SockFilter::new(SKIP_IF, 0, 3, 58),
        SockFilter::new(LOAD_BYTE, 0, 0, 14 + 40),
        SockFilter::new(SKIP_IF, 2, 0, 135),
        SockFilter::new(SKIP_IF, 1, 0, 136),
        SockFilter::new(TAKE, 0, 0, 0),
        SockFilter::new(TAKE, 0, 0, FRAME_MAX as u32),
    ]
};

/// A socket for the frames of a protocol on an interface. Its type is that of another protocol, since nothing
/// but the way in which it is made tells the two apart.
fn socket(interface: &Interface, protocol: u16, filter: &[SockFilter]) -> io::Result<UdpSocket> {
    let protocol = Protocol::from(i32::from(protocol.to_be()));
    let socket = Socket::new(Domain::PACKET, Type::RAW, Some(protocol))?;
    if !filter.is_empty() {
        socket.attach_filter(filter)?;
    }
    socket.set_nonblocking(true)?;
    bind(socket.as_raw_fd(), &interface.link)?;
    UdpSocket::from_std(socket.into())
}

/// The group to which questions for an address go (RFC 4291, 2.7.1).
pub(super) fn solicited(address: Ipv6Addr) -> Ipv6Addr {
    let [.., high, low] = address.segments();
    Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00 | (high & 0xff), low)
}
