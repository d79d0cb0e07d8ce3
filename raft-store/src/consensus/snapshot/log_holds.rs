//! Postpones purges of the log for a distant member, which needs the entries that follow its snapshot.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use seams::lock;
use tokio::time::Instant;

/// A hold outlasts its transfer by this long. It begins only once the receiver has responded, by when the log may have
/// been purged beyond the snapshot. The next transfer must then be covered from its start, or they could repeat forever.
const GRACE: Duration = Duration::from_secs(10);

/// The holds of one member. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct LogHolds(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    transfers: usize,
    last_ended: Option<Instant>,
}

/// One transfer, which lasts until this is dropped.
pub(super) struct Hold(LogHolds);

impl LogHolds {
    pub(super) fn hold(&self) -> Hold {
        lock(&self.0).transfers += 1;
        Hold(self.clone())
    }

    pub(crate) fn any(&self) -> bool {
        let state = lock(&self.0);
        state.transfers > 0 || state.last_ended.is_some_and(|at| at.elapsed() < GRACE)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let mut state = lock(&self.0.0);
        state.transfers -= 1;
        state.last_ended = Some(Instant::now());
    }
}
