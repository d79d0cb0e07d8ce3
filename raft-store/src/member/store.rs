//! The in-process store: no gRPC, no copy of values.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use prometheus_client::metrics::gauge::Gauge;
use prost::Message;
use tokio::sync::Semaphore;
use tokio::time::{timeout, timeout_at};

use super::{Member, own_keys};
use crate::auth::{Access, Need};
use crate::error::{Error, Result};
use crate::mvcc::{MAX_LEASE_TTL, Mvcc, READ_BYTES_MAX, READ_BYTES_MIN, Response, check};
use crate::pb::etcdserverpb::{
    AlarmRequest, AlarmResponse, CompactionRequest, CompactionResponse, DeleteRangeRequest,
    DeleteRangeResponse, LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest,
    LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseRevokeResponse, LeaseStatus,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, PutRequest, PutResponse, RangeRequest,
    RangeResponse, StatusResponse, TxnRequest, TxnResponse, WatchCreateRequest,
};
use crate::pb::log;
use crate::pb::log::command::Op;
use crate::store::{Store, WatchStream};
use crate::traces;
use crate::watch::LocalOptions;

/// Counts a proposal until it is answered, or its client gives up.
struct Pending<'g>(&'g Gauge);

impl<'g> Pending<'g> {
    fn new(gauge: &'g Gauge) -> Self {
        gauge.inc();
        Pending(gauge)
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl From<Op> for log::Command {
    fn from(op: Op) -> Self {
        Self {
            op: Some(op),
            ..Self::default()
        }
    }
}

impl Member {
    /// Proposes one operation and returns the state machine's answer to it.
    pub(crate) async fn propose(&self, op: Op, metadata: Bytes) -> Result<Response> {
        self.check_replicating()?;
        self.precheck(Need::Op(&op)).await?;
        let uses_headroom = match self.0.mvcc.check_alarms(&op) {
            Err(Error::NoSpace) if self.may_use_headroom(&op) => true,
            checked => checked.map(|()| false)?,
        };
        // Only a short estimate runs on this thread.
        if self.0.mvcc.check_reads(&op, READ_BYTES_MIN).is_err() {
            let op = op.clone();
            Box::pin(self.read_long(move |mvcc| mvcc.check_reads(&op, READ_BYTES_MAX))).await?;
        }
        let (op, replaced) = match own_keys::protect(&op)? {
            Some(replacement) => (replacement, Some(Box::new(op))),
            None => (op, None),
        };
        let command = self.encode(log::Command {
            metadata,
            // Also while authentication is disabled: it may be enabled before this entry.
            caller: self.caller().cloned(),
            uses_headroom,
            ..op.into()
        })?;
        let _pending = Pending::new(&self.0.metrics.proposals_pending);
        let applied = self.consensus().propose(command).await;
        if applied.is_err() {
            self.0.metrics.proposals_failed.inc();
        }
        let response = applied?.outcome?;
        Ok(match replaced {
            Some(op) => own_keys::merge(&op, response),
            None => response,
        })
    }

    /// As `propose`, but only while this member leads.
    pub(super) async fn propose_as_leader(&self, op: Op) -> Result<Response> {
        let command = self.encode(op.into())?;
        let deadline = self.consensus().deadline();
        self.consensus()
            .propose_here(command, deadline)
            .await?
            .outcome
    }

    pub(super) fn encode(&self, mut command: log::Command) -> Result<Bytes> {
        command.proposed_at_ms = self.wall_millis();
        let size = command.encoded_len();
        if size > self.0.config.limits.request_bytes + COMMAND_OVERHEAD {
            return Err(Error::RequestTooLarge);
        }
        // After the check, so that sampling never decides whether a write fits.
        traces::stamp(&mut command.metadata);
        let mut encoded = Vec::with_capacity(size);
        // The log has the caller after the operation, and prost writes fields in the order of their numbers.
        let tail = log::Command {
            caller: command.caller.take(),
            ..log::Command::default()
        };
        command
            .encode(&mut encoded)
            .and_then(|()| tail.encode(&mut encoded))
            .map_err(|error| Error::Internal(error.to_string()))?;
        Ok(encoded.into())
    }

    pub(super) async fn propose_alarm(&self, request: AlarmRequest) -> Result<AlarmResponse> {
        match self.propose(Op::Alarm(request), Bytes::new()).await? {
            Response::Alarm(response) => Ok(response),
            other => Err(unexpected(&other)),
        }
    }

    /// A read is answered from the state as it is once it is recent enough.
    pub(crate) async fn ready_to_read(&self, serializable: bool) -> Result<()> {
        if serializable {
            self.recovered().await?;
        }
        if !serializable || self.is_revocable() {
            self.read_barrier().await?;
        }
        Ok(())
    }

    async fn read_txn(&self, request: Arc<TxnRequest>) -> Result<TxnResponse> {
        if self.0.mvcc.is_long_txn(&request) {
            self.read_long(move |mvcc| mvcc.read_txn(&request)).await
        } else if let Some(response) = self.0.mvcc.read_txn_cached(&request) {
            Ok(response)
        } else {
            self.read_uncached(move |mvcc| mvcc.read_txn(&request))
                .await
        }
    }

    /// Reads many keys away from the threads that serve, a few such reads at a time.
    async fn read_long<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Mvcc) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.read_blocking(&self.0.long_ranges, read).await
    }

    /// Repeats a short read that missed the cache.
    async fn read_uncached<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Mvcc) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let read = self.read_blocking(&self.0.uncached_reads, read);
        let read = timeout_at(self.consensus().deadline(), read).await;
        read.unwrap_or(Err(Error::Timeout))
    }

    async fn read_blocking<T: Send + 'static>(
        &self,
        permits: &Arc<Semaphore>,
        read: impl FnOnce(&Mvcc) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let deadline = self.consensus().deadline();
        let permit = timeout_at(deadline, permits.clone().acquire_owned()).await;
        let permit = permit
            .map_err(|_| Error::TooManyRequests)?
            .map_err(|_| Error::Stopped)?;
        let mvcc = self.0.mvcc.clone();
        let read = move || {
            // The thread holds it, since it stays blocked after its client has given up.
            let _permit = permit;
            read(&mvcc)
        };
        self.0.tasks.blocking(read).await
    }

    /// Waits until this member has removed the history below a revision.
    async fn collected(&self, revision: i64) -> Result<()> {
        let mut collected = self.0.mvcc.collected_watch();
        let done = collected.wait_for(|collected| *collected >= revision);
        match timeout(COLLECTION_MAX, done).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Error::Stopped),
            Err(_) => Err(Error::Timeout),
        }
    }

    pub(super) fn lease_time(&self) -> tokio::time::Instant {
        self.0.lessor.time(self.0.seams.clock.now())
    }

    /// Renews a lease here: this member must be the leader.
    pub(super) async fn keep_alive_here(&self, id: i64) -> Result<LeaseKeepAliveResponse> {
        // The header is taken before the renewal, so that its revision never covers a deletion
        // of the lease that follows.
        let header = self.header();
        // The client is alive even if it gives up during the waits below. Only the later renewal is promised.
        if let Some(lease) = self.0.mvcc.lease(id) {
            let _ = self
                .0
                .lessor
                .renew(self.term(), id, lease.granted_ttl, self.lease_time());
        }
        // Proves the leadership, and that the lease is looked for in the newest state.
        self.read_barrier().await?;
        if !self.is_leader() {
            return Err(Error::LeaderChanged);
        }
        let ttl = self.renew(id).await?;
        Ok(LeaseKeepAliveResponse {
            header: Some(header),
            id,
            ttl,
        })
    }

    /// Gives a lease its time again, and returns it: 0 when there is no such lease.
    async fn renew(&self, id: i64) -> Result<i64> {
        let deadline = self.consensus().deadline();
        loop {
            let gate = self.0.lease_gate.read().await;
            let term = self.term();
            let mut applied = self.0.mvcc.applied_watch();
            applied.mark_unchanged();
            let Some(lease) = self.0.mvcc.lease(id) else {
                return Ok(0);
            };
            if lease.remaining_ttl > 0 || self.0.lessor.is_record_pending(term) {
                // A new leader would go by what was recorded before this renewal.
                let forget = log::LeaseCheckpoint {
                    leases: vec![log::lease_checkpoint::Remaining {
                        id,
                        remaining_ttl: 0,
                    }],
                };
                self.propose_as_leader(Op::LeaseCheckpoint(forget)).await?;
                // With this entry every earlier one of this leader is in the log.
                self.0.lessor.recorded(term);
            }
            let now = self.lease_time();
            if self.0.lessor.renew(term, id, lease.granted_ttl, now) {
                // A revocation may have been applied, and forgotten, during the proposal above.
                if self.0.mvcc.lease(id).is_none() {
                    return Ok(0);
                }
                self.0.metrics.leases_renewed.inc();
                return Ok(lease.granted_ttl);
            }
            drop(gate);
            // It is being revoked: the answer is what comes of that.
            match timeout_at(deadline, applied.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(Error::Stopped),
                Err(_) => return Err(Error::Timeout),
            }
        }
    }

    /// Tells a lease's time to live: this member must be the leader.
    pub(super) async fn time_to_live_here(
        &self,
        request: LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse> {
        self.read_barrier().await?;
        if !self.is_leader() {
            return Err(Error::LeaderChanged);
        }
        let mut response = LeaseTimeToLiveResponse {
            header: Some(self.header()),
            id: request.id,
            ttl: -1,
            ..Default::default()
        };
        if let Some(lease) = self.0.mvcc.lease(request.id) {
            let now = self.lease_time();
            let left = self.0.lessor.remaining(self.term(), request.id, now);
            response.granted_ttl = lease.granted_ttl;
            response.ttl = left.map_or(lease.left(), |left| {
                i64::try_from(left.as_secs()).unwrap_or(i64::MAX)
            });
            if request.keys {
                response.keys = self.0.mvcc.lease_keys(request.id);
            }
        }
        Ok(response)
    }
}

/// Long reads that go on at once: 16 of 10 000 keys of 1 KiB take 160 MB.
pub(super) const LONG_RANGES_MAX: usize = 16;

/// Short reads that may wait for the disk at once. A hung disk must not use up the blocking pool.
pub(super) const UNCACHED_READS_MAX: usize = 32;

/// Collection of history goes on until nobody reads what is to go, a little at a time.
const COLLECTION_MAX: Duration = Duration::from_secs(600);

/// Room for the envelope around a request of the largest size.
const COMMAND_OVERHEAD: usize = 4096;

fn unexpected(response: &Response) -> Error {
    Error::Internal(format!(
        "unexpected answer of the state machine: {response:?}"
    ))
}

#[async_trait]
impl Store for Member {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        check::check_range(&request)?;
        self.0.metrics.ranges.inc();
        self.ready_to_read(request.serializable).await?;
        let (key, range_end) = (request.key.clone(), request.range_end.clone());
        self.check_access(Need::Read(&key, &range_end))?;
        let mut response = if self.0.mvcc.is_long_range(&request) {
            self.read_long(move |mvcc| mvcc.range(&request)).await?
        } else if let Some(response) = self.0.mvcc.range_cached(&request) {
            response
        } else {
            self.read_uncached(move |mvcc| mvcc.range(&request)).await?
        };
        // The read may have seen writes that follow a revocation.
        self.check_access(Need::Read(&key, &range_end))?;
        self.fill(&mut response.header);
        Ok(response)
    }

    async fn put(&self, request: PutRequest, metadata: Bytes) -> Result<PutResponse> {
        check::check_put(&request)?;
        match self.propose(Op::Put(request), metadata).await? {
            Response::Put(mut response) => {
                self.fill(&mut response.header);
                Ok(response)
            }
            other => Err(unexpected(&other)),
        }
    }

    async fn delete_range(
        &self,
        request: DeleteRangeRequest,
        metadata: Bytes,
    ) -> Result<DeleteRangeResponse> {
        check::check_delete_range(&request)?;
        match self.propose(Op::DeleteRange(request), metadata).await? {
            Response::DeleteRange(mut response) => {
                self.fill(&mut response.header);
                Ok(response)
            }
            other => Err(unexpected(&other)),
        }
    }

    async fn txn(&self, request: TxnRequest, metadata: Bytes) -> Result<TxnResponse> {
        let read_only = check::check_txn(&request, self.0.config.limits.txn_ops)?;
        self.0.metrics.txns.inc();
        let mut response = if read_only {
            self.ready_to_read(check::is_serializable(&request)).await?;
            let request = Arc::new(request);
            self.check_access(Need::Txn(&request))?;
            let response = self.read_txn(request.clone()).await?;
            self.check_access(Need::Txn(&request))?;
            response
        } else {
            match self.propose(Op::Txn(request), metadata).await? {
                Response::Txn(response) => response,
                other => return Err(unexpected(&other)),
            }
        };
        self.fill(&mut response.header);
        Ok(response)
    }

    async fn compact(&self, request: CompactionRequest) -> Result<CompactionResponse> {
        match self.propose(Op::Compact(request), Bytes::new()).await? {
            Response::Compact(mut response) => {
                if request.physical {
                    self.collected(request.revision).await?;
                }
                self.fill(&mut response.header);
                Ok(response)
            }
            other => Err(unexpected(&other)),
        }
    }

    async fn watch(&self, request: WatchCreateRequest) -> Result<Box<dyn WatchStream>> {
        self.recovered().await?;
        let options = LocalOptions {
            progress_interval: self.0.config.watch_progress_interval,
            leader: None,
        };
        let events = Box::new(self.0.hub.watch(&request, options)?);
        Ok(self.guard_watch(request, events))
    }

    async fn lease_grant(&self, request: LeaseGrantRequest) -> Result<LeaseGrantResponse> {
        if request.ttl > MAX_LEASE_TTL {
            return Err(Error::LeaseTtlTooLarge);
        }
        // A lease shorter than an election could expire before a new leader can renew it.
        let election = self.election_timeout().as_secs_f64();
        let ttl_min = (election * 1.5).ceil().max(2.0) as i64;
        let mut id = request.id;
        while id == 0 {
            id = (self.0.seams.rng.next_u64() >> 1) as i64;
        }
        let grant = log::LeaseGrant {
            id,
            ttl: request.ttl.max(ttl_min),
        };
        match self.propose(Op::LeaseGrant(grant), Bytes::new()).await? {
            Response::LeaseGrant(mut response) => {
                self.fill(&mut response.header);
                Ok(response)
            }
            other => Err(unexpected(&other)),
        }
    }

    async fn lease_revoke(&self, id: i64) -> Result<LeaseRevokeResponse> {
        let revoke = log::LeaseRevoke { ids: vec![id] };
        match self.propose(Op::LeaseRevoke(revoke), Bytes::new()).await? {
            Response::LeaseRevoke(mut response) => {
                self.fill(&mut response.header);
                Ok(response)
            }
            other => Err(unexpected(&other)),
        }
    }

    async fn lease_keep_alive(&self, id: i64) -> Result<LeaseKeepAliveResponse> {
        self.authorize(Need::Leases(&[id], Access::Write)).await?;
        let mut response = self
            .on_leader(
                || self.keep_alive_here(id),
                |mut leader| async move {
                    leader.lease_keep_alive(LeaseKeepAliveRequest { id }).await
                },
            )
            .await?;
        self.fill(&mut response.header);
        Ok(response)
    }

    async fn lease_time_to_live(
        &self,
        request: LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse> {
        self.precheck(Need::AnyUser).await?;
        let mut response = self
            .on_leader(
                || self.time_to_live_here(request),
                |mut leader| async move { leader.lease_time_to_live(request).await },
            )
            .await?;
        self.authorize(Need::AnyUser).await?;
        for key in &response.keys {
            self.check_access(Need::Read(key, &[]))?;
        }
        self.fill(&mut response.header);
        Ok(response)
    }

    async fn leases(&self) -> Result<LeaseLeasesResponse> {
        self.read_barrier().await?;
        let leases = self.0.mvcc.leases();
        self.check_access(Need::Leases(&leases, Access::Read))?;
        Ok(LeaseLeasesResponse {
            header: Some(self.header()),
            leases: leases.into_iter().map(|id| LeaseStatus { id }).collect(),
        })
    }

    async fn progress(&self) -> Result<i64> {
        self.read_barrier().await?;
        Ok(self.0.mvcc.revision())
    }

    fn trace_of(&self, revision: i64) -> Option<spans::Context> {
        self.0.mvcc.trace_of(revision)
    }

    async fn status(&self) -> Result<StatusResponse> {
        Ok(super::status::status(self))
    }
}
