//! Makes the ends of an idle TCP connection send a packet, which can be answered with a reset. A reset needs the
//! exact sequence number, which only the ends know.

use std::io;
use std::net::SocketAddr;

use nix::libc::IPPROTO_RAW;
use smoltcp::phy::ChecksumCapabilities;
use smoltcp::wire::{IpProtocol, IpRepr, TCP_HEADER_LEN, TcpPacket};
use socket2::{Domain, Socket, Type};

use super::conntrack::Flow;

const HOP_LIMIT: u8 = 64;

/// Probes each end in the name of the other. The packets pass the connection's NAT.
pub(crate) fn send(flow: &Flow) -> io::Result<()> {
    let client = send_probe(flow.endpoint, flow.reply_to, Flags::Ack);
    let server = send_probe(flow.source, flow.destination, Flags::Ack);
    client.and(server)
}

/// Probes the client of a flow whose conntrack entry has been deleted.
pub(crate) fn send_untracked(flow: &Flow) -> io::Result<()> {
    send_probe(flow.destination, flow.source, Flags::SynAck)
}

#[derive(Clone, Copy, PartialEq)]
enum Flags {
    Ack,
    /// Creates no conntrack entry. As the reply in such an entry, the answer would pass no NAT rule.
    SynAck,
}

fn send_probe(from: SocketAddr, to: SocketAddr, flags: Flags) -> io::Result<()> {
    let socket = Socket::new(
        Domain::for_address(to),
        Type::RAW.nonblocking(),
        Some(IPPROTO_RAW.into()),
    )?;
    socket.send_to(&probe(from, to, flags), &SocketAddr::new(to.ip(), 0).into())?;
    Ok(())
}

/// An empty segment outside the window, which TCP answers with an acknowledgement.
fn probe(from: SocketAddr, to: SocketAddr, flags: Flags) -> Vec<u8> {
    let header = IpRepr::new(
        from.ip().into(),
        to.ip().into(),
        IpProtocol::Tcp,
        TCP_HEADER_LEN,
        HOP_LIMIT,
    );
    let mut packet = vec![0; header.buffer_len()];
    header.emit(&mut packet[..], &ChecksumCapabilities::default());
    let mut segment = TcpPacket::new_unchecked(&mut packet[header.header_len()..]);
    segment.set_src_port(from.port());
    segment.set_dst_port(to.port());
    segment.set_header_len(TCP_HEADER_LEN as u8);
    segment.set_ack(true);
    segment.set_syn(flags == Flags::SynAck);
    segment.fill_checksum(&header.src_addr(), &header.dst_addr());
    packet
}
