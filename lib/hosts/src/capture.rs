//! A packet capture, for tests that look for plain text between hosts.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

use nix::errno::Errno;
use nix::sys::socket::sockopt::RcvBufForce;
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, setsockopt, socket,
};

/// Packets wait in the kernel until they are read. This holds about 200 000 small ones.
const BUFFER_BYTES: usize = 256 << 20;
/// Above the size of a packet before segmentation.
const PACKET_MAX_BYTES: usize = 128 << 10;

/// The packets on all links of one network namespace, including the ports of its bridges.
#[derive(Debug)]
pub struct Capture(OwnedFd);

impl Capture {
    /// Starts a capture in the namespace of the calling thread.
    ///
    /// # Errors
    /// Without `CAP_NET_RAW` and `CAP_NET_ADMIN`.
    pub fn start() -> io::Result<Self> {
        let socket = socket(
            AddressFamily::Packet,
            SockType::Raw,
            SockFlag::SOCK_CLOEXEC,
            SockProtocol::EthAll,
        )?;
        setsockopt(&socket, RcvBufForce, &BUFFER_BYTES)?;
        Ok(Self(socket))
    }

    /// Whether any packet since the last call contained `text`, which must not be empty.
    ///
    /// # Errors
    /// If the socket fails.
    pub fn saw(&self, text: &str) -> io::Result<bool> {
        let (mut packet, mut is_found) = (vec![0; PACKET_MAX_BYTES], false);
        loop {
            match recv(self.0.as_raw_fd(), &mut packet, MsgFlags::MSG_DONTWAIT) {
                Ok(size) => {
                    is_found |= packet[..size]
                        .windows(text.len())
                        .any(|it| it == text.as_bytes())
                }
                Err(Errno::EAGAIN) => return Ok(is_found),
                Err(error) => return Err(error.into()),
            }
        }
    }
}
