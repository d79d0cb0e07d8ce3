//! Probes that the peer's kernel answers. Replies wait in the sockets until the next round.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{self, ErrorKind, Read};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use nix::libc::EINPROGRESS;
use rustix::net::sockopt::{set_socket_recv_buffer_size_force, set_socket_send_buffer_size_force};
use smoltcp::wire::Icmpv4Packet;
use socket2::{Domain, Protocol, SockFilter, Socket, Type};
use tokio::time::Instant;

use crate::network::Family;

/// A limit, not an allocation. Requests that wait for a dead neighbour's address count against it.
const BUFFER_BYTES: usize = 16 << 20;
/// Ends a round even if replies keep arriving.
const MAX_REPLIES: usize = 65_536;
const MAX_CONNECTIONS: usize = 512;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(900);

/// An echo message has its type, code and checksum, then the token, and then the peer's address,
/// since a reply may come from another one.
const TOKEN_OFFSET: usize = 4;

/// Random. It covers the identifier, so all probes of a peer share one conntrack entry.
type Token = [u8; 8];

pub(super) struct Probes {
    token: Token,
    icmp: BTreeMap<Family, Socket>,
    /// Each with its peer and its start.
    connections: Vec<(Socket, IpAddr, Instant)>,
}

/// The ICMP types of an echo request and its reply, and the offset of ICMP in a received packet.
fn layout(family: Family) -> (u8, u8, usize) {
    match family {
        Family::V4 => (8, 0, 20),
        Family::V6 => (128, 129, 0),
    }
}

impl Probes {
    pub(super) fn new(token: Token) -> Self {
        Self {
            token,
            icmp: BTreeMap::new(),
            connections: Vec::new(),
        }
    }

    pub(super) fn send_echo(&mut self, peer: IpAddr) -> io::Result<()> {
        let family = Family::of(peer);
        let socket = match self.icmp.entry(family) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(icmp_socket(family, self.token)?),
        };
        let (request, ..) = layout(family);
        let mut message = vec![request, 0, 0, 0];
        message.extend(self.token);
        match peer {
            IpAddr::V4(address) => {
                message.extend(address.octets());
                Icmpv4Packet::new_unchecked(&mut message[..]).fill_checksum();
            }
            // The kernel computes the checksum.
            IpAddr::V6(address) => message.extend(address.octets()),
        }
        socket
            .send_to(&message, &SocketAddr::new(peer, 0).into())
            .map(drop)
    }

    pub(super) fn echo_replies(&mut self, mut visit: impl FnMut(IpAddr)) {
        let mut buffer = [0; 64];
        for (family, socket) in &mut self.icmp {
            let (.., offset) = layout(*family);
            for _ in 0..MAX_REPLIES {
                let length = match socket.read(&mut buffer) {
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    result => result.unwrap_or(0),
                };
                if let Some(body) = buffer.get(offset + TOKEN_OFFSET..length)
                    && let Some(rest) = body.strip_prefix(&self.token[..])
                    && let Some((peer, _)) = family.split_address(rest)
                {
                    visit(peer);
                }
            }
        }
    }

    /// Opens a TCP connection to one of the peer's endpoints.
    pub(super) fn connect(&mut self, peer: IpAddr, endpoint: SocketAddr) -> io::Result<()> {
        if self.connections.len() >= MAX_CONNECTIONS {
            return Err(ErrorKind::QuotaExceeded.into());
        }
        let socket = Socket::new(
            Domain::for_address(endpoint),
            Type::STREAM.nonblocking(),
            None,
        )?;
        match socket.connect(&endpoint.into()) {
            Err(error) if error.raw_os_error() != Some(EINPROGRESS) => return Err(error),
            _ => self.connections.push((socket, peer, Instant::now())),
        }
        Ok(())
    }

    /// Visits the peer and the start of each connection that was accepted or refused.
    pub(super) fn tcp_replies(&mut self, mut visit: impl FnMut(IpAddr, Instant)) {
        use ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset};
        self.connections.retain(|(socket, peer, started)| {
            let error = socket.take_error().ok().flatten().map(|error| error.kind());
            let has_reply = matches!(
                error,
                Some(ConnectionRefused | ConnectionReset | BrokenPipe)
            ) || socket.peer_addr().is_ok();
            if has_reply {
                visit(*peer, *started);
            }
            !has_reply && started.elapsed() < CONNECT_TIMEOUT
        });
    }
}

/// A raw socket gets all ICMP of the node. The filter keeps other messages from displacing replies.
fn icmp_socket(family: Family, [a, b, c, d, ..]: Token) -> io::Result<Socket> {
    const LOAD_WORD: u16 = 0x20;
    const LOAD_BYTE: u16 = 0x30;
    const JUMP_IF_EQUAL: u16 = 0x15;
    const RETURN: u16 = 0x06;
    let (domain, protocol) = match family {
        Family::V4 => (Domain::IPV4, Protocol::ICMPV4),
        Family::V6 => (Domain::IPV6, Protocol::ICMPV6),
    };
    let (_, reply, offset) = layout(family);
    let socket = Socket::new(domain, Type::RAW.nonblocking(), Some(protocol))?;
    socket.attach_filter(&[
        SockFilter::new(LOAD_BYTE, 0, 0, offset as u32),
        SockFilter::new(JUMP_IF_EQUAL, 0, 3, reply.into()),
        SockFilter::new(LOAD_WORD, 0, 0, (offset + TOKEN_OFFSET) as u32),
        SockFilter::new(JUMP_IF_EQUAL, 0, 1, u32::from_be_bytes([a, b, c, d])),
        SockFilter::new(RETURN, 0, 0, u32::MAX),
        SockFilter::new(RETURN, 0, 0, 0),
    ])?;
    // A user namespace may not exceed the machine's limits.
    set_socket_recv_buffer_size_force(&socket, BUFFER_BYTES)
        .or_else(|_| socket.set_recv_buffer_size(BUFFER_BYTES))?;
    set_socket_send_buffer_size_force(&socket, BUFFER_BYTES)
        .or_else(|_| socket.set_send_buffer_size(BUFFER_BYTES))?;
    Ok(socket)
}
