//! A resource's write hooks, which complement its strategy: work that needs the
//! server's state or the store's transaction.

use api::doc::Doc;
use async_trait::async_trait;

use super::Call;
use crate::admission::Operation;
use crate::error::Outcome;
use crate::storage::Along;

/// Steps of a write. They run again on every attempt.
#[async_trait]
pub trait WriteHook: Send + Sync {
    /// The key and revision of the configuration that the row was built from. Once it has changed,
    /// writes end with the status that [`super::is_restart`] recognises.
    fn depends_on(&self) -> Option<(&str, u64)> {
        None
    }

    /// Whether even a small object may take long to validate.
    fn is_expensive(&self) -> bool {
        false
    }

    /// Runs before admission.
    async fn begin(
        &self,
        _call: &Call<'_>,
        _operation: Operation,
        _along: &mut Along,
    ) -> Outcome<()> {
        Ok(())
    }

    /// Runs after mutating admission and the strategy's preparation, before validation.
    async fn prepare(
        &self,
        _call: &Call<'_>,
        _new: &mut Doc,
        _old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        Ok(())
    }

    /// Runs before the transaction is sent. `new` is `None` if the key is removed.
    fn commit(&self, _call: &Call<'_>, _new: Option<&Doc>, _old: Option<&Doc>, _along: &mut Along) {
    }
}

/// Conversion that may wait or fail. A row that has it is admitted and validated in the request's
/// version.
#[async_trait]
pub trait Converter: Send + Sync {
    /// A stored object as the row serves it, with its resourceVersion.
    async fn read(&self, call: &Call<'_>, stored: Doc) -> Outcome<Doc>;

    /// An object of the row's version in the storage version.
    async fn write(&self, call: &Call<'_>, doc: Doc) -> Outcome<Doc>;

    /// An object in another served version.
    async fn convert(&self, call: &Call<'_>, doc: Doc, api_version: &str) -> Outcome<Doc>;
}
