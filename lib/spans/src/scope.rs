//! The current context. A spawned task does not inherit it, so no trace reaches a background task by accident.

use std::cell::Cell;
use std::pin::Pin;
use std::task::{self, Poll};

use crate::Context;

thread_local! {
    static CURRENT: Cell<Option<Context>> = const { Cell::new(None) };
}

/// The span in which this code runs, if that is sampled.
pub fn current() -> Option<Context> {
    CURRENT.get()
}

/// Calls a function with `context` as the current one.
pub fn within<T>(context: Option<Context>, call: impl FnOnce() -> T) -> T {
    let _restore = Restore(CURRENT.replace(context));
    call()
}

/// Runs a future with `context` as the current one.
pub fn scoped<F: Future>(context: Option<Context>, future: F) -> Scoped<F> {
    Scoped { future, context }
}

struct Restore(Option<Context>);

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}

pin_project_lite::pin_project! {
    /// The future of [`scoped`]. An `async fn` would hold the inner future twice.
    #[must_use]
    pub struct Scoped<F> {
        #[pin]
        future: F,
        context: Option<Context>,
    }
}

impl<F: Future> Future for Scoped<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, task: &mut task::Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        within(*this.context, || this.future.poll(task))
    }
}
