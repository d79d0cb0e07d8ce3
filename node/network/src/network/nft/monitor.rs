//! Notifications of other programs' commits to one table.
//!
//! While any socket subscribes, the kernel holds a page for each changed object until a commit
//! ends, in all tables. So subscribe only where polling is too slow, and not during a large load.

use std::io::{self, ErrorKind};

use netlink_packet_core::NetlinkBuffer;
use netlink_sys::{AsyncSocket, AsyncSocketExt, Socket, TokioSocket};
use nix::libc::NETLINK_NETFILTER;

use super::{SUBSYSTEM, Table};
use crate::network::netfilter::{Attribute, DATAGRAM_BYTES, HEADER_BYTES};

/// `NFNLGRP_NFTABLES`.
const GROUP: u32 = 7;
/// `NFT_MSG_NEWGEN`, the last notification of each commit.
const END_OF_COMMIT: u16 = (SUBSYSTEM << 8) | 15;
/// The attribute with the table's name, in all other notifications.
const TABLE_NAME: u16 = 1;

pub(crate) struct Monitor {
    socket: TokioSocket,
    commits: Commits,
}

/// Notifications do not identify their cause reliably, so commits are counted.
struct Commits {
    table: &'static str,
    /// The commits to the table that were notified, less the agent's own.
    unexplained: i64,
    /// Whether the commit that is being read concerns the table.
    is_relevant: bool,
    has_gaps: bool,
}

impl Monitor {
    pub(crate) fn subscribe(table: Table<'static>) -> io::Result<Self> {
        let socket = TokioSocket::new(NETLINK_NETFILTER)?;
        socket.socket_ref().bind_auto()?;
        socket.socket_ref().add_membership(GROUP)?;
        Ok(Self {
            socket,
            commits: Commits {
                table: table.name,
                unexplained: 0,
                is_relevant: false,
                has_gaps: false,
            },
        })
    }

    pub(crate) fn count_own_commit(&mut self) {
        self.commits.unexplained -= 1;
    }

    /// Whether another program has changed the table since the subscription, or may have.
    pub(crate) fn has_changed(&mut self) -> bool {
        self.commits.drain(self.socket.socket_ref())
    }

    /// Returns once [`Self::has_changed`] holds. It is cancel-safe.
    pub(crate) async fn changed(&mut self) {
        while !self.has_changed() {
            let mut datagram = vec![0; DATAGRAM_BYTES];
            let received = self.socket.recv(&mut datagram).await;
            let read = received
                .ok()
                .and_then(|length| self.commits.read(&datagram[..length]));
            self.commits.has_gaps = read.is_none();
        }
    }
}

impl Commits {
    fn drain(&mut self, socket: &Socket) -> bool {
        let mut datagram = vec![0; DATAGRAM_BYTES];
        while self.unexplained <= 0 && !self.has_gaps {
            match socket.recv(&mut datagram, 0) {
                Ok(length) => self.has_gaps = self.read(&datagram[..length]).is_none(),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                // As a rule, the socket's buffer has overflowed.
                Err(_) => self.has_gaps = true,
            }
        }
        true
    }

    fn read(&mut self, mut rest: &[u8]) -> Option<()> {
        while !rest.is_empty() {
            let message = NetlinkBuffer::new_checked(rest).ok()?;
            let length = message.length() as usize;
            let attributes = Attribute(rest.get(HEADER_BYTES..length)?);
            if message.message_type() == END_OF_COMMIT {
                self.unexplained += i64::from(std::mem::take(&mut self.is_relevant));
            } else {
                self.is_relevant |= attributes.get(TABLE_NAME).text() == self.table;
            }
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
        Some(())
    }
}
