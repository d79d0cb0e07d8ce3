//! The Lock and Election services: callers that take turns.
//!
//! Each caller has a key under the name, attached to its lease. The one that was created first
//! holds the lock, or leads; the others wait until the one before them is gone. The keys are
//! those that etcd's own clients make, so that both queue up together.

use std::collections::VecDeque;

use bytes::Bytes;
use futures::stream::{self, Stream};
use tonic::Status;

use super::Scope;
use crate::error::{Error, Result};
use crate::member::Member;
use crate::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::pb::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::response_op::Response;
use crate::pb::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp,
    ResponseHeader, ResponseOp, TxnRequest, TxnResponse, WatchCreateRequest,
};
use crate::pb::mvccpb::{KeyValue, event::EventType};
use crate::pb::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use crate::pb::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use crate::rpc::status;
use crate::store::{Store, WatchItem, WatchStream};

/// Seconds that a caller without a lease gets.
const LEASE_TTL: i64 = 60;

pub(super) async fn lock(scope: &Scope, request: LockRequest) -> Result<LockResponse> {
    let mut place = Place::take(scope, request.name, request.lease, Bytes::new()).await?;
    let mut header = place.header;
    if !place.is_first {
        place.wait().await?;
        // The lease may have ended meanwhile.
        let own = RangeRequest {
            key: place.key.clone(),
            ..RangeRequest::default()
        };
        let own = scope.member.range(own).await?;
        if own.kvs.is_empty() {
            return Err(Error::Uncoded("mutex: session is expired"));
        }
        header = own.header;
    }
    place.kept = true;
    Ok(LockResponse {
        header,
        key: place.key.clone(),
    })
}

pub(super) async fn unlock(scope: &Scope, request: UnlockRequest) -> Result<UnlockResponse> {
    let delete = DeleteRangeRequest {
        key: request.key,
        ..DeleteRangeRequest::default()
    };
    let deleted = scope.member.delete_range(delete, Bytes::new()).await?;
    Ok(UnlockResponse {
        header: deleted.header,
    })
}

pub(super) async fn campaign(scope: &Scope, request: CampaignRequest) -> Result<CampaignResponse> {
    let CampaignRequest { name, lease, value } = request;
    let mut place = Place::take(scope, name.clone(), lease, value.clone()).await?;
    let leader = LeaderKey {
        name,
        key: place.key.clone(),
        rev: place.created,
        lease: place.lease,
    };
    if place.value != value {
        say(&scope.member, &leader, value).await?;
    }
    if !place.is_first {
        place.wait().await?;
    }
    place.kept = true;
    Ok(CampaignResponse {
        header: place.header,
        leader: Some(leader),
    })
}

pub(super) async fn proclaim(scope: &Scope, request: ProclaimRequest) -> Result<ProclaimResponse> {
    let leader = request.leader.ok_or_else(no_leader_key)?;
    let header = say(&scope.member, &leader, request.value).await?;
    Ok(ProclaimResponse { header })
}

pub(super) async fn leader(scope: &Scope, request: LeaderRequest) -> Result<LeaderResponse> {
    let found = scope.member.range(first_of(&request.name)).await?;
    let kv = found.kvs.into_iter().next();
    Ok(LeaderResponse {
        header: found.header,
        kv: Some(kv.ok_or(Error::Uncoded("election: no leader"))?),
    })
}

pub(super) async fn resign(scope: &Scope, request: ResignRequest) -> Result<ResignResponse> {
    let leader = request.leader.ok_or_else(no_leader_key)?;
    let left = leave(&scope.member, leader.key, leader.rev).await?;
    Ok(ResignResponse {
        header: left.header,
    })
}

/// Tells who leads and what it says, now and whenever that changes; the newest counts.
pub(super) fn observe(
    member: Member,
    request: LeaderRequest,
) -> impl Stream<Item = Result<LeaderResponse, Status>> {
    let observer = Observer {
        member,
        name: request.name,
        leader: None,
        untold: VecDeque::new(),
    };
    stream::unfold(Some(observer), |observer| async move {
        let mut observer = observer?;
        match observer.next().await {
            Ok(response) => Some((Ok(response), Some(observer))),
            Err(error) => Some((Err(status::status(&error)), None)),
        }
    })
}

/// A place in the queue of a name. Whoever gives up waiting leaves it.
struct Place<'a> {
    scope: &'a Scope,
    name: Bytes,
    key: Bytes,
    lease: i64,
    /// The revision at which the key was created: the order of the queue.
    created: i64,
    value: Bytes,
    is_first: bool,
    header: Option<ResponseHeader>,
    /// Whether the caller is told that it has the place.
    kept: bool,
}

impl<'a> Place<'a> {
    /// Queues up, or finds the place that the lease has already.
    async fn take(scope: &'a Scope, name: Bytes, lease: i64, value: Bytes) -> Result<Place<'a>> {
        let lease = match lease {
            0 => {
                let grant = LeaseGrantRequest {
                    ttl: LEASE_TTL,
                    id: 0,
                };
                scope.member.lease_grant(grant).await?.id
            }
            lease => lease,
        };
        let key = Bytes::from([&name[..], b"/", format!("{lease:x}").as_bytes()].concat());
        let put = PutRequest {
            key: key.clone(),
            value: value.clone(),
            lease,
            ..PutRequest::default()
        };
        let get = RangeRequest {
            key: key.clone(),
            ..RangeRequest::default()
        };
        let first = Request::RequestRange(first_of(&name));
        let queue = TxnRequest {
            compare: vec![is_created_at(&key, 0)],
            success: ops([Request::RequestPut(put), first.clone()]),
            failure: ops([Request::RequestRange(get), first]),
        };
        let queued = scope.member.txn(queue, Bytes::new()).await?;
        let revision = queued.header.as_ref().map_or(0, |header| header.revision);
        let mut found = queued.responses.into_iter().map(only_key);
        let own = found.next().flatten();
        let first = found.next().flatten();
        let created = own.as_ref().map_or(revision, |own| own.create_revision);
        Ok(Place {
            scope,
            name,
            key,
            lease,
            created,
            value: own.map_or(value, |own| own.value),
            is_first: first.is_none_or(|first| first.create_revision == created),
            header: queued.header,
            kept: false,
        })
    }

    /// Waits until all that came before are gone.
    async fn wait(&self) -> Result<()> {
        let before = RangeRequest {
            sort_order: SortOrder::Descend as i32,
            max_create_revision: self.created - 1,
            ..first_of(&self.name)
        };
        loop {
            let found = self.scope.member.range(before.clone()).await?;
            let Some(last) = found.kvs.into_iter().next() else {
                return Ok(());
            };
            let revision = found.header.map_or(0, |header| header.revision);
            let mut changes = follow(&self.scope.member, last.key, Bytes::new(), revision).await?;
            while !changes_of(changes.next().await?).any(|kv| kv.is_none()) {}
        }
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        if self.kept {
            return;
        }
        // With all permissions: a waiter that has lost its own must not block the queue.
        let member = self.scope.server.member.clone();
        let (key, created) = (self.key.clone(), self.created);
        self.scope.server.tasks.spawn("leave a queue", async move {
            if let Err(error) = leave(&member, key, created).await {
                tracing::debug!(%error, "cannot delete a cancelled waiter's key; it expires with its lease");
            }
        });
    }
}

struct Observer {
    member: Member,
    name: Bytes,
    /// The changes of the leader's key, once there is one.
    leader: Option<Box<dyn WatchStream>>,
    untold: VecDeque<LeaderResponse>,
}

impl Observer {
    async fn next(&mut self) -> Result<LeaderResponse> {
        loop {
            if let Some(next) = self.untold.pop_front() {
                return Ok(next);
            }
            let Some(changes) = &mut self.leader else {
                self.find().await?;
                continue;
            };
            for change in changes_of(changes.next().await?) {
                let Some(kv) = change else {
                    self.leader = None;
                    break;
                };
                self.tell(kv.mod_revision, kv);
            }
        }
    }

    /// Finds the leader, or waits until somebody stands for election.
    async fn find(&mut self) -> Result<()> {
        let first = first_of(&self.name);
        let found = self.member.range(first.clone()).await?;
        let revision = found.header.map_or(0, |header| header.revision);
        let Some(kv) = found.kvs.into_iter().next() else {
            let mut changes = follow(&self.member, first.key, first.range_end, revision).await?;
            while !changes_of(changes.next().await?).any(|kv| kv.is_some()) {}
            return Ok(());
        };
        self.leader = Some(follow(&self.member, kv.key.clone(), Bytes::new(), revision).await?);
        self.tell(revision, kv);
        Ok(())
    }

    fn tell(&mut self, revision: i64, kv: KeyValue) {
        self.untold.push_back(LeaderResponse {
            header: Some(ResponseHeader {
                revision,
                ..self.member.header()
            }),
            kv: Some(kv),
        });
    }
}

/// Has a leader say something else, if it leads still.
async fn say(member: &Member, leader: &LeaderKey, value: Bytes) -> Result<Option<ResponseHeader>> {
    let put = PutRequest {
        key: leader.key.clone(),
        value,
        lease: leader.lease,
        ..PutRequest::default()
    };
    let said = if_created_at(member, &leader.key, leader.rev, Request::RequestPut(put)).await?;
    match said.succeeded {
        true => Ok(said.header),
        false => Err(Error::Uncoded("election: not leader")),
    }
}

/// Gives a place up, unless it is gone.
async fn leave(member: &Member, key: Bytes, created: i64) -> Result<TxnResponse> {
    let delete = DeleteRangeRequest {
        key: key.clone(),
        ..DeleteRangeRequest::default()
    };
    if_created_at(member, &key, created, Request::RequestDeleteRange(delete)).await
}

async fn if_created_at(
    member: &Member,
    key: &Bytes,
    revision: i64,
    change: Request,
) -> Result<TxnResponse> {
    let txn = TxnRequest {
        compare: vec![is_created_at(key, revision)],
        success: ops([change]),
        failure: Vec::new(),
    };
    member.txn(txn, Bytes::new()).await
}

/// A key that does not exist was created at 0.
fn is_created_at(key: &Bytes, revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Create as i32,
        key: key.clone(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Compare::default()
    }
}

fn ops<const N: usize>(requests: [Request; N]) -> Vec<RequestOp> {
    let op = |request| RequestOp {
        request: Some(request),
    };
    requests.map(op).into()
}

fn only_key(response: ResponseOp) -> Option<KeyValue> {
    match response.response {
        Some(Response::ResponseRange(mut range)) => range.kvs.pop(),
        _ => None,
    }
}

/// The first in the queue of a name.
fn first_of(name: &Bytes) -> RangeRequest {
    RangeRequest {
        key: [&name[..], b"/"].concat().into(),
        // What follows `/`.
        range_end: [&name[..], b"0"].concat().into(),
        limit: 1,
        sort_order: SortOrder::Ascend as i32,
        sort_target: SortTarget::Create as i32,
        ..RangeRequest::default()
    }
}

/// What happens to keys after a revision.
async fn follow(
    member: &Member,
    key: Bytes,
    range_end: Bytes,
    revision: i64,
) -> Result<Box<dyn WatchStream>> {
    let watch = WatchCreateRequest {
        key,
        range_end,
        start_revision: revision + 1,
        ..WatchCreateRequest::default()
    };
    member.watch(watch).await
}

/// The changes that a watch tells of; `None` for a key that was deleted.
fn changes_of(item: WatchItem) -> impl Iterator<Item = Option<KeyValue>> {
    let events = match item {
        WatchItem::Events { events, .. } => events,
        WatchItem::Progress { .. } => Vec::new(),
    };
    let change = |event: crate::pb::mvccpb::Event| match event.r#type() {
        EventType::Put => event.kv,
        EventType::Delete => None,
    };
    events.into_iter().map(change)
}

fn no_leader_key() -> Error {
    Error::Uncoded("\"leader\" field must be provided")
}
