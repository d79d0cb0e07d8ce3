//! Blocking requests to netfilter over netlink. Dumps are streamed, since a conntrack table can
//! have millions of entries.

use std::borrow::Cow;
use std::io;
use std::time::Duration;

use netlink_packet_core::{
    DefaultNla, Emitable, NLA_HEADER_SIZE, NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NlasIterator,
};
use netlink_sys::{Socket, SocketAddr};
use nix::libc::NETLINK_NETFILTER;
use rustix::net::sockopt::{
    Timeout, set_socket_send_buffer_size, set_socket_send_buffer_size_force, set_socket_timeout,
};

use super::Family;

const DEADLINE: Duration = Duration::from_secs(10);
/// The kernel's limit for one datagram of a dump.
pub(super) const DATAGRAM_BYTES: usize = 32 << 10;
/// `nlmsghdr` and `nfgenmsg`.
pub(super) const HEADER_BYTES: usize = 20;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const BATCH_BEGIN: u16 = 16;
const BATCH_END: u16 = 17;

/// A request's subsystem and message type, and its family; `None` is `inet`.
#[derive(Clone, Copy)]
pub(crate) struct Request(pub(crate) u16, pub(crate) Option<Family>);

/// Changes that the kernel applies atomically.
pub(crate) struct Batch {
    subsystem: u16,
    bytes: Vec<u8>,
    /// Describes each request for errors. Sequence numbers count them from 1.
    labels: Vec<String>,
    /// The offset and the flags of the last request.
    last: (usize, u16),
}

/// The kernel's last message about a request.
struct Outcome {
    sequence: u32,
    result: io::Result<()>,
}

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
        self.receive(visit)?.result
    }

    /// Makes a change and waits for its acknowledgement.
    pub(crate) fn change(&self, request: Request, attributes: &impl Emitable) -> io::Result<()> {
        self.get(request, attributes, |_| {})
    }

    /// Passes the attributes of the reply to `visit`.
    pub(crate) fn get(
        &self,
        request: Request,
        attributes: &impl Emitable,
        visit: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        self.send(request, NLM_F_ACK, attributes)?;
        self.receive(visit)?.result
    }

    /// Applies a batch. The error names the first request that the kernel rejected.
    pub(crate) fn commit(self, mut batch: Batch) -> io::Result<()> {
        batch.delimit(BATCH_END);
        self.submit(batch)
    }

    /// The kernel checks a batch that has no end marker, and then rolls it back.
    pub(super) fn submit(self, mut batch: Batch) -> io::Result<()> {
        if batch.is_empty() {
            return Ok(());
        }
        // Errors arrive in order, so the first reply is an error or this acknowledgement.
        let (offset, flags) = batch.last;
        set_flags(&mut batch.bytes[offset..], flags | NLM_F_ACK);
        self.0.set_cap_ack(true)?;
        self.0.set_no_enobufs(true)?;
        // A batch is one datagram. In a user namespace, `net.core.wmem_max` limits its size.
        let size = batch.bytes.len();
        set_socket_send_buffer_size_force(&self.0, size)
            .or_else(|_| set_socket_send_buffer_size(&self.0, size))?;
        self.0.send(&batch.bytes, 0)?;
        let Outcome { sequence, result } = self.receive(|_| {})?;
        let index = (sequence as usize).checked_sub(1);
        result.map_err(|error| match index.and_then(|it| batch.labels.get(it)) {
            Some(label) => io::Error::new(error.kind(), format!("{label}: {error}")),
            None => error,
        })
    }

    fn send(&self, request: Request, flags: u16, attributes: &impl Emitable) -> io::Result<()> {
        self.0
            .send(&encode(request, flags, attributes), 0)
            .map(drop)
    }

    fn receive(&self, mut visit: impl FnMut(&[u8])) -> io::Result<Outcome> {
        let mut datagram = vec![0; DATAGRAM_BYTES];
        loop {
            let received = self.0.recv(&mut datagram, 0)?;
            let mut rest = &datagram[..received];
            while let Some(header) = rest.first_chunk::<HEADER_BYTES>() {
                let length = u32::from_ne_bytes([header[0], header[1], header[2], header[3]]);
                let length = length as usize;
                if let NLMSG_ERROR | NLMSG_DONE = u16::from_ne_bytes([header[4], header[5]]) {
                    let [.., a, b, c, d] = *header;
                    let result = match i32::from_ne_bytes([a, b, c, d]) {
                        0 => Ok(()),
                        code => Err(io::Error::from_raw_os_error(-code)),
                    };
                    let sequence =
                        u32::from_ne_bytes([header[8], header[9], header[10], header[11]]);
                    return Ok(Outcome { sequence, result });
                }
                let attributes = rest.get(HEADER_BYTES..length);
                visit(attributes.ok_or(io::ErrorKind::InvalidData)?);
                rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
            }
        }
    }
}

impl Batch {
    pub(crate) fn new(subsystem: u16) -> Self {
        let mut batch = Self {
            subsystem,
            bytes: Vec::new(),
            labels: Vec::new(),
            last: (0, 0),
        };
        batch.delimit(BATCH_BEGIN);
        batch
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.labels.is_empty()
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn push(
        &mut self,
        request: Request,
        flags: u16,
        attributes: &impl Emitable,
        label: String,
    ) {
        self.labels.push(label);
        self.last = (self.bytes.len(), flags);
        let mut message = encode(request, flags, attributes);
        message[8..12].copy_from_slice(&(self.labels.len() as u32).to_ne_bytes());
        self.bytes.append(&mut message);
    }

    fn delimit(&mut self, kind: u16) {
        let no_attributes: &[DefaultNla] = &[];
        let mut message = encode(Request(kind, None), 0, &no_attributes);
        message[18..20].copy_from_slice(&self.subsystem.to_be_bytes());
        self.bytes.append(&mut message);
    }
}

/// The value of an attribute; empty if the attribute is missing.
#[derive(Clone, Copy, Default)]
pub(super) struct Attribute<'a>(pub(super) &'a [u8]);

impl<'a> Attribute<'a> {
    pub(super) fn children(self) -> impl Iterator<Item = (u16, Self)> {
        NlasIterator::new(self.0).map_while(|child| {
            let child = child.ok()?;
            let (kind, end) = (child.kind(), usize::from(child.length()));
            Some((kind, Self(child.into_inner().get(NLA_HEADER_SIZE..end)?)))
        })
    }

    pub(super) fn get(self, kind: u16) -> Self {
        let found = self.children().find(|child| child.0 == kind);
        found.unwrap_or_default().1
    }

    pub(super) fn number(self) -> Option<u32> {
        self.0.try_into().ok().map(u32::from_be_bytes)
    }

    pub(super) fn wide_number(self) -> Option<u64> {
        self.0.try_into().ok().map(u64::from_be_bytes)
    }

    pub(super) fn text(self) -> Cow<'a, str> {
        String::from_utf8_lossy(self.0.strip_suffix(b"\0").unwrap_or(self.0))
    }
}

/// The kernel's `NFPROTO_` number; `None` is `inet`.
pub(crate) fn family_number(family: Option<Family>) -> u8 {
    match family {
        None => 1,
        Some(Family::V4) => 2,
        Some(Family::V6) => 10,
    }
}

fn encode(Request(kind, family): Request, flags: u16, attributes: &impl Emitable) -> Vec<u8> {
    let mut message = vec![0; HEADER_BYTES + attributes.buffer_len()];
    let length = message.len() as u32;
    message[..4].copy_from_slice(&length.to_ne_bytes());
    message[4..6].copy_from_slice(&kind.to_ne_bytes());
    set_flags(&mut message, flags);
    message[16] = family_number(family);
    attributes.emit(&mut message[HEADER_BYTES..]);
    message
}

fn set_flags(message: &mut [u8], flags: u16) {
    message[6..8].copy_from_slice(&(NLM_F_REQUEST | flags).to_ne_bytes());
}
