//! Delays IP packets in a network namespace of its own, so that the host's network is not changed.
//!
//! The namespace has one tun device, and processes listen at its address too. A process that is N ms from its peer
//! dials 10.0.0.0 + N. Each packet comes back after half that time with source and destination swapped, which keeps its
//! checksums valid and makes it a packet from that address to the device's own.

use std::collections::VecDeque;
use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use seams::{RealRng, Tasks};
use tokio_util::sync::CancellationToken;

use super::Impairment;
use crate::local::namespaces::Namespaces;

/// The device's address.
pub const LOCAL: Ipv4Addr = Ipv4Addr::new(10, 0, 255, 254);
const NETMASK: Ipv4Addr = Ipv4Addr::new(255, 255, 0, 0);
const MTU: u16 = 1500;
/// Packets beyond this are dropped, as by a router.
const PACKETS_MAX: usize = 16 << 10;
/// How soon an idle relay notices that it is to stop.
const IDLE: Duration = Duration::from_millis(200);
const ERROR_PAUSE: Duration = Duration::from_millis(10);

/// A packet, and when it is due.
type Packet = (Instant, Vec<u8>);

/// The address that leads to [`LOCAL`] with this round-trip time.
pub fn address(round_trip_millis: u16) -> Ipv4Addr {
    let [high, low] = round_trip_millis.to_be_bytes();
    Ipv4Addr::new(10, 0, high, low)
}

/// The namespace. Its packets are relayed until the tasks end.
pub struct PacketDelay(Namespaces);

impl PacketDelay {
    /// Creates the namespace, which needs root and `/dev/net/tun`.
    pub fn start(impairment: Impairment, tasks: &Tasks) -> io::Result<Self> {
        let namespace = Namespaces::new_network()?;
        let device = namespace.within(|| {
            let mut config = tun::Configuration::default();
            config.address(LOCAL).netmask(NETMASK).mtu(MTU).up();
            tun::create(&config).map_err(io::Error::other)
        })?;
        let (device, stop) = (Arc::new(device), tasks.token());
        let (reader, (sender, packets)) = (device.clone(), sync_channel(PACKETS_MAX));
        tasks.worker("tun reader", async move {
            receive(&reader, impairment, &sender, &stop)
        });
        tasks.worker("tun writer", async move { send(&device, &packets) });
        Ok(Self(namespace))
    }

    /// The file by which this and other processes enter it.
    pub fn namespace(&self) -> PathBuf {
        self.0.path().into()
    }
}

fn receive(
    device: &tun::Device,
    impairment: Impairment,
    packets: &SyncSender<Packet>,
    stop: &CancellationToken,
) {
    let mut buffer = [0; MTU as usize];
    while !stop.is_cancelled() {
        let packet = match device.recv_timeout(&mut buffer, IDLE) {
            Ok(length) => &mut buffer[..length],
            Err(error) if error.kind() == io::ErrorKind::TimedOut => continue,
            Err(_) => {
                std::thread::sleep(ERROR_PAUSE);
                continue;
            }
        };
        if let Some((delay, jitter)) = reflect(packet).zip(impairment.draw(&RealRng)) {
            // TCP retransmits a packet that is dropped, here as in `send`.
            let _ = packets.try_send((Instant::now() + delay + jitter, packet.to_vec()));
        }
    }
}

/// Ends with `receive`. It has a thread because the runtime's timers are only accurate to a millisecond.
fn send(device: &tun::Device, packets: &Receiver<Packet>) {
    let mut queue: VecDeque<Packet> = VecDeque::new();
    loop {
        let now = Instant::now();
        while let Some((_, packet)) = queue.pop_front_if(|(due, _)| *due <= now) {
            let _ = device.send(&packet);
        }
        let next = queue.front().map(|(due, _)| *due - now);
        match packets.recv_timeout(next.unwrap_or(IDLE)) {
            Ok(packet) if queue.len() < PACKETS_MAX => {
                let at = queue.partition_point(|(due, _)| *due <= packet.0);
                queue.insert(at, packet);
            }
            Ok(_) | Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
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
