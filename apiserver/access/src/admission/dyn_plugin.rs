//! Plugins as trait objects. docs/design/runtime.md explains why this is not left to `#[async_trait]`.

use api::doc::Doc;
use apiserver_protocol::error::Outcome;
use apiserver_storage::Along;
use futures::future::BoxFuture;

use super::{Attempt, Plugin};

/// The asynchronous methods of a [`Plugin`], with boxed futures.
pub(super) trait DynPlugin: Plugin {
    fn admit_boxed<'a>(
        &'a self,
        attempt: &'a mut Attempt<'_>,
        new: Option<&'a mut Doc>,
        old: Option<&'a Doc>,
    ) -> BoxFuture<'a, Outcome<()>>;

    fn validate_boxed<'a>(
        &'a self,
        attempt: &'a mut Attempt<'_>,
        new: Option<&'a Doc>,
        old: Option<&'a Doc>,
        along: &'a mut Along,
    ) -> BoxFuture<'a, Outcome<()>>;
}

impl<P: Plugin> DynPlugin for P {
    fn admit_boxed<'a>(
        &'a self,
        attempt: &'a mut Attempt<'_>,
        new: Option<&'a mut Doc>,
        old: Option<&'a Doc>,
    ) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(self.admit(attempt, new, old))
    }

    fn validate_boxed<'a>(
        &'a self,
        attempt: &'a mut Attempt<'_>,
        new: Option<&'a Doc>,
        old: Option<&'a Doc>,
        along: &'a mut Along,
    ) -> BoxFuture<'a, Outcome<()>> {
        Box::pin(self.validate(attempt, new, old, along))
    }
}
