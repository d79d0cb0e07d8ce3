//! Reads and deletes entries of the kernel's connection tracking table.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use netlink_packet_core::{DefaultNla, NLA_F_NESTED};

use super::Family;
use super::netfilter::{Attribute, Netfilter, Request};

/// `IPCTNL_MSG_CT_GET` and `IPCTNL_MSG_CT_DELETE`.
const GET: u16 = (1 << 8) | 1;
const DELETE: u16 = (1 << 8) | 2;

// The `CTA_` numbers of `linux/netfilter/nfnetlink_conntrack.h`.
const TUPLE_ORIGINAL: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const STATUS: u16 = 3;
const PROTOCOL_INFO: u16 = 4;
const ZONE: u16 = 18;
const TUPLE_IP: u16 = 1;
const TUPLE_PROTOCOL: u16 = 2;
const ADDRESSES_V4: [u16; 2] = [1, 2];
const ADDRESSES_V6: [u16; 2] = [3, 4];
const PROTOCOL_NUMBER: u16 = 1;
const PORTS: [u16; 2] = [2, 3];
const INFO_TCP: u16 = 1;
const TCP_STATE: u16 = 1;

/// `IPS_SEEN_REPLY`.
const SEEN_REPLY: u32 = 1 << 1;
// The `TCP_CONNTRACK_` states.
const TCP_ESTABLISHED: u8 = 3;
const TCP_TIME_WAIT: u8 = 7;
const TCP_CLOSE: u8 = 8;

/// A tracked connection. The ports are zero if the protocol has none.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Flow {
    pub(crate) protocol: u8,
    /// The client, before source NAT.
    pub(crate) source: SocketAddr,
    /// The address that the client dialled.
    pub(crate) destination: SocketAddr,
    /// The destination after NAT.
    pub(crate) endpoint: SocketAddr,
    /// The source after NAT.
    pub(crate) reply_to: SocketAddr,
    pub(crate) has_reply: bool,
    /// Its TCP connection has ended.
    pub(crate) is_closed: bool,
}

/// Reads the whole table, deletes the flows that match, and returns their number. It blocks.
pub(crate) fn delete(
    families: impl IntoIterator<Item = Family>,
    mut matches: impl FnMut(&Flow) -> bool,
) -> io::Result<usize> {
    let (reader, writer) = (Netfilter::open()?, Netfilter::open()?);
    let (mut deleted, mut failure) = (0, None);
    let all: &[DefaultNla] = &[];
    for family in families {
        reader.dump(Request(GET, Some(family)), &all, |entry| {
            let entry = Attribute(entry);
            if !decode(family, entry).is_some_and(|flow| matches(&flow)) {
                return;
            }
            match writer.change(Request(DELETE, Some(family)), &key(entry).as_slice()) {
                Ok(()) => deleted += 1,
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => failure = Some(error),
            }
        })?;
    }
    failure.map_or(Ok(deleted), Err)
}

/// Visits the flows that have had a reply and, for TCP, are established. It blocks.
pub(crate) fn for_each_open(
    families: impl IntoIterator<Item = Family>,
    mut visit: impl FnMut(&Flow),
) -> io::Result<()> {
    let reader = Netfilter::open()?;
    let all: &[DefaultNla] = &[];
    for family in families {
        reader.dump(Request(GET, Some(family)), &all, |entry| {
            let entry = Attribute(entry);
            if is_open(entry)
                && let Some(flow) = decode(family, entry)
            {
                visit(&flow);
            }
        })?;
    }
    Ok(())
}

fn has_reply(entry: Attribute) -> bool {
    entry.get(STATUS).number().unwrap_or(0) & SEEN_REPLY != 0
}

fn tcp_state(entry: Attribute<'_>) -> &[u8] {
    entry.get(PROTOCOL_INFO).get(INFO_TCP).get(TCP_STATE).0
}

fn is_open(entry: Attribute) -> bool {
    has_reply(entry) && matches!(tcp_state(entry), [] | [TCP_ESTABLISHED])
}

fn key(entry: Attribute) -> Vec<DefaultNla> {
    let (tuple, zone) = (entry.get(TUPLE_ORIGINAL).0, entry.get(ZONE).0);
    let mut key = vec![DefaultNla::new(
        TUPLE_ORIGINAL | NLA_F_NESTED,
        tuple.to_vec(),
    )];
    key.extend((!zone.is_empty()).then(|| DefaultNla::new(ZONE, zone.to_vec())));
    key
}

fn decode(family: Family, entry: Attribute) -> Option<Flow> {
    let addresses = match family {
        Family::V4 => ADDRESSES_V4,
        Family::V6 => ADDRESSES_V6,
    };
    let end = |tuple: Attribute, side: usize| {
        let (address, _) = family.split_address(tuple.get(TUPLE_IP).get(addresses[side]).0)?;
        let port = tuple.get(TUPLE_PROTOCOL).get(PORTS[side]).0;
        Some(SocketAddr::new(
            address,
            port.try_into().map_or(0, u16::from_be_bytes),
        ))
    };
    let original = entry.get(TUPLE_ORIGINAL);
    Some(Flow {
        protocol: *original
            .get(TUPLE_PROTOCOL)
            .get(PROTOCOL_NUMBER)
            .0
            .first()?,
        source: end(original, 0)?,
        destination: end(original, 1)?,
        endpoint: end(entry.get(TUPLE_REPLY), 0)?,
        reply_to: end(entry.get(TUPLE_REPLY), 1)?,
        has_reply: has_reply(entry),
        is_closed: matches!(tcp_state(entry), [TCP_TIME_WAIT | TCP_CLOSE]),
    })
}
