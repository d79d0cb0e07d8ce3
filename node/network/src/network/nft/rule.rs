//! The part of nftables' rule language that the agent uses.

use std::net::SocketAddr;

use ipnet::IpNet;
use nix::libc::{RTN_LOCAL, RTN_MULTICAST};
use node_base::ports::Protocol;

use crate::network::Family;
use crate::network::netfilter::family_number;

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
    TcpFlags,
    /// The network identifier, if the packet is VXLAN.
    VxlanId,
    InputLink,
    InputLinkName,
    OutputLinkName,
    /// Zero unless the route to the source address leads over the input link.
    ReversePath,
    Mark,
    ConnectionDirection,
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
    /// Both bounds are included. Only for fields of the packet, which are in network byte order.
    Between(Field, u32, u32),
    /// Compares a link's name, or its start if the name ends in `*`.
    LinkIs(Field, String),
    LinkIsNot(Field, String),
    HasAnyBit(Field, u32),
    HasNoBit(Field, u32),
    /// The ranges are sorted and disjoint, and there is at least one.
    Within(Field, Vec<IpNet>),
    Outside(Field, Vec<IpNet>),
    InSet(Vec<Field>, String),
    /// Adds the field to a set of recent values.
    Remember(Field, String),
    /// Counts the packet in a set of kind `Counters`. The rule ends if the set is full.
    Count(Vec<Field>, String),
    /// Lowers the MSS option of a SYN to this value, or to what the route's MTU allows.
    ClampMss(Option<u16>),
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
    pub(crate) const SEEN_REPLY: u32 = 0x02;
    pub(crate) const SNAT: u32 = 0x10;
    pub(crate) const DNAT: u32 = 0x20;
    /// A value of [`Self::ConnectionDirection`].
    pub(crate) const REPLY: u32 = 1;
    /// Bits of [`Self::TcpFlags`].
    pub(crate) const SYN: u32 = 0x02;
    pub(crate) const RST: u32 = 0x04;
    /// Bits of [`Self::ConnectionState`].
    pub(crate) const INVALID: u32 = 0x01;
    pub(crate) const ESTABLISHED: u32 = 0x02;
    pub(crate) const RELATED: u32 = 0x04;
    pub(crate) const NEW: u32 = 0x08;
    pub(crate) const UNTRACKED: u32 = 0x40;

    pub(super) fn size_bytes(self) -> u32 {
        match self {
            Self::Family | Self::Protocol | Self::IcmpType | Self::TcpFlags => 1,
            Self::ConnectionDirection => 1,
            Self::SourcePort | Self::DestinationPort => 2,
            Self::VxlanId => 3,
            Self::InputLinkName | Self::OutputLinkName => 16,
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
