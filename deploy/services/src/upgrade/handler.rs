//! A master's side of the protocol. The only thing that a request can write is the calling node's own report.

use std::time::Duration;

use anyhow::Result;
use api::status::Status;
use apiserver::instance::UpgradeHandler;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::user::User;
use async_trait::async_trait;
use raft_store::member::Member;
use upgrader::{Machine, Report, Workspace};

use super::board::{self, Cache, Checked};
use super::protocol::{BUSY_INTERVAL, IDLE_INTERVAL, PACKAGE, POLL, Reply};

const MAX_REPORT_BYTES: usize = 4096;
/// Nodes that wait for their turn send about 500 polls a second in all.
const WAIT_PER_MACHINE: Duration = Duration::from_millis(2);

pub(super) struct Handler {
    pub(super) member: Member,
    pub(super) cache: Cache,
}

#[async_trait]
impl UpgradeHandler for Handler {
    async fn respond(&self, user: &User, path: &str, body: &[u8]) -> Outcome<Vec<u8>> {
        let Some(name) = user.node_name().filter(|_| path == POLL) else {
            return self.chunk(path).await;
        };
        if body.len() > MAX_REPORT_BYTES {
            return Err(Status::too_large("the report is too long").into());
        }
        let report =
            serde_json::from_slice(body).map_err(|error| Status::bad_request(error.to_string()))?;
        let reply = self.poll(&Machine::Node(name.into()), report).await;
        Ok(reply.map_err(|error| Status::unavailable(format!("{error:#}")))?)
    }
}

impl Handler {
    async fn poll(&self, node: &Machine, report: Option<Report>) -> Result<Vec<u8>> {
        // A master without a quorum must not repeat an order that was cancelled.
        if self.cache.get(&self.member)?.record.open().is_some() {
            self.member.read_barrier().await?;
        }
        let checked = self.cache.get(&self.member)?;
        let Checked { record, admission } = &*checked;
        let mut wait = IDLE_INTERVAL;
        if let Some(rollout) = record.open()
            && rollout.machines.contains(node)
        {
            if let Some(report) = report.filter(|report| report.rollout == rollout.id) {
                board::submit(&self.member, node, &admission.report(report)).await?;
            }
            let polling = if rollout.batch.contains(node) {
                &rollout.batch
            } else {
                &rollout.machines
            };
            wait = 2 * BUSY_INTERVAL + WAIT_PER_MACHINE * u32::try_from(polling.len())?;
        }
        let rollout = record.rollout.as_ref();
        Ok(serde_json::to_vec(&Reply {
            order: rollout.map(|rollout| admission.order(rollout, node)),
            wait_millis: u64::try_from(wait.as_millis())?,
        })?)
    }

    async fn chunk(&self, path: &str) -> Outcome<Vec<u8>> {
        let requested = || {
            let (id, offset) = path.strip_prefix(PACKAGE)?.split_once('/')?;
            let checked = self.cache.get(&self.member).ok()?;
            let open = checked.record.open()?.id;
            let is_served = id.parse() == Ok(open) && checked.admission.is_admitted();
            is_served.then_some((open, offset.parse::<u64>().ok()?))
        };
        let (id, offset) = requested().ok_or_else(Status::no_such_resource)?;
        let chunk = Workspace::of(id).chunk(offset).await;
        Ok(chunk
            .map_err(|error| Status::unavailable(format!("cannot read the package: {error}")))?)
    }
}
