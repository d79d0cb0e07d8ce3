//! Makes both ends of an idle TCP connection send a packet, which the rules can answer with a reset. A reset needs the
//! exact sequence number, which only the ends know.

use std::io;
use std::net::SocketAddr;

use nix::libc::IPPROTO_RAW;
use smoltcp::phy::ChecksumCapabilities;
use smoltcp::wire::{IpProtocol, IpRepr, TCP_HEADER_LEN, TcpPacket};
use socket2::{Domain, Socket, Type};

use crate::network::conntrack::Flow;

const HOP_LIMIT: u8 = 64;

/// Probes each end in the name of the other. The packets pass the connection's NAT.
pub(super) fn send(flow: &Flow) -> io::Result<()> {
    let socket = Socket::new(
        Domain::for_address(flow.source),
        Type::RAW.nonblocking(),
        Some(IPPROTO_RAW.into()),
    )?;
    let [client, server] = [
        (flow.endpoint, flow.reply_to),
        (flow.source, flow.destination),
    ]
    .map(|(from, to)| socket.send_to(&probe(from, to), &SocketAddr::new(to.ip(), 0).into()));
    client.and(server).map(drop)
}

/// An empty segment outside the window, which TCP answers with an acknowledgement.
fn probe(from: SocketAddr, to: SocketAddr) -> Vec<u8> {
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
    segment.fill_checksum(&header.src_addr(), &header.dst_addr());
    packet
}
