//! Detects changes to a table by other programs, such as `nft flush ruleset`.

use std::io;
use std::time::Duration;

use seams::Tasks;
use tokio::time::{Instant, sleep_until};

use super::monitor::Monitor;
use super::{Loaded, Transaction};
use crate::network::CHECK_INTERVAL;

/// Limits a fight with a program that keeps deleting the table.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Comparisons take at most one part in this many of the time, as far as [`CHECK_INTERVAL`] allows.
const CHECK_COST_DIVISOR: u32 = 10;
/// The notifications of a larger transaction would overflow the socket's buffer.
const MAX_NOTIFIED_BYTES: usize = 64 << 10;

/// A loaded table. It is compared with the kernel's after a notification, or else periodically.
pub(crate) struct Watched {
    loaded: Loaded,
    monitor: Option<Monitor>,
    /// A change may have happened that `monitor` does not report.
    is_suspect: bool,
    is_damaged: bool,
    next_check: Instant,
}

impl Watched {
    pub(crate) fn new(loaded: Loaded) -> Self {
        Self {
            loaded,
            monitor: None,
            is_suspect: true,
            is_damaged: false,
            next_check: Instant::now() + MIN_CHECK_INTERVAL,
        }
    }

    /// Notifications make all commits dearer, which is worthwhile only while the table protects traffic.
    pub(crate) fn use_notifications(&mut self, is_wanted: bool) {
        if !is_wanted {
            (self.monitor, self.is_suspect) = (None, true);
        } else if self.monitor.is_none() {
            self.subscribe();
            self.next_check = self.next_check.min(Instant::now() + MIN_CHECK_INTERVAL);
        }
    }

    /// It may end the notifications.
    pub(crate) async fn commit(
        &mut self,
        tasks: &Tasks,
        changes: Transaction<'static>,
    ) -> io::Result<()> {
        if changes.is_empty() {
            return Ok(());
        }
        if changes.size_bytes() > MAX_NOTIFIED_BYTES {
            self.use_notifications(false);
        }
        self.loaded = self.loaded.update(tasks, changes).await?;
        if let Some(monitor) = &mut self.monitor {
            monitor.count_own_commit();
        }
        Ok(())
    }

    /// Returns once the table differs from what was loaded. It is cancel-safe.
    pub(crate) async fn damaged(&mut self, tasks: &Tasks) {
        while !self.check(tasks).await {
            match &mut self.monitor {
                Some(monitor) if !self.is_suspect => monitor.changed().await,
                _ => sleep_until(self.next_check).await,
            }
        }
    }

    /// Compares the table if that is due, and returns whether it is damaged.
    pub(crate) async fn check(&mut self, tasks: &Tasks) -> bool {
        if self.monitor.as_mut().is_some_and(Monitor::has_changed) {
            self.subscribe();
        }
        let start = Instant::now();
        if self.is_damaged || !self.is_suspect || start < self.next_check {
            return self.is_damaged;
        }
        let result = self.loaded.is_intact(tasks).await;
        self.is_damaged = !matches!(result, Ok(true));
        match result {
            Ok(true) => {}
            Ok(false) => {
                tracing::warn!(table = %self.loaded.table, "another program changed the rules; restoring them")
            }
            Err(error) => {
                tracing::warn!(table = %self.loaded.table, %error, "cannot read the rules; reloading them")
            }
        }
        self.is_suspect = self.monitor.is_none();
        let pause = match self.monitor {
            Some(_) => start.elapsed() * CHECK_COST_DIVISOR,
            None => CHECK_INTERVAL,
        };
        self.next_check = Instant::now() + pause.clamp(MIN_CHECK_INTERVAL, CHECK_INTERVAL);
        self.is_damaged
    }

    fn subscribe(&mut self) {
        let monitor = Monitor::subscribe(self.loaded.table);
        if let Err(error) = &monitor {
            tracing::warn!(%error, "cannot subscribe to nftables notifications; polling instead");
        }
        (self.monitor, self.is_suspect) = (monitor.ok(), true);
    }
}
