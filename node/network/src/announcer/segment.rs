//! ARP and NDP for an address that the kernel holds: conflict detection before it is added (RFC 5227, RFC 4862), and
//! announcements afterwards. The kernel answers requests for it.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::timeout;

use super::frames::{self, Heard};
use super::link::{Interface, Link};

/// Frames get lost, so a conflict is probed for this often.
const PROBES: u32 = 2;
/// A kernel on the same link answers within a millisecond.
const PROBE_TIMEOUT: Duration = Duration::from_millis(25);

/// The Ethernet link on which an address is announced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Segment {
    interface: Interface,
    address: IpAddr,
}

impl Segment {
    /// Finds the interface of this name or, without one, the first whose subnet contains the address.
    ///
    /// # Errors
    ///
    /// If there is no such interface, or it is down or has no carrier.
    pub fn find(address: IpAddr, name: Option<&str>) -> io::Result<Segment> {
        let mut interfaces = Interface::running()?.into_iter();
        let found = interfaces.find(|interface| match name {
            Some(name) => interface.name == name,
            None => interface.reaches(address),
        });
        let missing = || match name {
            Some(name) => format!("no Ethernet interface named {name:?} is up"),
            None => format!("no Ethernet interface that is up has a subnet with {address}"),
        };
        let interface = found.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, missing()))?;
        Ok(Segment { interface, address })
    }

    /// The interface's name.
    pub fn name(&self) -> &str {
        &self.interface.name
    }

    /// The interface's index.
    pub fn index(&self) -> u32 {
        self.interface.index()
    }

    /// The MAC address of another host that answers for the address, if there is one. Needs `CAP_NET_RAW`.
    ///
    /// # Errors
    ///
    /// If the packet sockets fail.
    pub async fn conflict(&self) -> io::Result<Option<String>> {
        let link = Link::open(self.interface.clone())?;
        for _ in 0..PROBES {
            link.tell(&frames::probe(self.address, self.interface.ethernet()));
            if let Ok(holder) = timeout(PROBE_TIMEOUT, self.next_claim(&link)).await {
                return holder.map(Some);
            }
        }
        Ok(None)
    }

    async fn next_claim(&self, link: &Link) -> io::Result<String> {
        let own = self.interface.ethernet();
        loop {
            if let Some(Heard::Claim { address, by }) = frames::read(&link.hear().await?, own)
                && address == self.address
                && by != own
            {
                return Ok(by.to_string().replace('-', ":"));
            }
        }
    }

    /// Sends a gratuitous ARP or an unsolicited neighbor advertisement. Needs `CAP_NET_RAW`.
    ///
    /// # Errors
    ///
    /// If the packet sockets cannot be opened.
    pub fn announce(&self) -> io::Result<()> {
        let link = Link::open(self.interface.clone())?;
        for frame in frames::claims(self.address, self.interface.ethernet()) {
            link.tell(&frame);
        }
        Ok(())
    }
}
