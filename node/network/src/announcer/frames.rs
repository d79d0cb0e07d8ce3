//! What neighbours say of addresses, and what they are told: ARP (RFC 826) for IPv4, neighbour discovery
//! (RFC 4861) for IPv6. Pure functions of Ethernet frames.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use smoltcp::phy::ChecksumCapabilities;
use smoltcp::wire::{
    ArpOperation, ArpPacket, ArpRepr, EthernetAddress, EthernetFrame, EthernetProtocol,
    EthernetRepr, Icmpv6Packet, Icmpv6Repr, IpProtocol, Ipv6Packet, Ipv6Repr, NdiscNeighborFlags,
    NdiscRepr,
};

/// Neighbour discovery that came over a router is a fake.
const HOP_LIMIT: u8 = 255;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const ALL_NODES_ETHERNET: EthernetAddress = EthernetAddress([0x33, 0x33, 0, 0, 0, 1]);

/// What a frame says of an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Heard {
    /// Somebody looks for it.
    Question {
        /// The address.
        address: IpAddr,
        /// The frame that tells who asks that it is here.
        answer: Vec<u8>,
    },
    /// Somebody has it.
    Claim {
        /// The address.
        address: IpAddr,
        /// The interface that has it.
        by: EthernetAddress,
    },
}

/// Reads a frame that an interface of this address received; `None` if it is about something else.
pub(super) fn read(frame: &[u8], own: EthernetAddress) -> Option<Heard> {
    let frame = EthernetFrame::new_checked(frame).ok()?;
    match frame.ethertype() {
        EthernetProtocol::Arp => read_arp(frame.payload(), own),
        EthernetProtocol::Ipv6 => read_discovery(frame.payload(), frame.src_addr(), own),
        _ => None,
    }
}

fn read_arp(payload: &[u8], own: EthernetAddress) -> Option<Heard> {
    let packet = ArpPacket::new_checked(payload).ok()?;
    let ArpRepr::EthernetIpv4 {
        operation,
        source_hardware_addr: by,
        source_protocol_addr: from,
        target_protocol_addr: address,
        ..
    } = ArpRepr::parse(&packet).ok()?
    else {
        return None;
    };
    match operation {
        ArpOperation::Request if from != address => Some(Heard::Question {
            address: address.into(),
            answer: arp(ArpOperation::Reply, (own, address), (by, from), by),
        }),
        ArpOperation::Request | ArpOperation::Reply => Some(Heard::Claim {
            address: from.into(),
            by,
        }),
        _ => None,
    }
}

fn read_discovery(payload: &[u8], by: EthernetAddress, own: EthernetAddress) -> Option<Heard> {
    let packet = Ipv6Packet::new_checked(payload).ok()?;
    if packet.next_header() != IpProtocol::Icmpv6 || packet.hop_limit() != HOP_LIMIT {
        return None;
    }
    let (from, to) = (packet.src_addr(), packet.dst_addr());
    let message = Icmpv6Packet::new_checked(packet.payload()).ok()?;
    match Icmpv6Repr::parse(&from, &to, &message, &ChecksumCapabilities::default()).ok()? {
        Icmpv6Repr::Ndisc(NdiscRepr::NeighborSolicit { target_addr, .. }) => {
            // Who has no address yet looks whether somebody else has the one that it wants.
            let answer = match from.is_unspecified() {
                true => advertisement(target_addr, own, None),
                false => advertisement(target_addr, own, Some((by, from))),
            };
            Some(Heard::Question {
                address: target_addr.into(),
                answer,
            })
        }
        Icmpv6Repr::Ndisc(NdiscRepr::NeighborAdvert { target_addr, .. }) => Some(Heard::Claim {
            address: target_addr.into(),
            by,
        }),
        _ => None,
    }
}

/// Frames that tell all neighbours that an address is here now.
pub(super) fn claims(address: IpAddr, own: EthernetAddress) -> Vec<Vec<u8>> {
    match address {
        // Some listen to the one, some to the other.
        IpAddr::V4(address) => [ArpOperation::Request, ArpOperation::Reply]
            .map(|operation| {
                let here = (own, address);
                arp(operation, here, here, EthernetAddress::BROADCAST)
            })
            .into(),
        IpAddr::V6(address) => vec![advertisement(address, own, None)],
    }
}

/// A request that whoever has an address answers. It has no sender address, so it changes no neighbor cache.
pub(super) fn probe(address: IpAddr, own: EthernetAddress) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => arp(
            ArpOperation::Request,
            (own, Ipv4Addr::UNSPECIFIED),
            (EthernetAddress([0; 6]), address),
            EthernetAddress::BROADCAST,
        ),
        IpAddr::V6(address) => {
            let message = NdiscRepr::NeighborSolicit {
                target_addr: address,
                lladdr: None,
            };
            let group = super::link::solicited(address);
            let [.., a, b, c, d] = group.octets();
            let to = (EthernetAddress([0x33, 0x33, a, b, c, d]), group);
            discovery(message, (own, Ipv6Addr::UNSPECIFIED), to)
        }
    }
}

fn arp(
    operation: ArpOperation,
    (source_hardware_addr, source_protocol_addr): (EthernetAddress, Ipv4Addr),
    (target_hardware_addr, target_protocol_addr): (EthernetAddress, Ipv4Addr),
    dst_addr: EthernetAddress,
) -> Vec<u8> {
    let packet = ArpRepr::EthernetIpv4 {
        operation,
        source_hardware_addr,
        source_protocol_addr,
        target_hardware_addr,
        target_protocol_addr,
    };
    let ethernet = EthernetRepr {
        src_addr: source_hardware_addr,
        dst_addr,
        ethertype: EthernetProtocol::Arp,
    };
    let mut bytes = vec![0; EthernetFrame::<&[u8]>::buffer_len(packet.buffer_len())];
    let mut frame = EthernetFrame::new_unchecked(&mut bytes);
    ethernet.emit(&mut frame);
    packet.emit(&mut ArpPacket::new_unchecked(frame.payload_mut()));
    bytes
}

/// Tells the one who asked, or all.
fn advertisement(
    address: Ipv6Addr,
    own: EthernetAddress,
    to: Option<(EthernetAddress, Ipv6Addr)>,
) -> Vec<u8> {
    let mut flags = NdiscNeighborFlags::OVERRIDE;
    flags.set(NdiscNeighborFlags::SOLICITED, to.is_some());
    let message = NdiscRepr::NeighborAdvert {
        flags,
        target_addr: address,
        lladdr: Some(own.into()),
    };
    let to = to.unwrap_or((ALL_NODES_ETHERNET, ALL_NODES));
    discovery(message, (own, address), to)
}

fn discovery(
    message: NdiscRepr<'_>,
    (src_ethernet, src_addr): (EthernetAddress, Ipv6Addr),
    (dst_ethernet, dst_addr): (EthernetAddress, Ipv6Addr),
) -> Vec<u8> {
    let message = Icmpv6Repr::Ndisc(message);
    let packet = Ipv6Repr {
        src_addr,
        dst_addr,
        next_header: IpProtocol::Icmpv6,
        payload_len: message.buffer_len(),
        hop_limit: HOP_LIMIT,
    };
    let ethernet = EthernetRepr {
        src_addr: src_ethernet,
        dst_addr: dst_ethernet,
        ethertype: EthernetProtocol::Ipv6,
    };
    let length = packet.buffer_len() + packet.payload_len;
    let mut bytes = vec![0; EthernetFrame::<&[u8]>::buffer_len(length)];
    let mut frame = EthernetFrame::new_unchecked(&mut bytes);
    ethernet.emit(&mut frame);
    let mut inside = Ipv6Packet::new_unchecked(frame.payload_mut());
    packet.emit(&mut inside);
    message.emit(
        &src_addr,
        &dst_addr,
        &mut Icmpv6Packet::new_unchecked(inside.payload_mut()),
        &ChecksumCapabilities::default(),
    );
    bytes
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const OWN: EthernetAddress = EthernetAddress([2, 0, 0, 0, 0, 1]);
    const PEER: EthernetAddress = EthernetAddress([2, 0, 0, 0, 0, 2]);

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    /// Who asks is told, and hears it as a claim.
    fn is_answered(question: &[u8], address: &str) {
        let Some(Heard::Question {
            address: of,
            answer,
        }) = read(question, OWN)
        else {
            panic!("no question");
        };
        assert_eq!(of, ip(address));
        assert_eq!(EthernetFrame::new_unchecked(&answer).dst_addr(), PEER);
        let (address, by) = (of, OWN);
        assert_eq!(read(&answer, PEER), Some(Heard::Claim { address, by }));
    }

    #[test]
    fn questions_are_answered() {
        let [asked, asks] = [Ipv4Addr::new(192, 0, 2, 10), Ipv4Addr::new(192, 0, 2, 1)];
        let nobody = EthernetAddress([0; 6]);
        let question = arp(
            ArpOperation::Request,
            (PEER, asks),
            (nobody, asked),
            EthernetAddress::BROADCAST,
        );
        is_answered(&question, "192.0.2.10");
        let question = NdiscRepr::NeighborSolicit {
            target_addr: "fd00::10".parse().unwrap(),
            lladdr: Some(PEER.into()),
        };
        let group = EthernetAddress([0x33, 0x33, 0xff, 0, 0, 0x10]);
        let group = (group, "ff02::1:ff00:10".parse().unwrap());
        let question = discovery(question, (PEER, "fd00::1".parse().unwrap()), group);
        is_answered(&question, "fd00::10");
    }

    #[test]
    fn claims_name_the_address_and_who_has_it() {
        for address in ["192.0.2.10", "fd00::10"].map(ip) {
            for claim in claims(address, OWN) {
                assert_eq!(read(&claim, PEER), Some(Heard::Claim { address, by: OWN }));
                assert!(!EthernetFrame::new_unchecked(&claim).dst_addr().is_unicast());
            }
        }
    }

    proptest! {
        /// Whatever is in the network: nothing brings it down.
        #[test]
        fn any_frame_is_read(
            start in 0..4_usize,
            cut in 0..100_usize,
            changes in prop::collection::vec((0..90_usize, any::<u8>()), 0..8),
        ) {
            let starts = [claims(ip("192.0.2.10"), OWN), claims(ip("fd00::10"), OWN)].concat();
            let mut frame = starts.get(start).cloned().unwrap_or_else(|| vec![0; 90]);
            for (at, byte) in changes {
                if let Some(place) = frame.get_mut(at) {
                    *place = byte;
                }
            }
            frame.truncate(cut);
            read(&frame, PEER);
        }
    }
}
