//! Runs `trireme status` as an operator does, on a master or with only a kubeconfig, and records its reports.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::CLEAR_BOUND;
use super::event::{Event, Sample, Status};
use crate::history::Recorder;
use crate::kubernetes::cluster::{Cluster, Host};

/// The pause between two samples. Each starts a process that queries all masters.
const INTERVAL: Duration = Duration::from_secs(4);

/// The recording side of the checker `status`.
pub(in crate::kubernetes) struct Observer<'a> {
    cluster: &'a Cluster,
    recorder: &'a Recorder,
    baseline: Vec<Status>,
}

impl<'a> Observer<'a> {
    /// Records the hosts, and the reports before the first fault.
    pub(in crate::kubernetes) async fn start(cluster: &'a Cluster, recorder: &'a Recorder) -> Self {
        let reports = [Some(cluster.founder()), None].map(|master| read(cluster, master));
        let baseline = Vec::from_iter(join_all(reports).await.into_iter().flatten());
        let start = Event::Start {
            hosts: cluster.liveness_hosts(),
            baseline: baseline.clone(),
        };
        start.record(recorder);
        Observer {
            cluster,
            recorder,
            baseline,
        }
    }

    /// Samples on each master in turn, and with the kubeconfig in between.
    pub(in crate::kubernetes) async fn run(&self) -> Infallible {
        loop {
            for master in self.cluster.masters() {
                for place in [Some(master), None] {
                    sleep(INTERVAL).await;
                    self.sample(place).await;
                }
            }
        }
    }

    /// Samples in both ways until both reports are clean or overdue. The faults must have ended.
    pub(in crate::kubernetes) async fn wait_until_clean(&self) {
        let deadline = Instant::now() + CLEAR_BOUND;
        loop {
            let is_last = Instant::now() >= deadline;
            let samples = [Some(self.cluster.founder()), None].map(|place| self.sample(place));
            let is_clean = |sample: &Sample| sample.leftovers(&self.baseline).is_empty();
            if join_all(samples).await.iter().all(is_clean) || is_last {
                return;
            }
            sleep(INTERVAL).await;
        }
    }

    async fn sample(&self, master: Option<&Host>) -> Sample {
        let began = Duration::from_nanos(self.recorder.now_ns());
        let status = read(self.cluster, master).await;
        let sample = Sample {
            master: master.map(|host| host.name.clone()),
            began,
            status: status.map_err(|error| format!("{error:#}")),
        };
        Event::Sample(sample.clone()).record(self.recorder);
        sample
    }
}

/// The exit code is not judged: the command prints its report also when it fails.
async fn read(cluster: &Cluster, master: Option<&Host>) -> Result<Status> {
    let output = cluster.status(master).await?;
    serde_json::from_slice(&output.stdout).with_context(|| {
        let error = String::from_utf8_lossy(&output.stderr);
        format!("{} ({})", error.trim(), output.status)
    })
}
