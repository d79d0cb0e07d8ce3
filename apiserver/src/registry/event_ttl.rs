//! Events expire: each is written with a lease of the store.

use std::time::Duration;

use apiserver_access::admission::Operation;
use apiserver_protocol::error::Outcome;
use apiserver_storage::Along;
use futures::future::BoxFuture;

use super::{Call, WriteHook};

/// The write hook of Events, with their time to live. Zero keeps them forever.
pub(crate) struct EventTtl(pub(crate) Duration);

impl WriteHook for EventTtl {
    fn begin<'a>(
        &'a self,
        call: &'a Call<'_>,
        operation: Operation,
        along: &'a mut Along,
    ) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(async move {
            let seconds = i64::try_from(self.0.as_secs()).unwrap_or(i64::MAX);
            if operation != Operation::Delete && !call.dry_run && seconds > 0 {
                // As upstream: an Event outlives its TTL by 5% at most.
                along.lease = call
                    .context
                    .leases
                    .lease_within(seconds, self.0 / 20)
                    .await?;
            }
            Ok(())
        })
    }
}
