//! CronJobs on a real API server.

use client::clock;
use k8s_openapi::api::batch::v1 as batch;
use k8s_openapi::api::core::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::ListParams;

use super::*;
use crate::controller::Row;
use crate::settings::Settings;
use crate::testing::{Cluster, eventually, gone};

const ROW: Row = Row::of::<CronJobs>("cronjob-controller", "cronjob-controller");

/// What the CronJob `c` in the namespace `a` sees: one job is due.
struct World {
    crons: Api<batch::CronJob>,
    jobs: Api<batch::Job>,
}

impl World {
    async fn of(cluster: &Cluster, kept: i32) -> Self {
        cluster.server.namespace("a").await;
        let crons = Api::<batch::CronJob>::namespaced(cluster.admin.clone(), "a");
        let template = json!({"spec": {"template": {"spec": {"restartPolicy": "Never",
            "containers": [{"name": "c", "image": "i"}]}}}});
        let cron = json!({"metadata": {"name": "c"}, "spec": {"schedule": "* * * * *",
            "jobTemplate": template, "concurrencyPolicy": "Forbid",
            "successfulJobsHistoryLimit": kept}});
        let cron = client::from_value(cron).unwrap();
        crons.create(&PostParams::default(), &cron).await.unwrap();
        // Its last time was an hour ago.
        let hour = jiff::SignedDuration::from_secs(3600);
        let last = clock::now(&*cluster.seams.clock) - hour;
        let patch = Patch::Merge(json!({"status": {"lastScheduleTime": last.to_string()}}));
        let params = PatchParams::default();
        crons.patch_status("c", &params, &patch).await.unwrap();
        Self {
            crons,
            jobs: Api::namespaced(cluster.admin.clone(), "a"),
        }
    }

    async fn status(&self) -> CronJobStatus {
        let cron = self.crons.get("c").await.unwrap();
        cron.status.unwrap_or_default()
    }

    /// The job that was started, once the status names it.
    async fn started(&self) -> batch::Job {
        let job = eventually("a job is started", || async {
            let jobs = self.jobs.list(&ListParams::default()).await;
            jobs.unwrap().items.pop()
        })
        .await;
        let active = eventually("the job is active", || async { self.status().await.active });
        assert_eq!(active.await[0].uid, job.metadata.uid);
        job
    }

    async fn complete(&self, cluster: &Cluster, name: &str) {
        let now = clock::now(&*cluster.seams.clock).to_string();
        let condition = |kind| json!({"type": kind, "status": "True", "lastTransitionTime": now, "lastProbeTime": now});
        let complete = json!({"status": {"startTime": now, "completionTime": now, "succeeded": 1,
            "conditions": [condition("SuccessCriteriaMet"), condition("Complete")]}});
        let (params, patch) = (PatchParams::default(), Patch::Merge(complete));
        self.jobs.patch_status(name, &params, &patch).await.unwrap();
    }

    async fn has_forgotten(&self, name: &str) {
        eventually("nothing but the success is left of it", || async {
            let status = self.status().await;
            let mut active = status.active.iter().flatten();
            let is_active = active.any(|found| found.name.as_deref() == Some(name));
            (!is_active && status.last_successful_time.is_some()).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cron_job_starts_what_is_due_and_cleans_up() {
    let cluster = Cluster::start().await;
    let world = World::of(&cluster, 0).await;
    cluster.run(&[ROW]);
    let name = world.started().await.metadata.name.unwrap();
    world.complete(&cluster, &name).await;
    gone(&world.jobs, &name).await;
    world.has_forgotten(&name).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_creation_skew_is_measured_from_the_scheduled_minute() {
    let cluster = Cluster::start().await;
    let world = World::of(&cluster, 0).await;
    let skew = cluster.run_metered::<CreationSkew>(&ROW);
    let created = world.started().await.metadata.creation_timestamp.unwrap();
    let scheduled = world.status().await.last_schedule_time.unwrap();
    let seconds = created.0.duration_since(scheduled.0).as_secs_f64();
    let name = "cronjob_controller_job_creation_skew_duration_seconds";
    assert_eq!(skew.value(&format!("{name}_count")), Some(1.0));
    assert_eq!(skew.value(&format!("{name}_sum")), Some(seconds));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_end_is_told_once_however_late_the_informer() {
    let mut cluster = Cluster::start().await;
    let world = World::of(&cluster, 3).await;
    let is_held = cluster.hold("/apis/batch/v1/cronjobs", false);
    let informers = cluster.run_with(&[ROW], Settings::default());
    let seen = informers.of::<CronJob>();
    let job = world.started().await;
    let name = job.metadata.name.as_deref().unwrap();
    eventually("the informer shows the job", || async {
        seen.get("a", "c")?.status.active.clone()
    })
    .await;
    is_held.send(true).unwrap();
    world.complete(&cluster, name).await;
    world.has_forgotten(name).await;
    for turn in 0..3 {
        let patch = Patch::Merge(json!({"metadata": {"labels": {"turn": turn.to_string()}}}));
        let params = PatchParams::default();
        world.jobs.patch(name, &params, &patch).await.unwrap();
    }
    is_held.send(false).unwrap();
    // Events come in order: once another one is there, so are all before it.
    let mut stranger = job.clone();
    stranger.metadata = ObjectMeta {
        name: Some("stranger".to_owned()),
        owner_references: job.metadata.owner_references.clone(),
        ..ObjectMeta::default()
    };
    let spec = stranger.spec.as_mut().unwrap();
    (spec.selector, spec.template.metadata) = (None, None);
    let params = PostParams::default();
    world.jobs.create(&params, &stranger).await.unwrap();
    let events = Api::<Event>::namespaced(cluster.admin.clone(), "a");
    let told = eventually("the stranger is told of", || async {
        let events = events.list(&ListParams::default()).await.unwrap().items;
        let is_stranger = |one: &Event| one.reason.as_deref() == Some("UnexpectedJob");
        events.iter().any(is_stranger).then_some(events)
    })
    .await;
    let ends = told
        .iter()
        .filter(|one| one.reason.as_deref() == Some("SawCompletedJob"));
    assert_eq!(ends.map(|one| one.count.unwrap_or(1)).sum::<i32>(), 1);
}
