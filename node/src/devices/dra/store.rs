//! The checkpoint of the claims, with a copy that is read without waiting for the disk.

use std::sync::{Arc, Mutex};

use node_base::checkpoint::Checkpoint;
use node_base::context::Context;
use seams::lock;

use super::error::Error;
use super::state::State;

pub(super) struct Store {
    /// Locked until the copy is replaced, so that copies follow the order of the writes.
    checkpoint: tokio::sync::Mutex<Checkpoint<State>>,
    copy: Mutex<Option<Arc<State>>>,
}

impl Store {
    pub(super) fn new(ctx: &Context) -> Self {
        Self {
            checkpoint: Checkpoint::new(ctx, "dra").into(),
            copy: Mutex::default(),
        }
    }

    /// `None` while the checkpoint is unreadable.
    pub(super) fn current(&self) -> Option<Arc<State>> {
        lock(&self.copy).clone()
    }

    /// As [`Self::current`], but tries an unreadable checkpoint again.
    pub(super) async fn load(&self) -> Result<Arc<State>, Error> {
        match self.current() {
            Some(state) => Ok(state),
            None => self.update(|state| Arc::new(state.clone())).await,
        }
    }

    /// A call that changes the state must not be cancelled: the copy would miss the change.
    pub(super) async fn update<R: Send + 'static>(
        &self,
        change: impl FnOnce(&mut State) -> R + Send + 'static,
    ) -> Result<R, Error> {
        let checkpoint = self.checkpoint.lock().await;
        let saved = checkpoint.update(move |state| (change(state), state.clone()));
        let (result, state) = saved.await.map_err(Error::Checkpoint)?;
        *lock(&self.copy) = Some(Arc::new(state));
        Ok(result)
    }
}
