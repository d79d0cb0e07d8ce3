//! Divides the TCP connections among client addresses.
//!
//! All pods on the host network have the same address. A client at its limit therefore loses its oldest connection,
//! not its newest, so that one of them cannot lock out the others by holding connections open.

use std::net::IpAddr;
use std::sync::Mutex;

use seams::lock;
use tokio::sync::oneshot;

/// A client may hold one connection for each two that are free.
const FREE_PER_HELD: usize = 2;

pub(super) struct Connections {
    limit: usize,
    /// The oldest first. Dropping a sender evicts its connection.
    open: Mutex<Vec<(IpAddr, oneshot::Sender<()>)>>,
}

impl Connections {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit,
            open: Mutex::default(),
        }
    }

    /// Counts a connection until the result is dropped. The result completes when the connection must close.
    pub(super) fn admit(&self, client: IpAddr) -> oneshot::Receiver<()> {
        let mut open = lock(&self.open);
        open.retain(|(_, sender)| !sender.is_closed());
        let held = open.iter().filter(|(one, _)| *one == client).count();
        if held * FREE_PER_HELD >= self.limit.saturating_sub(open.len())
            && let Some(oldest) = open.iter().position(|(one, _)| *one == client)
        {
            open.remove(oldest);
        }
        let (sender, evicted) = oneshot::channel();
        open.push((client, sender));
        evicted
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[test]
    fn a_client_at_its_limit_loses_only_its_own_oldest_connections() {
        let connections = Connections::new(1000);
        let admit = |client: u8| connections.admit([10, 0, 0, client].into());
        let is_open = |one: &mut oneshot::Receiver<()>| one.try_recv() == Err(TryRecvError::Empty);
        let mut other = admit(1);
        let mut all = Vec::from_iter((0..1000).map(|_| admit(2)));
        let open = Vec::from_iter((0..1000).filter(|index| is_open(&mut all[*index])));
        assert_eq!(open, Vec::from_iter(667..1000));
        assert!(is_open(&mut other));
        drop(all);
        let mut again = [admit(2), admit(2)];
        assert!(again.iter_mut().all(is_open));
    }
}
