//! A watch that pods share, and that is open only while one of them needs it.

use std::sync::{Arc, Mutex, Weak};

use client::{Informer, Informers, Selection, View};
use node_base::context::Context;
use seams::lock;
use tokio_util::sync::DropGuard;

pub(super) struct LazyWatch<V> {
    ctx: Context,
    selection: Selection,
    current: Mutex<Weak<Watch<V>>>,
}

/// Dropping it closes the watch.
pub(super) struct Watch<V> {
    pub(super) informer: Informer<V>,
    _stop: DropGuard,
}

impl<V: View + k8s_openapi::Resource> LazyWatch<V> {
    pub(super) fn new(ctx: &Context, selection: Selection) -> Self {
        Self {
            ctx: ctx.clone(),
            selection,
            current: Mutex::default(),
        }
    }

    pub(super) fn open(&self) -> Arc<Watch<V>> {
        let mut current = lock(&self.current);
        current.upgrade().unwrap_or_else(|| {
            let tasks = self.ctx.tasks.child();
            // Not the agent's informers: they would outlive the last pod.
            let informers = Informers::new(self.ctx.client.clone(), &self.ctx.seams, &tasks);
            let watch = Arc::new(Watch {
                informer: informers.served(self.selection.clone()),
                _stop: tasks.token().drop_guard(),
            });
            *current = Arc::downgrade(&watch);
            watch
        })
    }
}
