//! Attempts at a write whose answers were lost.
//!
//! An update or a deletion expects a revision, which there is only once: however often it is sent, it comes through
//! once at most. A creation expects that there is nothing, and so it is again after somebody has deleted what it
//! made: sent again, or arriving late, it would bring the object back to life. Therefore every attempt to create
//! has a ticket, a key that must not exist. Once that is written, the attempt is void wherever it may be, and the past
//! tells whether it had come through.

use std::time::Duration;

use bytes::Bytes;
use raft_store::Error;
use raft_store::pb::etcdserverpb::{LeaseGrantRequest, PutRequest};
use tokio::time::{Instant, sleep, timeout_at};

use super::transact::{RETRY, Write, WriteError, Writer, retries};

/// Where tickets stand in the store.
const TICKETS: &str = "/trireme/void/";
/// How long void ones are kept, in seconds: nothing is under way for so long.
const TICKET_LIFE: i64 = 3600;
/// For the cache to learn what became of an attempt.
const PATIENCE: Duration = Duration::from_secs(10);

impl Writer {
    /// The ticket of a new attempt.
    pub(super) fn ticket(&self) -> Bytes {
        format!("{TICKETS}{:016x}", self.seams.rng.next_u64()).into()
    }

    /// Makes sure that the attempt with a ticket does not come through from now on.
    pub(super) async fn void(&self, ticket: &Bytes, deadline: Instant) -> Result<(), WriteError> {
        let mut backoff = RETRY;
        loop {
            match timeout_at(deadline, self.try_void(ticket)).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) if retries(&error).is_some() => {}
                _ => return Err(unknown()),
            }
            sleep(backoff.next(&*self.seams.rng)).await;
        }
    }

    async fn try_void(&self, ticket: &Bytes) -> Result<(), Error> {
        let request = LeaseGrantRequest {
            id: 0,
            ttl: TICKET_LIFE,
        };
        let request = PutRequest {
            key: ticket.clone(),
            lease: self.store.lease_grant(request).await?.id,
            ..PutRequest::default()
        };
        self.store.put(request, Bytes::new()).await.map(drop)
    }

    /// The revision at which a write happened that is not under way any more; none if it did not. It can only be
    /// one `after` that.
    pub(super) async fn outcome(
        &self,
        key: &str,
        expected: u64,
        write: &Write,
        after: u64,
        deadline: Instant,
    ) -> Result<Option<u64>, WriteError> {
        let deadline = deadline.min(Instant::now() + PATIENCE);
        let caught_up = self.cache.catch_up(deadline).await;
        caught_up.map_err(|_| unknown())?;
        let past = self.cache.past(key, after).ok_or_else(unknown)?;
        // Only one write can replace a revision, and what is created has an identity of its own.
        let own = past.iter().find(|change| {
            change.before.as_ref().map_or(0, |before| before.revision) == expected
                && match (write, &change.now) {
                    (Write::Put(value), Some(object)) => object.is_stored_as(value),
                    (Write::Delete, None) => true,
                    _ => false,
                }
        });
        Ok(own.map(|change| change.revision))
    }
}

/// Nobody knows whether the write happened.
fn unknown() -> WriteError {
    WriteError::Store(Error::Timeout)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::transact::LEADERLESS_MAX;
    use crate::storage::transact::RETRY_MAX;
    use crate::testing::Server;

    #[tokio::test]
    async fn what_nobody_waits_for_any_more_is_not_made() {
        let server = Server::start().await;
        let (apart, losses) = server.another_with_losses("two").await;
        let maps = "/api/v1/namespaces/default/configmaps";
        losses.lose_and_cut_off("/default/late");
        let asked = apart.create(maps, r#"{"metadata":{"name":"late"}}"#);
        let cut_off = async {
            sleep(LEADERLESS_MAX + RETRY_MAX).await;
            losses.cut_off(false);
        };
        let (answer, ()) = tokio::join!(asked, cut_off);
        assert_eq!(answer.code, 503, "{}", answer.doc);
        let found = server.ask("GET", &format!("{maps}/late"), "").await;
        assert_eq!(found.code, 404, "{}", found.doc);
    }
}
