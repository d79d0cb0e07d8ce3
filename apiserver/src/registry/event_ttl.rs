//! Events expire: each is written with a lease of the store.

use async_trait::async_trait;

use super::{Call, WriteHook};
use crate::admission::Operation;
use crate::error::Outcome;
use crate::storage::Along;

const TTL_SECONDS: i64 = 3600;

/// The write hook of Events.
pub(crate) struct EventTtl;

#[async_trait]
impl WriteHook for EventTtl {
    async fn begin(&self, call: &Call<'_>, operation: Operation, along: &mut Along) -> Outcome<()> {
        if operation != Operation::Delete && !call.dry_run {
            along.lease = call.context.leases.lease(TTL_SECONDS).await?;
        }
        Ok(())
    }
}
