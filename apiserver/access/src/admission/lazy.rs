//! A value that is computed once, at its first use, off the runtime's threads.

use std::sync::{Arc, OnceLock};

use api::status::Status;
use apiserver_protocol::error::Outcome;
use apiserver_storage::failure;
use tokio::sync::Mutex;
use tokio::time::timeout_at;

use super::Attempt;

/// The computation outlives a request that gives up, so a later request finds its result.
pub(super) struct Lazy<T> {
    value: Arc<OnceLock<T>>,
    /// Held by the computation, so that waiting requests occupy no threads.
    gate: Arc<Mutex<()>>,
}

impl<T> Default for Lazy<T> {
    fn default() -> Self {
        Self {
            value: Arc::default(),
            gate: Arc::default(),
        }
    }
}

impl<T: Send + Sync + 'static> Lazy<T> {
    /// The value. `prepare` is called, for the computation, only if there is none yet.
    pub(super) async fn get<F>(
        &self,
        attempt: &Attempt<'_>,
        prepare: impl FnOnce() -> F,
    ) -> Outcome<&T>
    where
        F: FnOnce() -> T + Send + 'static,
    {
        if self.value.get().is_none() {
            let (value, compute) = (self.value.clone(), prepare());
            let computed = async {
                let gate = self.gate.clone().lock_owned().await;
                let work = move || {
                    value.get_or_init(compute);
                    drop(gate);
                };
                attempt.server.tasks.blocking(work).await;
            };
            let computed = timeout_at(attempt.request.deadline, computed).await;
            computed.map_err(|_| failure::of_deadline())?;
        }
        let value = self.value.get();
        value.ok_or_else(|| Status::internal("admission configuration was not compiled").into())
    }
}
