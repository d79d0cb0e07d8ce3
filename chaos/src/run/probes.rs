//! The liveness probes of the store: a write and a read at each member, and samples of the leader.

use std::convert::Infallible;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Result, anyhow};
use futures::future::{join_all, select_all};
use seams::lock;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::checkers::coverage::PROBE;
use crate::client::{Answer, Client, Failure, Target};
use crate::cluster::member_name;
use crate::history::{Kind, Process, Recorder};
use crate::liveness::{Monitor, Role, Service, payload};
use crate::ops::Call;
use crate::workloads::Shared;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// Probes the members at these places until `stop`, and then until they serve.
pub(super) async fn run(
    monitor: &Monitor,
    targets: &[Target],
    recorder: &Recorder,
    shared: &Shared,
    stop: &CancellationToken,
) {
    let timeout = monitor.requirements().bound * 2;
    let probes = targets.iter().map(|target| async move {
        let name = || Some(member_name(target.node as usize));
        let idle = Mutex::default();
        let member = Member {
            target,
            timeout,
            idle,
        };
        let write = || member.write(recorder, shared.number());
        tokio::join!(
            monitor.probe(Service::Write, name(), stop, write),
            monitor.probe(Service::Read, name(), stop, || member.read()),
        );
    });
    let samples = targets
        .iter()
        .map(|target| Box::pin(sample_leader(monitor, target)));
    tokio::select! {
        _ = join_all(probes) => {}
        _ = select_all(samples) => {}
    }
}

async fn sample_leader(monitor: &Monitor, target: &Target) -> Infallible {
    let mut client = Client::new(target.clone(), monitor.requirements().bound);
    loop {
        if let Ok(status) = client.status().await
            && status.id == status.leader
        {
            monitor.leader(Role::Store, member_name(target.node as usize), status.term);
        }
        sleep(SAMPLE_INTERVAL).await;
    }
}

struct Member<'a> {
    target: &'a Target,
    timeout: Duration,
    /// Connections for reuse; at most one for each concurrent attempt.
    idle: Mutex<Vec<Client>>,
}

impl Member<'_> {
    /// The write is an operation of the history, since the safety checkers account for every revision.
    async fn write(&self, recorder: &Recorder, number: u64) -> Result<()> {
        let (key, value) = (format!("~probe/{}", self.target.node), payload(number));
        let call = Call::Put {
            key,
            value,
            lease: 0,
        };
        let (process, node) = (
            Process::Named(format!("{PROBE}{number}")),
            Some(self.target.node),
        );
        recorder.invoke(&process, node, &call);
        let (kind, reason) = match self.call(&call).await {
            Ok(answer) => {
                recorder.ok(&process, &call, node, &answer.reply, answer.rev);
                return Ok(());
            }
            Err(Failure::Refused(reason)) => (Kind::Fail, reason),
            Err(Failure::Unknown(reason)) => (Kind::Info, reason),
        };
        recorder.failed(kind, &process, &call, node, &reason);
        Err(anyhow!(reason))
    }

    async fn read(&self) -> Result<()> {
        let call = Call::get("~probe");
        match self.call(&call).await {
            Ok(_) => Ok(()),
            Err(Failure::Refused(reason) | Failure::Unknown(reason)) => Err(anyhow!(reason)),
        }
    }

    async fn call(&self, call: &Call) -> Result<Answer, Failure> {
        let idle = lock(&self.idle).pop();
        let mut client = idle.unwrap_or_else(|| Client::new(self.target.clone(), self.timeout));
        let answer = client.call(call).await?;
        lock(&self.idle).push(client);
        Ok(answer)
    }
}
