//! A tun device that delays, reorders and drops IP packets, on kernels without netem too.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use ipnet::Ipv4Net;
use tokio_util::sync::CancellationToken;

const MTU: u16 = 1500;
/// Packets beyond this are dropped, as by a router.
const PACKETS_MAX: usize = 16 << 10;
/// How soon an idle relay notices that it is to stop.
const IDLE: Duration = Duration::from_millis(200);
/// A relay that stops still delivers the packets that are due within this time.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// A packet, and when it is due.
type Packet = (Instant, Vec<u8>);

/// A device that hands the packets routed to it back to the kernel. Dropping it removes the device.
pub struct Relay(tun::Device);

impl Relay {
    /// Creates the device in the calling thread's network namespace, which needs root and `/dev/net/tun`.
    pub fn create(name: &str, address: Option<Ipv4Net>) -> io::Result<Relay> {
        let mut config = tun::Configuration::default();
        config.tun_name(name).mtu(MTU).up();
        if let Some(address) = address {
            config.address(address.addr()).netmask(address.netmask());
        }
        tun::create(&config).map(Relay).map_err(io::Error::other)
    }

    /// Blocks and relays until `stop`. `delay` may rewrite each packet, and drops it by returning `None`.
    pub fn run(
        &self,
        mut delay: impl FnMut(&mut [u8]) -> Option<Duration>,
        stop: &CancellationToken,
    ) -> io::Result<()> {
        thread::scope(|scope| {
            let (sender, packets) = sync_channel(PACKETS_MAX);
            scope.spawn(move || self.send(&packets));
            let mut buffer = [0; MTU as usize];
            while !stop.is_cancelled() {
                let packet = match self.0.recv_timeout(&mut buffer, IDLE) {
                    Ok(length) => &mut buffer[..length],
                    Err(error) => match error.kind() {
                        ErrorKind::TimedOut | ErrorKind::Interrupted => continue,
                        _ => return Err(error),
                    },
                };
                if let Some(delay) = delay(packet) {
                    // TCP retransmits a packet that is dropped, here as in `send`.
                    let _ = sender.try_send((Instant::now() + delay, packet.to_vec()));
                }
            }
            Ok(())
        })
    }

    /// It has a thread because the timeout of a read is only accurate to a millisecond.
    fn send(&self, packets: &Receiver<Packet>) {
        let mut queue: VecDeque<Packet> = VecDeque::new();
        loop {
            let now = Instant::now();
            while let Some((_, packet)) = queue.pop_front_if(|(due, _)| *due <= now) {
                let _ = self.0.send(&packet);
            }
            let next = queue.front().map(|(due, _)| *due - now);
            match packets.recv_timeout(next.unwrap_or(IDLE)) {
                Ok(packet) if queue.len() < PACKETS_MAX => {
                    let at = queue.partition_point(|(due, _)| *due <= packet.0);
                    queue.insert(at, packet);
                }
                Ok(_) | Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        for (due, packet) in queue.iter().take_while(|(due, _)| *due <= deadline) {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            let _ = self.0.send(packet);
        }
    }
}
