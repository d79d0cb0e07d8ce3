//! The peers whose latest connection attempt was refused. Their processes have exited: a stalled one keeps its port open.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex};

use seams::lock;

use super::peers::Dial;

/// Member IDs. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct ClosedPorts(Arc<Mutex<BTreeSet<u64>>>);

impl ClosedPorts {
    pub(crate) fn contains(&self, peer: u64) -> bool {
        lock(&self.0).contains(&peer)
    }

    /// Records the outcomes of `dial`.
    pub(in crate::consensus) fn observe(&self, peer: u64, dial: Dial) -> Dial {
        let closed = self.0.clone();
        Arc::new(move |url| {
            let (closed, dialing) = (closed.clone(), dial(url));
            Box::pin(async move {
                let outcome = dialing.await;
                match outcome.as_ref().map_err(std::io::Error::kind) {
                    Err(ErrorKind::ConnectionRefused) => lock(&closed).insert(peer),
                    _ => lock(&closed).remove(&peer),
                };
                outcome
            })
        })
    }

    /// Forgets the peers that are no longer members.
    pub(in crate::consensus) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        lock(&self.0).retain(|id| is_member(*id));
    }
}
