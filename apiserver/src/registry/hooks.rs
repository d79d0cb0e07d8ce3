//! A resource's write hooks, which complement its strategy: work that needs the
//! server's state or the store's transaction.

use api::doc::Doc;
use apiserver_access::admission::Operation;
use apiserver_protocol::error::Outcome;
use apiserver_storage::Along;
use futures::future::BoxFuture;

use super::Call;

/// Steps of a write. They run again on every attempt.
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
    fn begin<'a>(
        &'a self,
        _call: &'a Call<'_>,
        _operation: Operation,
        _along: &'a mut Along,
    ) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(async move { Ok(()) })
    }

    /// Runs after mutating admission and the strategy's preparation, before validation.
    fn prepare<'a>(
        &'a self,
        _call: &'a Call<'_>,
        _new: &'a mut Doc,
        _old: Option<&'a Doc>,
        _along: &'a mut Along,
    ) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(async move { Ok(()) })
    }

    /// Runs before the transaction is sent. `new` is `None` if the key is removed.
    fn commit(&self, _call: &Call<'_>, _new: Option<&Doc>, _old: Option<&Doc>, _along: &mut Along) {
    }
}

/// Conversion that may wait or fail. A row that has it is admitted and validated in the request's
/// version.
pub trait Converter: Send + Sync {
    /// A stored object as the row serves it, with its resourceVersion.
    fn read<'a>(&'a self, call: &'a Call<'_>, stored: Doc) -> BoxFuture<'a, Outcome<Doc>>;

    /// An object of the row's version in the storage version.
    fn write<'a>(&'a self, call: &'a Call<'_>, doc: Doc) -> BoxFuture<'a, Outcome<Doc>>;

    /// An object in another served version.
    fn convert<'a>(
        &'a self,
        call: &'a Call<'_>,
        doc: Doc,
        api_version: &'a str,
    ) -> BoxFuture<'a, Outcome<Doc>>;
}
