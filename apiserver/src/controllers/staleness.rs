//! Keeps the watch cache's age low for reads of bounded staleness, so that they need not wait for the store.

use std::sync::Arc;
use std::time::Duration;

use seams::Duty;
use tokio::time::Instant;

use crate::instance::Api;

/// The deadline of one refresh.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Refreshes until the server's tasks end.
pub(super) fn keep(api: &Arc<Api>) {
    let duty = Duty::new(
        "staleness",
        "refresh the watch cache for reads of bounded staleness",
    );
    api.keep(duty, |api, evidence| async move {
        let cache = &api.storage.cache;
        let catch_up = || cache.catch_up(Instant::now() + TIMEOUT);
        // With the setting, the first read after a pause must find a recent age too: the store may be unreachable.
        let always = api.max_staleness.is_some();
        let refreshing = cache.staleness.refresh(always, catch_up);
        evidence.each_poll(refreshing).await;
    });
}
