//! CronJobs: jobs that are started by the clock.
//!
//! - [`view`]: what of a CronJob is read; [`timetable`]: when it is due; [`plan`]: what to do then

mod metrics;
mod plan;
mod timetable;
mod view;

use std::sync::Arc;

use async_trait::async_trait;
use client::{Index, Informer, Key, Queue, Recorder, Subscription, View, clock, errors, restore};
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::CronJobStatus;
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use kube::core::Request;
use seams::Seams;
use serde_json::json;

use self::metrics::CreationSkew;
use self::view::CronJob;
use crate::adoption;
use crate::context::Context;
use crate::controller::{Again, Controller, Error};
use crate::expectations::{Expectations, UNSEEN};
use crate::job::Job;
use crate::merge;
use crate::metrics::Page as _;
use crate::note::{self, Note};

/// The first time of a CronJob's `schedule` and `timeZone` after `after`; `None` if there is none for years.
///
/// # Errors
///
/// Upstream's message for an invalid schedule or zone.
pub fn next_cron_time(
    schedule: &str,
    zone: Option<&str>,
    after: Timestamp,
) -> Result<Option<Timestamp>, String> {
    Ok(timetable::Timetable::in_zone(schedule, zone)?.next(after))
}

/// Starts jobs by the clock.
pub(crate) struct CronJobs {
    context: Context,
    recorder: Recorder,
    crons: Informer<CronJob>,
    /// Jobs by their controller.
    jobs: Index<Job>,
    /// What was written of statuses: who does not see it would tell everything again.
    written: Arc<Expectations>,
    /// A restore precedes the term, so a run that is due later cannot have happened.
    term_began: Timestamp,
    skew: Arc<CreationSkew>,
    _subscriptions: [Subscription; 2],
}

#[async_trait]
impl Controller for CronJobs {
    type Key = Key;

    fn start(context: &Context, queue: &Queue<Key>) -> Self {
        let crons = context.informers.of::<CronJob>();
        let jobs = context.informers.of::<Job>();
        let written = Arc::<Expectations>::default();
        let subscriptions = [
            watch_crons(&crons, queue, &written, &context.seams),
            watch_jobs(&jobs, queue),
        ];
        Self {
            context: context.clone(),
            recorder: context.recorder("cronjob-controller"),
            jobs: adoption::index_by_controller(&jobs),
            crons,
            written,
            term_began: context.now(),
            skew: CreationSkew::published(context),
            _subscriptions: subscriptions,
        }
    }

    async fn sync(&self, key: &Key) -> Result<Again, Error> {
        let Some(cron) = self.crons.get(&key.namespace, &key.name) else {
            return Ok(Again::Done);
        };
        let now = self.context.seams.clock.now();
        if !self.written.are_shown_by(&*cron, now) {
            return Ok(Again::After(UNSEEN));
        }
        let mut status = cron.status.clone();
        let jobs = self.jobs.get(cron.uid());
        for job in plan::surplus(&cron, &jobs) {
            self.delete(&cron, &mut status, &job).await;
        }
        let synced = self.run(&cron, &mut status, &jobs).await;
        self.write(&cron, &status).await?;
        synced
    }

    fn resync_keys(&self) -> Vec<Key> {
        // The others have a timer, and would make up for a schedule that was just changed.
        let mut crons = self.crons.list();
        crons.retain(|cron| cron.status.active.is_some());
        crons.iter().map(|cron| Key::of(&**cron)).collect()
    }

    fn creates_in(key: &Key) -> Option<&str> {
        Some(&key.namespace)
    }
}

fn watch_crons(
    crons: &Informer<CronJob>,
    queue: &Queue<Key>,
    written: &Arc<Expectations>,
    seams: &Seams,
) -> Subscription {
    let (queue, written, clock) = (queue.clone(), written.clone(), seams.clock.clone());
    crons.on_change(move |old, new| {
        if let (Some(gone), None) = (old, new) {
            written.forget(gone.uid());
        }
        if let Some(cron) = new {
            let wait = old.and_then(|old| plan::rescheduled(old, cron, clock::now(&*clock)));
            queue.add_after(Key::of(&**cron), wait.unwrap_or_default());
        }
    })
}

fn watch_jobs(jobs: &Informer<Job>, queue: &Queue<Key>) -> Subscription {
    jobs.enqueue(queue, |queue, old, new| {
        for job in [old, new].into_iter().flatten() {
            if let Some(owner) = job.controller().filter(|owner| owner.kind == "CronJob") {
                queue.add(Key::new(job.namespace(), &owner.name));
            }
        }
    })
}

impl CronJobs {
    /// Notes what has become of jobs, and starts one if it is time.
    async fn run(
        &self,
        cron: &CronJob,
        status: &mut CronJobStatus,
        jobs: &[Arc<Job>],
    ) -> Result<Again, Error> {
        let unexpected = plan::unexpected(status, jobs);
        if !unexpected.is_empty() {
            // Perhaps the informer has not seen yet what was written last.
            let live = self.crons(cron).get(cron.name()).await?;
            if live.metadata.resource_version != cron.metadata.resource_version {
                *status = live.status;
            }
            for job in unexpected
                .into_iter()
                .filter(|job| !plan::is_active(status, job.uid()))
            {
                self.tell(cron, plan::saw_unexpected(job));
            }
        }
        for note in plan::note_ended(status, jobs) {
            self.tell(cron, note);
        }
        for missing in plan::missing(status, jobs) {
            let (name, uid) = (
                missing.name.unwrap_or_default(),
                missing.uid.unwrap_or_default(),
            );
            let live = self.jobs(cron).get_opt(&name).await?;
            if live.is_none_or(|live| live.uid() != uid) {
                self.tell(cron, plan::went_missing(&name));
                plan::deactivate(status, &uid);
            }
        }
        let due = plan::due(cron, status, self.context.now());
        for note in due.notes {
            self.tell(cron, note);
        }
        match due.start {
            Some(time) if time <= self.term_began && restore::is_held(cron) => {
                self.tell(
                    cron,
                    Note::warning(restore::HOLD_REASON, restore::HOLD_MESSAGE),
                );
            }
            Some(time) => self.start_job(cron, status, time).await?,
            None => {}
        }
        Ok(due.again.map_or(Again::Done, Again::After))
    }

    async fn start_job(
        &self,
        cron: &CronJob,
        status: &mut CronJobStatus,
        time: Timestamp,
    ) -> Result<(), Error> {
        if cron.spec.concurrency_policy == "Replace" {
            for active in status.active.clone().unwrap_or_default() {
                let name = active.name.unwrap_or_default();
                let job = self.jobs(cron).get(&name).await.inspect_err(|error| {
                    let message = format!("Get job: {}", errors::message(error));
                    self.tell(cron, Note::warning("FailedGet", message));
                })?;
                if !self.delete(cron, status, &job).await {
                    let namespace = cron.namespace();
                    return Err(Error::other(format!(
                        "could not replace job {namespace}/{name}"
                    )));
                }
            }
        }
        let body = plan::job(cron, time).to_string();
        let path = self.jobs(cron).resource_url().to_string();
        let request = Request::new(path).create(&PostParams::default(), body.into_bytes());
        let request = request.map_err(kube::Error::BuildRequest)?;
        let job = match self.context.client.request::<Job>(request).await {
            Ok(job) => {
                self.skew.observe(&job, time);
                let message = format!("Created job {}", job.name());
                self.tell(cron, Note::normal("SuccessfulCreate", message));
                job
            }
            Err(error) if errors::is_already_exists(&error) => {
                // It was started before, and that could not be written; or it is somebody else's.
                let job = self.jobs(cron).get(&plan::job_name(cron, time)).await?;
                if !adoption::is_controlled_by(&job, cron) || plan::is_active(status, job.uid()) {
                    return Ok(());
                }
                job
            }
            Err(error) => {
                if !errors::is_namespace_terminating(&error) {
                    let message = format!("Error creating job: {}", errors::message(&error));
                    self.tell(cron, Note::warning("FailedCreate", message));
                }
                return Err(error.into());
            }
        };
        plan::note_started(status, &job, time);
        Ok(())
    }

    /// Deletes a job. Says whether that was possible.
    async fn delete(&self, cron: &CronJob, status: &mut CronJobStatus, job: &Job) -> bool {
        let params = DeleteParams::background().preconditions(job.only_this());
        let deleted = self.jobs(cron).delete(job.name(), &params).await;
        let note = match &deleted {
            Ok(_) => {
                plan::deactivate(status, job.uid());
                Note::normal("SuccessfulDelete", format!("Deleted job {}", job.name()))
            }
            Err(error) => {
                let message = format!("Deleted job: {}", errors::message(error));
                Note::warning("FailedDelete", message)
            }
        };
        self.tell(cron, note);
        deleted.is_ok()
    }

    async fn write(&self, cron: &CronJob, status: &CronJobStatus) -> Result<(), Error> {
        let value = |status| serde_json::to_value(status).map_err(kube::Error::SerdeError);
        let Some(change) = merge::diff(&value(&cron.status)?, &value(status)?) else {
            return Ok(());
        };
        let metadata =
            json!({"uid": cron.uid(), "resourceVersion": cron.metadata.resource_version});
        let patch = Patch::Merge(json!({"metadata": metadata, "status": change}));
        let (crons, params) = (self.crons(cron), PatchParams::default());
        let written = crons.patch_status(cron.name(), &params, &patch).await?;
        let version = written.metadata.resource_version.as_deref();
        let now = self.context.seams.clock.now();
        self.written.wrote(cron.uid(), version, now);
        Ok(())
    }

    fn tell(&self, cron: &CronJob, note: Note) {
        note::tell(&self.recorder, cron, [note]);
    }

    fn jobs(&self, cron: &CronJob) -> Api<Job> {
        Api::namespaced(self.context.client.clone(), cron.namespace())
    }

    fn crons(&self, cron: &CronJob) -> Api<CronJob> {
        Api::namespaced(self.context.client.clone(), cron.namespace())
    }
}

#[cfg(test)]
mod tests;
