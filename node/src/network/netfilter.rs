//! Blocking requests to netfilter over netlink. Dumps are streamed, since a conntrack table can
//! have millions of entries.

use std::io;
use std::time::Duration;

use netlink_packet_core::{Emitable, NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST};
use netlink_sys::protocols::NETLINK_NETFILTER;
use netlink_sys::{Socket, SocketAddr};
use rustix::net::sockopt::{Timeout, set_socket_timeout};

use super::Family;

const DEADLINE: Duration = Duration::from_secs(10);
/// The kernel's limit for one datagram of a dump.
const DATAGRAM_BYTES: usize = 32 << 10;
/// `nlmsghdr` and `nfgenmsg`.
const HEADER_BYTES: usize = 20;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;

/// A request's subsystem and message type, and its family; `None` is `inet`.
#[derive(Clone, Copy)]
pub(crate) struct Request(pub(crate) u16, pub(crate) Option<Family>);

/// A netfilter netlink socket.
pub(crate) struct Netfilter(Socket);

impl Netfilter {
    pub(crate) fn open() -> io::Result<Self> {
        let socket = Socket::new(NETLINK_NETFILTER)?;
        socket.connect(&SocketAddr::new(0, 0))?;
        set_socket_timeout(&socket, Timeout::Recv, Some(DEADLINE))?;
        Ok(Self(socket))
    }

    /// Passes the attributes of each object to `visit`.
    pub(crate) fn dump(
        &self,
        request: Request,
        filter: &impl Emitable,
        visit: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        self.send(request, NLM_F_DUMP, filter)?;
        self.receive(visit)
    }

    /// Makes a change and waits for its acknowledgement.
    pub(crate) fn change(&self, request: Request, attributes: &impl Emitable) -> io::Result<()> {
        self.send(request, NLM_F_ACK, attributes)?;
        self.receive(|_| {})
    }

    fn send(&self, request: Request, flags: u16, attributes: &impl Emitable) -> io::Result<()> {
        let Request(kind, family) = request;
        let mut message = vec![0; HEADER_BYTES + attributes.buffer_len()];
        let length = message.len() as u32;
        message[..4].copy_from_slice(&length.to_ne_bytes());
        message[4..6].copy_from_slice(&kind.to_ne_bytes());
        message[6..8].copy_from_slice(&(NLM_F_REQUEST | flags).to_ne_bytes());
        message[16] = match family {
            None => 1,
            Some(Family::V4) => 2,
            Some(Family::V6) => 10,
        };
        attributes.emit(&mut message[HEADER_BYTES..]);
        self.0.send(&message, 0).map(drop)
    }

    fn receive(&self, mut visit: impl FnMut(&[u8])) -> io::Result<()> {
        let mut datagram = Vec::with_capacity(DATAGRAM_BYTES);
        loop {
            datagram.clear();
            match self.0.recv(&mut datagram, 0) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                result => result?,
            };
            let mut rest = datagram.as_slice();
            while let Some(header) = rest.first_chunk::<HEADER_BYTES>() {
                let length = u32::from_ne_bytes([header[0], header[1], header[2], header[3]]);
                let length = length as usize;
                if let NLMSG_ERROR | NLMSG_DONE = u16::from_ne_bytes([header[4], header[5]]) {
                    let [.., a, b, c, d] = *header;
                    return match i32::from_ne_bytes([a, b, c, d]) {
                        0 => Ok(()),
                        code => Err(io::Error::from_raw_os_error(-code)),
                    };
                }
                let attributes = rest.get(HEADER_BYTES..length);
                visit(attributes.ok_or(io::ErrorKind::InvalidData)?);
                rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
            }
        }
    }
}
