//! IP address families.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

/// Displays as the family's nftables keyword.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Family {
    V4,
    V6,
}

impl Family {
    pub(crate) const ALL: [Self; 2] = [Self::V4, Self::V6];

    pub(crate) fn of(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(_) => Self::V4,
            IpAddr::V6(_) => Self::V6,
        }
    }

    pub(crate) fn has(self, address: IpAddr) -> bool {
        Self::of(address) == self
    }

    /// The ranges of this family, merged: nftables rejects overlapping intervals.
    pub(crate) fn ranges(self, ranges: &[IpNet]) -> Vec<IpNet> {
        let own = ranges.iter().filter(|range| self.has(range.addr()));
        IpNet::aggregate(&own.copied().collect())
    }

    /// Splits an address in network byte order off the start of `bytes`.
    pub(crate) fn split_address(self, bytes: &[u8]) -> Option<(IpAddr, &[u8])> {
        match self {
            Self::V4 => bytes
                .split_first_chunk::<4>()
                .map(|(it, rest)| ((*it).into(), rest)),
            Self::V6 => bytes
                .split_first_chunk::<16>()
                .map(|(it, rest)| ((*it).into(), rest)),
        }
    }

    pub(crate) fn loopback(self) -> IpNet {
        match self {
            Self::V4 => IpNet::new_assert(Ipv4Addr::LOCALHOST.into(), 8),
            Self::V6 => IpNet::new_assert(Ipv6Addr::LOCALHOST.into(), 128),
        }
    }

    pub(crate) fn unspecified(self) -> IpAddr {
        match self {
            Self::V4 => Ipv4Addr::UNSPECIFIED.into(),
            Self::V6 => Ipv6Addr::UNSPECIFIED.into(),
        }
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::V4 => "ip",
            Self::V6 => "ip6",
        })
    }
}
