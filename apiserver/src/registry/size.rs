//! Limits on the size of a written object, and the writes that a full store accepts.

use api::doc::Doc;
use api::{codec, limits, metadata};
use apiserver_protocol::error::Outcome;
use apiserver_storage::{Along, WriteError, object};
use bytes::Bytes;
use raft_store::Error;
use raft_store::store::HeadroomClaim;

use super::Call;

/// The gRPC code with which etcd rejects a message before it looks at the request.
const RESOURCE_EXHAUSTED: i32 = 8;

impl Call<'_> {
    /// Rejects lists and maps above their limits before any work that depends on their length. Both documents are of
    /// the request's version.
    pub(super) fn check_limits(&self, new: &Doc, old: Option<&Doc>) -> Outcome<()> {
        let errors = limits::check_fields(new.root(), old.map(Doc::root), &self.row.schema);
        self.refuse(new, &errors)
    }

    /// Why a full store should accept this write. `new` is `None` for a removal, and `old` for a create.
    pub(super) fn headroom_claim(
        &self,
        new: Option<&Doc>,
        old: Option<&Doc>,
    ) -> Option<HeadroomClaim> {
        let Some(new) = new else {
            return Some(HeadroomClaim::Deletion);
        };
        let namespace = metadata::text(new, "namespace");
        if self.info.group == "coordination.k8s.io"
            && matches!(namespace, "kube-system" | "kube-node-lease")
        {
            return Some(HeadroomClaim::Heartbeat);
        }
        let old = old?;
        // A Job's status counts a pod before its finalizer goes.
        let is_needed = self.info.verb.starts_with("delete")
            || matches!(&*self.info.subresource, "status" | "finalize" | "eviction")
            || list_length(new, "finalizers") < list_length(old, "finalizers")
            || list_length(new, "ownerReferences") < list_length(old, "ownerReferences");
        is_needed.then_some(HeadroomClaim::Deletion)
    }

    /// Writes an object. As upstream, one that is too large only because of its managed fields loses them, unless it
    /// is applied; `value` is then what was stored.
    pub(super) async fn put(
        &self,
        key: &str,
        expected: u64,
        value: &mut Bytes,
        along: &Along,
        is_applied: bool,
    ) -> Result<u64, WriteError> {
        let writer = &self.context.storage.writer;
        let put = |value| writer.put(key, expected, value, along, self.deadline);
        let error = match put(value.clone()).await {
            Err(WriteError::Store(error)) if is_too_large(&error) && !is_applied => error,
            done => return done,
        };
        *value = without_managed_fields(value).ok_or(WriteError::Store(error))?;
        // Boxed, so that every write does not carry the state of two.
        Box::pin(put(value.clone())).await
    }
}

fn list_length(doc: &Doc, field: &str) -> usize {
    doc.root()
        .path(&["metadata", field])
        .map_or(0, |list| list.len())
}

fn is_too_large(error: &Error) -> bool {
    matches!(
        error,
        Error::RequestTooLarge
            | Error::Remote {
                code: RESOURCE_EXHAUSTED,
                ..
            }
    )
}

fn without_managed_fields(value: &[u8]) -> Option<Bytes> {
    let mut doc = codec::json::parse(value.to_vec()).ok()?;
    doc.find_path(&["metadata", "managedFields"])?;
    metadata::clear(&mut doc, "managedFields");
    Some(object::to_stored(&mut doc).into())
}
