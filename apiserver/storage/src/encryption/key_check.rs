//! Detects a key that has the name of the cluster's key and another secret.
//!
//! No other server could read what was written with it. One value that does not decrypt may be corrupt, so a key counts
//! as wrong only as long as it has decrypted nothing.

use std::sync::atomic::{AtomicBool, Ordering};

/// The results of one key on the stored values that name it.
#[derive(Default)]
pub(super) struct KeyCheck {
    has_decrypted: AtomicBool,
    has_failed: AtomicBool,
}

impl KeyCheck {
    pub(super) fn record(&self, is_decrypted: bool) {
        let result = match is_decrypted {
            true => &self.has_decrypted,
            false => &self.has_failed,
        };
        result.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_wrong(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed) && !self.has_decrypted.load(Ordering::Relaxed)
    }
}
