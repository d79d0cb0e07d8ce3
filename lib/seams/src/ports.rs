//! Loopback ports for servers that must be told theirs before they start, in tests and benchmarks side by side.

#![allow(
    clippy::disallowed_methods,
    reason = "real sockets, outside of any simulation"
)]

use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

use crate::lock;

/// Below those that the kernel gives to connections, of which one might take the port of a server that is down.
const PORTS: Range<u16> = 10_000..32_000;

/// The first of `count` free TCP ports in a row. Until this process ends, no other call gets one of them, in
/// any process, whether or not somebody listens there.
pub fn reserve_ports(count: u16) -> io::Result<u16> {
    static CLAIMS: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());
    let bases = PORTS.start..PORTS.end.saturating_sub(count);
    // Not where the last process was: its clients may still be calling.
    let first = std::process::id() as usize * 211 % PORTS.len();
    for base in bases.clone().cycle().skip(first).take(bases.len()) {
        match (base..base + count)
            .map(claim)
            .collect::<io::Result<Vec<_>>>()
        {
            Ok(claims) => {
                lock(&CLAIMS).extend(claims);
                return Ok(base);
            }
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            Err(error) => return Err(error),
        }
    }
    Err(io::Error::other(format!(
        "no {count} ports in a row are free"
    )))
}

/// The UDP port of the same number is the lock: the kernel lets go of it however the process ends.
fn claim(port: u16) -> io::Result<UdpSocket> {
    let claim = UdpSocket::bind((Ipv4Addr::LOCALHOST, port))?;
    TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    Ok(claim)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_that_nobody_listens_on_yet_are_not_given_twice() {
        let [first, second] = [3, 3].map(|count| reserve_ports(count).unwrap());
        assert!(first.abs_diff(second) >= 3, "{first} and {second}");
        TcpListener::bind((Ipv4Addr::LOCALHOST, first + 2)).unwrap();
    }
}
