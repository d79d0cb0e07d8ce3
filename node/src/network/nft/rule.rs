//! The part of nftables' rule language that the agent uses.

use std::net::SocketAddr;

use ipnet::IpNet;
use nix::libc::{RTN_LOCAL, RTN_MULTICAST};

use crate::network::Family;
use crate::network::netfilter::family_number;
use crate::network::views::Protocol;

/// Statements run in order until one does not match or gives a verdict.
pub(crate) type Rule = Vec<Statement>;

/// A property of a packet. In an `inet` table, [`Statement::family`] must precede an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Field {
    Family,
    Source(Family),
    Destination(Family),
    /// The type of the route to the address, such as local.
    SourceType,
    DestinationType,
    Protocol,
    SourcePort,
    DestinationPort,
    IcmpType,
    InputLink,
    Mark,
    ConnectionMark,
    ConnectionState,
    ConnectionStatus,
    /// A random number below this one.
    Random(u32),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Statement {
    /// The value is a number, whatever the field's size and byte order.
    Is(Field, u32),
    IsNot(Field, u32),
    HasAnyBit(Field, u32),
    HasNoBit(Field, u32),
    /// The ranges are sorted and disjoint, and there is at least one.
    Within(Field, Vec<IpNet>),
    Outside(Field, Vec<IpNet>),
    InSet(Vec<Field>, String),
    /// Adds the field to a set of recent values.
    Remember(Field, String),
    SetMarkBits(u32),
    FlipMarkBits(u32),
    SetConnectionMarkBits(u32),
    NoTrack,
    Masquerade,
    /// Like the other kinds of DNAT, it must follow [`Statement::protocol`].
    Dnat(SocketAddr),
    DnatByMap(Family, Vec<Field>, String),
    DnatAtRandom(Family, Vec<SocketAddr>),
    RejectWithReset,
    RejectAsUnreachable(Family),
    Verdict(Verdict),
    VerdictByMap(Vec<Field>, String),
    VerdictAtRandom(Vec<Verdict>),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Verdict {
    Accept,
    Drop,
    Return,
    Jump(String),
    Goto(String),
}

impl Field {
    /// Values of [`Self::SourceType`] and [`Self::DestinationType`].
    pub(crate) const LOCAL: u32 = RTN_LOCAL as u32;
    pub(crate) const MULTICAST: u32 = RTN_MULTICAST as u32;
    /// Bits of [`Self::ConnectionStatus`].
    pub(crate) const SNAT: u32 = 0x10;
    pub(crate) const DNAT: u32 = 0x20;
    /// A bit of [`Self::ConnectionState`].
    pub(crate) const UNTRACKED: u32 = 0x40;

    pub(super) fn size_bytes(self) -> u32 {
        match self {
            Self::Family | Self::Protocol | Self::IcmpType => 1,
            Self::SourcePort | Self::DestinationPort => 2,
            Self::Source(Family::V6) | Self::Destination(Family::V6) => 16,
            _ => 4,
        }
    }
}

impl Statement {
    pub(crate) const ACCEPT: Self = Self::Verdict(Verdict::Accept);
    pub(crate) const DROP: Self = Self::Verdict(Verdict::Drop);

    pub(crate) fn family(family: Family) -> Self {
        Self::Is(Field::Family, family_number(Some(family)).into())
    }

    pub(crate) fn protocol(protocol: Protocol) -> Self {
        Self::Is(Field::Protocol, protocol.number().into())
    }

    pub(crate) fn jump(chain: &str) -> Self {
        Self::Verdict(Verdict::Jump(chain.into()))
    }

    pub(crate) fn goto(chain: &str) -> Self {
        Self::Verdict(Verdict::Goto(chain.into()))
    }
}
