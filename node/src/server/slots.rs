//! Bounds on connections.
//!
//! Every pod can reach the port, so one limit for all would let any of them lock out the API
//! server. A connection is therefore pending until its first authorized request. Pending
//! connections have a deadline and a limit of their own, at which the address that has the most
//! loses its oldest.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use seams::{BoxedStream, lock};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

const MAX_PENDING: usize = 256;
pub(super) const MAX_ADMITTED: usize = 2048;
/// Covers the TLS handshake, the headers and the reviews of the first request.
const PENDING_TIMEOUT: Duration = Duration::from_secs(30);
/// The kubelet's `streamingConnectionIdleTimeout`.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_hours(4);

/// The open connections.
#[derive(Clone, Default)]
pub(super) struct Slots(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    next_id: u64,
    pending: BTreeMap<u64, (IpAddr, CancellationToken)>,
    admitted: BTreeSet<u64>,
}

/// The place of one connection; dropping it frees the place.
pub(super) struct Slot {
    slots: Slots,
    id: u64,
    evicted: CancellationToken,
    opened: Instant,
    last_active: Mutex<Instant>,
}

impl Table {
    fn evict_pending(&mut self) {
        let mut counts = BTreeMap::<IpAddr, usize>::new();
        for (client, _) in self.pending.values() {
            *counts.entry(*client).or_default() += 1;
        }
        let ranks = self
            .pending
            .iter()
            .map(|(id, (client, _))| (Reverse(counts[client]), *id));
        if let Some((_, id)) = ranks.min()
            && let Some((_, evicted)) = self.pending.remove(&id)
        {
            evicted.cancel();
        }
    }
}

impl Slots {
    pub(super) fn open(&self, client: IpAddr) -> Arc<Slot> {
        let mut table = lock(&self.0);
        if table.pending.len() >= MAX_PENDING {
            table.evict_pending();
        }
        let (id, evicted) = (table.next_id, CancellationToken::new());
        table.next_id += 1;
        table.pending.insert(id, (client, evicted.clone()));
        Arc::new(Slot {
            slots: self.clone(),
            id,
            evicted,
            opened: Instant::now(),
            last_active: Mutex::new(Instant::now()),
        })
    }
}

impl Slot {
    /// Ends the pending state after an authorized request. Returns false if there is no room.
    pub(super) fn admit(&self) -> bool {
        let mut table = lock(&self.slots.0);
        if table.admitted.len() < MAX_ADMITTED && table.pending.remove(&self.id).is_some() {
            table.admitted.insert(self.id);
        }
        table.admitted.contains(&self.id)
    }

    /// Resolves when the connection must be closed: evicted, pending for too long, or idle.
    pub(super) async fn expired(&self) {
        let timed_out = async {
            while self.deadline() > Instant::now() {
                sleep_until(self.deadline()).await;
            }
        };
        self.evicted.run_until_cancelled(timed_out).await;
    }

    fn deadline(&self) -> Instant {
        match lock(&self.slots.0).admitted.contains(&self.id) {
            true => *lock(&self.last_active) + IDLE_TIMEOUT,
            false => self.opened + PENDING_TIMEOUT,
        }
    }

    /// Wraps the connection's socket, so that traffic defers the idle timeout.
    pub(super) fn track(self: &Arc<Self>, stream: BoxedStream) -> Tracked {
        let slot = self.clone();
        Tracked { stream, slot }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut table = lock(&self.slots.0);
        table.pending.remove(&self.id);
        table.admitted.remove(&self.id);
    }
}

/// A socket that records its last activity.
pub(super) struct Tracked {
    stream: BoxedStream,
    slot: Arc<Slot>,
}

impl Tracked {
    fn record<T>(&self, poll: Poll<T>) -> Poll<T> {
        if poll.is_ready() {
            *lock(&self.slot.last_active) = Instant::now();
        }
        poll
    }
}

impl AsyncRead for Tracked {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_read(cx, buffer);
        self.record(poll)
    }
}

impl AsyncWrite for Tracked {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.record(poll)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    fn is_expired(slot: &Slot) -> bool {
        slot.expired().now_or_never().is_some()
    }

    #[tokio::test]
    async fn a_flood_evicts_only_the_oldest_pending_connections() {
        let slots = Slots::default();
        let (admitted, oldest) = (slots.open(CLIENT), slots.open(CLIENT));
        assert!(admitted.admit());
        let flood: Vec<_> = (0..MAX_PENDING).map(|_| slots.open(CLIENT)).collect();
        assert!(is_expired(&oldest) && !oldest.admit());
        assert!(!is_expired(&admitted) && !is_expired(&flood[0]));
        assert!(slots.open(CLIENT).admit());
    }

    #[tokio::test]
    async fn a_flood_spares_the_handshakes_of_other_addresses() {
        let slots = Slots::default();
        let other = slots.open([192, 0, 2, 1].into());
        let flood: Vec<_> = (0..2 * MAX_PENDING).map(|_| slots.open(CLIENT)).collect();
        assert!(is_expired(&flood[0]));
        assert!(other.admit());
    }

    #[tokio::test]
    async fn a_closed_connection_frees_its_place() {
        let slots = Slots::default();
        let admit = || Some(slots.open(CLIENT)).filter(|slot| slot.admit());
        let mut open: Vec<_> = std::iter::from_fn(admit).take(MAX_ADMITTED + 1).collect();
        assert_eq!(open.len(), MAX_ADMITTED);
        assert!(open[0].admit());
        open.pop();
        assert!(admit().is_some());
    }

    #[tokio::test]
    async fn only_an_admitted_connection_lives_by_its_traffic() {
        let slot = Slots::default().open(CLIENT);
        let active = slot.opened + Duration::from_secs(5);
        *lock(&slot.last_active) = active;
        assert_eq!(slot.deadline(), slot.opened + PENDING_TIMEOUT);
        slot.admit();
        assert_eq!(slot.deadline(), active + IDLE_TIMEOUT);
    }
}
