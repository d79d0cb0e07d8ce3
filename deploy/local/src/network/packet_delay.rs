//! Delays IP packets in a network namespace of its own, so that the host's network is not changed.
//!
//! The namespace has one tun device, and processes listen at its address too. A process that is N ms from its peer
//! dials 10.0.0.0 + N. Each packet comes back after half that time with source and destination swapped, which keeps its
//! checksums valid and makes it a packet from that address to the device's own.

use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use hosts::{Host, Relay};
use ipnet::Ipv4Net;
use seams::{Duty, RealRng, Tasks};

use super::Impairment;

/// The device's address.
pub const LOCAL: Ipv4Addr = Ipv4Addr::new(10, 0, 255, 254);
const NETWORK: Ipv4Net = Ipv4Net::new_assert(LOCAL, 16);
const ERROR_PAUSE: Duration = Duration::from_millis(10);

/// The address that leads to [`LOCAL`] with this round-trip time.
pub fn address(round_trip_millis: u16) -> Ipv4Addr {
    let [high, low] = round_trip_millis.to_be_bytes();
    Ipv4Addr::new(10, 0, high, low)
}

/// The namespace. Its packets are relayed until the tasks end.
pub struct PacketDelay(Host);

impl PacketDelay {
    /// Creates the namespace, which needs root and `/dev/net/tun`.
    pub fn start(impairment: Impairment, tasks: &Tasks) -> io::Result<Self> {
        let namespace = Host::new()?;
        let relay = namespace.within(|| Relay::create("tun0", Some(NETWORK)))?;
        let delay = move |packet: &mut [u8]| Some(reflect(packet)? + impairment.draw(&RealRng)?);
        let stop = tasks.token();
        let duty = Duty::new("packet-delay", "relay delayed packets").optional();
        tasks.worker(duty, |evidence| async move {
            evidence.succeeded();
            while let Err(error) = relay.run(delay, &stop) {
                evidence.failed(error);
                std::thread::sleep(ERROR_PAUSE);
            }
        });
        Ok(Self(namespace))
    }

    /// The file by which this and other processes enter it.
    pub fn namespace(&self) -> PathBuf {
        self.0.network_path().into()
    }
}

/// Swaps the addresses of an IPv4 packet and returns its delay; `None` for other packets.
fn reflect(packet: &mut [u8]) -> Option<Duration> {
    if packet.first()? >> 4 != 4 {
        return None;
    }
    let (source, destination) = packet.get_mut(12..20)?.split_at_mut(4);
    let [10, 0, high, low] = *destination else {
        return None;
    };
    source.swap_with_slice(destination);
    Some(Duration::from_millis(u16::from_be_bytes([high, low]).into()) / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packet_returns_after_half_the_round_trip_in_its_address() {
        let packet = |first: u8, from: Ipv4Addr, to: Ipv4Addr| {
            [&[first; 12][..], &from.octets(), &to.octets(), b"data"].concat()
        };
        let mut sent = packet(0x45, LOCAL, address(301));
        assert_eq!(reflect(&mut sent), Some(Duration::from_micros(150_500)));
        assert_eq!(sent, packet(0x45, address(301), LOCAL));
        assert_eq!(reflect(&mut packet(0x60, LOCAL, address(1))), None);
        assert_eq!(reflect(&mut packet(0x45, LOCAL, Ipv4Addr::BROADCAST)), None);
        assert_eq!(reflect(&mut [0x45; 19]), None);
    }
}
