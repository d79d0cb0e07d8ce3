//! Attempts at a write whose answers were lost.
//!
//! An update or a deletion expects a revision, which there is only once: however often it is sent, it comes through
//! once at most. A creation expects that there is nothing, and so it is again after somebody has deleted what it
//! made: sent again, or arriving late, it would bring the object back to life. Therefore every attempt to create
//! has a ticket, a key that must not exist. Once that is written, the attempt is void wherever it may be, and the past
//! tells whether it had come through.
//!
//! The history does not name the author of a change, and another client may have made an identical one. A created
//! object has its own UID. An update or a delete writes a random receipt. A full store rejects the receipt, so the
//! author of a delete may stay unknown there. A node's heartbeat has no receipt, since its author does not matter.

use std::time::Duration;

use bytes::Bytes;
use raft_store::Error;
use raft_store::pb::etcdserverpb::{LeaseGrantRequest, PutRequest};
use tokio::time::{Instant, sleep, timeout_at};

use super::transact::{Along, RETRY, Write, WriteError, Writer, retries};

/// Where tickets stand in the store.
const TICKETS: &str = "/trireme/void/";
/// How long void ones are kept, in seconds: nothing is under way for so long.
const TICKET_LIFE: i64 = 3600;
/// An update or a delete overwrites this key, so its value at a revision identifies that revision's transaction.
pub(super) const RECEIPT: &str = "/trireme/receipt";
/// For the cache to learn what became of an attempt.
const PATIENCE: Duration = Duration::from_secs(10);

/// A write, as all its attempts send it.
pub(super) struct Pending<'a> {
    pub(super) key: &'a str,
    /// Whether the cache holds the key, and so has its history.
    pub(super) is_held: bool,
    /// The key's revision, or 0 for a create.
    pub(super) expected: u64,
    /// The write can only commit after this revision. The cache may have forgotten earlier changes.
    pub(super) after: u64,
    pub(super) write: &'a Write,
    pub(super) along: &'a Along,
    /// The value that an update or a delete puts at [`RECEIPT`].
    pub(super) receipt: Option<Bytes>,
}

impl Writer {
    /// A new write, with a receipt if it needs one.
    pub(super) fn pending<'a>(
        &self,
        key: &'a str,
        expected: u64,
        write: &'a Write,
        along: &'a Along,
    ) -> Pending<'a> {
        let is_interchangeable = along.is_interchangeable && matches!(write, Write::Put(_));
        let is_held = self.cache.holds(key);
        let has_receipt = is_held && expected != 0 && !is_interchangeable;
        let receipt = || Bytes::copy_from_slice(&self.seams.rng.next_u64().to_be_bytes());
        Pending {
            key,
            is_held,
            expected,
            after: self.cache.applied().max(expected),
            write,
            along,
            receipt: has_receipt.then(receipt),
        }
    }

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

    /// The revision at which a write happened that is not under way any more; none if it did not.
    pub(super) async fn outcome(
        &self,
        pending: &Pending<'_>,
        deadline: Instant,
    ) -> Result<Option<u64>, WriteError> {
        let deadline = deadline.min(Instant::now() + PATIENCE);
        let caught_up = self.cache.catch_up(deadline).await;
        caught_up.map_err(|_| unknown())?;
        let past = self.cache.past(pending.key, pending.after);
        let past = past.ok_or_else(unknown)?;
        // Only one write can replace a revision, and what is created has an identity of its own.
        let same = past.iter().find(|change| {
            change.before.as_ref().map_or(0, |before| before.revision) == pending.expected
                && match (pending.write, &change.now) {
                    (Write::Put(value), Some(object)) => object.is_stored_as(value),
                    (Write::Delete, None) => true,
                    _ => false,
                }
        });
        let Some(change) = same else {
            return Ok(None);
        };
        let is_own = self.is_author(pending, change.revision, deadline).await?;
        Ok(is_own.then_some(change.revision))
    }

    /// Whether the write counts as the author of an identical change at `revision`.
    async fn is_author(
        &self,
        pending: &Pending<'_>,
        revision: u64,
        deadline: Instant,
    ) -> Result<bool, WriteError> {
        match (pending.write, &pending.receipt) {
            (_, Some(receipt)) => {
                let found = self.read_at(RECEIPT.into(), revision, deadline).await;
                let found = found.map_err(|_| unknown())?;
                Ok(found.is_some_and(|pair| pair.value == receipt))
            }
            // A create has its own UID, and any identical heartbeat counts.
            (Write::Put(_), None) => Ok(true),
            // Another request may have deleted it before this one began, and the name may be in use again.
            (Write::Delete, None) => Err(unknown()),
        }
    }
}

/// Nobody knows whether the write happened.
fn unknown() -> WriteError {
    WriteError::Store(Error::Timeout)
}

#[cfg(test)]
mod tests {
    use apiserver::testing::{Lossy, Server};
    use apiserver_protocol::user::User;
    use apiserver_storage::{Along, WriteError};

    use super::*;
    use crate::transact::LEADERLESS_MAX;
    use crate::transact::RETRY_MAX;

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

    const MAPS: &str = "/api/v1/namespaces/default/configmaps";
    const COUNTER: &str = "/api/v1/namespaces/default/configmaps/counter";

    #[tokio::test]
    async fn only_one_of_two_identical_updates_succeeds() {
        let server = Server::start().await;
        let (lossy, losses) = server.another_with_losses("two").await;
        let counter = r#"{"metadata":{"name":"counter"},"data":{"count":"1"}}"#;
        let created = server.create(MAPS, counter).await.ok().to_string();
        let incremented = created.replace(r#""count":"1""#, r#""count":"2""#);
        losses.lose_to_identical_write("/default/counter");
        let answer = lossy.ask("PUT", COUNTER, &incremented).await;
        assert_eq!(answer.code, 409, "{}", answer.doc);
        let found = server.ask("GET", COUNTER, "").await.ok();
        assert_eq!(found.root().text(&["data", "count"]), "2");
    }

    #[tokio::test]
    async fn a_delete_with_a_failed_compare_does_not_claim_another_delete() {
        let server = Server::start().await;
        let (lossy, losses) = server.another_with_losses("two").await;
        let counter = r#"{"metadata":{"name":"counter"}}"#;
        let created = server.create(MAPS, counter).await.ok();
        let revision = created.root().text(&["metadata", "resourceVersion"]);
        let mut stale = Along::default();
        stale.needs("/trireme/fences/default/lease", 1);
        let key = "/registry/configmaps/default/counter";
        losses.lose_to_identical_write(key);
        let writer = &lossy.api.storage.writer;
        let deadline = Instant::now() + PATIENCE;
        let deleted = writer.delete(key, revision.parse().unwrap(), &stale, deadline);
        assert_eq!(deleted.await, Err(WriteError::Changed(None)));
        assert_eq!(server.ask("GET", COUNTER, "").await.code, 404);
    }

    /// A server that was paused deletes by the revision in its cache, which another request deleted long before.
    #[tokio::test]
    async fn a_delete_from_a_stale_cache_does_not_claim_an_earlier_delete() {
        let server = Server::start().await;
        let counter = r#"{"metadata":{"name":"counter"}}"#;
        let created = server.create(MAPS, counter).await.ok();
        let revision = created.root().text(&["metadata", "resourceVersion"]);
        let (lossy, losses) = server.another_with_losses("two").await;
        losses.cut_off(true);
        server.ask("DELETE", COUNTER, "").await.ok();
        server.create(MAPS, counter).await.ok();

        let key = "/registry/configmaps/default/counter";
        losses.lose(key);
        let (writer, along) = (&lossy.api.storage.writer, Along::default());
        let deadline = Instant::now() + PATIENCE;
        let deleted = writer.delete(key, revision.parse().unwrap(), &along, deadline);
        let (deleted, ()) = tokio::join!(biased; deleted, async { losses.cut_off(false) });
        assert_eq!(deleted, Err(WriteError::Changed(server.get_raw(key).await)));
    }

    #[tokio::test]
    async fn only_one_of_two_deletes_succeeds() {
        let server = Server::start().await;
        let (lossy, losses) = server.another_with_losses("two").await;
        let counter = r#"{"metadata":{"name":"counter"}}"#;
        lossy.create(MAPS, counter).await.ok();
        losses.lose_to_identical_write("/default/counter");
        assert_eq!(lossy.ask("DELETE", COUNTER, "").await.code, 404);
    }

    #[tokio::test]
    async fn a_full_store_deletes_without_a_receipt() {
        let server = Server::start().await;
        let (lossy, losses) = server.another_with_losses("two").await;
        for name in ["overflows", "answered", "lost"] {
            let map = format!(r#"{{"metadata":{{"name":"{name}"}}}}"#);
            lossy.create(MAPS, &map).await.ok();
        }
        let delete = async |name| {
            let path = format!("{MAPS}/{name}");
            let code = lossy.ask("DELETE", &path, "").await.code;
            assert_eq!(server.ask("GET", &path, "").await.code, 404, "{name}");
            code
        };
        losses.exceed_quota_with("/default/overflows");
        assert_eq!(delete("overflows").await, 200);
        assert_eq!(delete("answered").await, 200);
        losses.lose("/default/lost");
        assert_eq!(delete("lost").await, 504);
    }

    /// The delete of a `LimitRange` compares the policy epoch, and changes it.
    #[tokio::test]
    async fn a_delete_that_changes_a_compared_key_is_recognized() {
        let server = Server::start().await;
        let (lossy, losses) = server.another_with_losses("two").await;
        let ranges = "/api/v1/namespaces/default/limitranges";
        let range = r#"{"metadata":{"name":"a"},"spec":{"limits":[]}}"#;
        for fault in [Lossy::lose, Lossy::exceed_quota_with] {
            lossy.create(ranges, range).await.ok();
            fault(&losses, "/limitranges/default/a");
            lossy.ask("DELETE", &format!("{ranges}/a"), "").await.ok();
        }
    }

    #[tokio::test]
    async fn only_a_heartbeat_is_recognized_without_a_receipt() {
        const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
        let server = Server::start().await;
        server.namespace("kube-node-lease").await;
        let (lossy, losses) = server.another_with_losses("two").await;
        for (name, user, has_receipt) in [
            ("a", User::new("system:node:a", &["system:nodes"]), false),
            ("b", User::new("admin", &["system:masters"]), true),
        ] {
            let lease = format!(r#"{{"metadata":{{"name":"{name}"}}}}"#);
            let mut lease = lossy.create(LEASES, &lease).await.ok();
            lease.set_path(&["spec", "holderIdentity"], name);
            losses.lose(&format!("/kube-node-lease/{name}"));
            let path = format!("{LEASES}/{name}");
            let headers = [("content-type", "application/json")];
            let body = lease.to_string();
            let sent = lossy.send(&user, "PUT", &path, &headers, body.as_bytes());
            assert_eq!(sent.await.0.status, 200);
            let renewed = server.ask("GET", &path, "").await.ok();
            let revision: u64 = api::metadata::text(&renewed, "resourceVersion")
                .parse()
                .unwrap();
            let writer = &server.api.storage.writer;
            let receipt = writer.read_at(RECEIPT.into(), revision, Instant::now() + PATIENCE);
            let written = receipt.await.unwrap().map(|pair| pair.mod_revision);
            assert_eq!(written == Some(revision.cast_signed()), has_receipt);
            losses.lose(&format!("/kube-node-lease/{name}"));
            lossy.ask_as(&user, "DELETE", &path, "").await.ok();
        }
    }
}
