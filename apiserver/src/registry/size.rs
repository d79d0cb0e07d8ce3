//! Limits on the size of a written object.

use api::doc::Doc;
use api::{codec, limits, metadata};
use apiserver_protocol::error::Outcome;
use apiserver_storage::{Along, WriteError, object};
use bytes::Bytes;
use raft_store::Error;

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
