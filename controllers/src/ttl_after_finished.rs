//! TTL after finished: jobs that have ended go after a while, if they say so.

mod plan;

use async_trait::async_trait;
use client::{Informer, Key, Queue, Subscription, View, errors};
use kube::Api;
use kube::api::DeleteParams;

use crate::context::Context;
use crate::controller::{Again, Controller, Error, keys_of};
use crate::job::Job;

/// Removes jobs whose time is over.
pub(crate) struct TtlAfterFinished {
    context: Context,
    jobs: Informer<Job>,
    _subscription: Subscription,
}

#[async_trait]
impl Controller for TtlAfterFinished {
    type Key = Key;

    fn start(context: &Context, queue: &Queue<Key>) -> Self {
        let jobs = context.informers.of::<Job>();
        let subscription = jobs.wake(queue, |_, new| {
            let ended = new.filter(|job| job.finished().is_some());
            let mortal = ended.filter(|job| job.spec.ttl_seconds_after_finished.is_some());
            mortal.map(|job| Key::of(&**job))
        });
        Self {
            context: context.clone(),
            jobs,
            _subscription: subscription,
        }
    }

    async fn sync(&self, key: &Key) -> Result<Again, Error> {
        let Some(job) = self.jobs.get(&key.namespace, &key.name) else {
            return Ok(Again::Done);
        };
        match plan::rest(&job, self.context.now()) {
            None => return Ok(Again::Done),
            Some(rest) if !rest.is_zero() => return Ok(Again::After(rest)),
            Some(_) => {}
        }
        // The time may have been set anew meanwhile: only what the server says counts.
        let api = Api::<Job>::namespaced(self.context.client.clone(), &key.namespace);
        let Some(live) = api.get_opt(&key.name).await? else {
            return Ok(Again::Done);
        };
        match plan::rest(&live, self.context.now()) {
            None => return Ok(Again::Done),
            Some(rest) if !rest.is_zero() => return Ok(Again::After(rest)),
            Some(_) => {}
        }
        let params = DeleteParams::foreground().preconditions(live.only_this());
        errors::if_found(api.delete(&key.name, &params).await)?;
        Ok(Again::Done)
    }

    fn resync_keys(&self) -> Vec<Key> {
        keys_of(&self.jobs)
    }
}
