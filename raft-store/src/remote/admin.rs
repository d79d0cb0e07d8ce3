//! The cluster and maintenance calls, for operators and tools.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use tokio::time::timeout;
use tonic::Status;

use super::call::{Failure, Retry};
use super::endpoint::Connection;
use super::{Inner, RemoteStore};
use crate::error::{Error, Result};
use crate::member::ROLL_CALL_HEADER;
use crate::pb::etcdserverpb::auth_client::AuthClient;
use crate::pb::etcdserverpb::cluster_client::ClusterClient;
use crate::pb::etcdserverpb::{
    AlarmRequest, AlarmResponse, AuthUserListRequest, DefragmentRequest, HashKvRequest,
    HashKvResponse, Member, MemberAddRequest, MemberAddResponse, MemberListRequest,
    MemberListResponse, MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest,
    MoveLeaderRequest, SnapshotRequest, StatusRequest,
};
use crate::release::{self, Release};
use crate::store::Store;

/// The pieces of a snapshot.
pub type SnapshotStream = BoxStream<'static, Result<Bytes>>;

/// How long the next piece of a snapshot may take. Before the first, a member reads its whole state once.
const PIECE_TIMEOUT: Duration = Duration::from_secs(600);

impl Connection {
    fn cluster(&self) -> ClusterClient<Connection> {
        ClusterClient::with_origin(self.clone(), self.origin())
    }
}

impl RemoteStore {
    /// The members of the cluster.
    pub fn members(&self, linearizable: bool) -> BoxFuture<'_, Result<MemberListResponse>> {
        Box::pin(async move {
            let request = MemberListRequest { linearizable };
            self.inner
                .call(Retry::Read, |c| async move {
                    c.cluster().member_list(request).await
                })
                .await
        })
    }

    /// The names of the store's users.
    pub fn users(&self) -> BoxFuture<'_, Result<Vec<String>>> {
        Box::pin(async move {
            let call = |c: Connection| async move {
                let mut client = AuthClient::with_origin(c.clone(), c.origin());
                client.user_list(AuthUserListRequest {}).await
            };
            Ok(self.inner.call(Retry::Read, call).await?.users)
        })
    }

    /// The releases of the serving member and of the peers that respond to it. An older member, or etcd, yields only
    /// itself, as [`Release::unreported`].
    pub fn releases(&self) -> BoxFuture<'_, Result<Vec<Release>>> {
        Box::pin(async move {
            let call = |c: Connection| async move {
                let mut request = tonic::Request::new(StatusRequest {});
                release::attach(request.metadata_mut(), &());
                let response = c.maintenance().status(request).await?;
                let member = response.get_ref().header.map_or(0, |at| at.member_id);
                let releases = release::attached(response.metadata());
                let releases = releases.unwrap_or_else(|| vec![Release::unreported(member)]);
                Ok(tonic::Response::new(releases))
            };
            self.inner.call(Retry::Read, call).await
        })
    }

    /// The members that [acknowledge](crate::member::Member::acknowledging) a new entry and report no fault. `None`
    /// from etcd. It needs the root role.
    pub fn healthy_members(&self) -> BoxFuture<'_, Result<Option<BTreeSet<u64>>>> {
        Box::pin(async move {
            let call = |c: Connection| async move {
                let mut request = tonic::Request::new(StatusRequest {});
                request.metadata_mut().insert(ROLL_CALL_HEADER, 1u32.into());
                let response = c.maintenance().status(request).await?;
                let values = response.metadata().get_all(ROLL_CALL_HEADER);
                let ids = BTreeSet::from_iter(
                    values
                        .iter()
                        .filter_map(|id| id.to_str().ok()?.parse().ok()),
                );
                let was_held = response.metadata().contains_key(ROLL_CALL_HEADER);
                Ok(tonic::Response::new(was_held.then_some(ids)))
            };
            self.inner.call(Retry::Read, call).await
        })
    }

    /// Adds a member with these peer URLs.
    pub fn member_add(
        &self,
        urls: Vec<String>,
        learner: bool,
    ) -> BoxFuture<'_, Result<MemberAddResponse>> {
        Box::pin(async move {
            let request = MemberAddRequest {
                peer_ur_ls: urls,
                is_learner: learner,
            };
            self.inner
                .call(Retry::Write, |c| {
                    let request = request.clone();
                    async move { c.cluster().member_add(request).await }
                })
                .await
        })
    }

    /// Removes a member; yields those that are left.
    pub fn member_remove(&self, id: u64) -> BoxFuture<'_, Result<Vec<Member>>> {
        Box::pin(async move {
            let request = MemberRemoveRequest { id };
            let call = |c: Connection| async move { c.cluster().member_remove(request).await };
            Ok(self.inner.call(Retry::Write, call).await?.members)
        })
    }

    /// Gives a member other peer URLs.
    pub fn member_update(&self, id: u64, urls: Vec<String>) -> BoxFuture<'_, Result<Vec<Member>>> {
        Box::pin(async move {
            let request = MemberUpdateRequest {
                id,
                peer_ur_ls: urls,
            };
            let call = |c: Connection| {
                let request = request.clone();
                async move { c.cluster().member_update(request).await }
            };
            Ok(self.inner.call(Retry::Write, call).await?.members)
        })
    }

    /// Makes a learner a voter.
    pub fn member_promote(&self, id: u64) -> BoxFuture<'_, Result<Vec<Member>>> {
        Box::pin(async move {
            let request = MemberPromoteRequest { id };
            let call = |c: Connection| async move { c.cluster().member_promote(request).await };
            Ok(self.inner.call(Retry::Write, call).await?.members)
        })
    }

    /// Lists, raises or clears alarms.
    pub fn alarm(&self, request: AlarmRequest) -> BoxFuture<'_, Result<AlarmResponse>> {
        Box::pin(async move {
            let call = |c: Connection| async move { c.maintenance().alarm(request).await };
            self.inner.call(Retry::Write, call).await
        })
    }

    /// The hash of one member's history up to a revision (0 for all).
    pub fn hash_kv(&self, revision: i64) -> BoxFuture<'_, Result<HashKvResponse>> {
        Box::pin(async move {
            let request = HashKvRequest { revision };
            let call = |c: Connection| async move { c.maintenance().hash_kv(request).await };
            self.inner.call(Retry::Read, call).await
        })
    }

    /// Defragments one member, where that means anything.
    pub fn defragment(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let call = |c: Connection| async move {
                c.maintenance().defragment(DefragmentRequest {}).await
            };
            self.inner.call(Retry::Write, call).await.map(|_| ())
        })
    }

    /// Hands leadership to a member. Only the leader can do that, so that it is looked for among
    /// the endpoints.
    pub fn move_leader(&self, target: u64) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let request = MoveLeaderRequest { target_id: target };
            let mut outcome = Err(Error::NotLeader);
            for index in 0..self.inner.endpoints.len() {
                let only = self.at(index);
                let Ok(status) = only.status().await else {
                    continue;
                };
                if status
                    .header
                    .is_some_and(|header| header.member_id == status.leader)
                {
                    let call =
                        |c: Connection| async move { c.maintenance().move_leader(request).await };
                    outcome = only.inner.call(Retry::Write, call).await.map(|_| ());
                    break;
                }
            }
            outcome
        })
    }

    /// One member's state as a database of etcd, with its hash at the end.
    pub fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream>> {
        Box::pin(async move {
            let call =
                |c: Connection| async move { c.maintenance().snapshot(SnapshotRequest {}).await };
            let pieces = self.inner.call(Retry::Read, call).await?;
            Ok(stream::unfold(Some(pieces), |pieces| async move {
                let mut pieces = pieces?;
                match timeout(PIECE_TIMEOUT, pieces.message()).await {
                    Ok(Ok(Some(piece))) => Some((Ok(piece.blob), Some(pieces))),
                    Ok(Ok(None)) => None,
                    Ok(Err(status)) => Some((Err(Failure::of(status).into_error()), None)),
                    Err(_) => Some((Err(Error::Timeout), None)),
                }
            })
            .boxed())
        })
    }
}

impl Inner {
    /// Runs a call at one endpoint, without a retry.
    pub(super) async fn call_at<T, F, Fut>(&self, index: usize, call: F) -> Result<T>
    where
        F: Fn(Connection) -> Fut,
        Fut: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let once = self.call_once(index, &call);
        let result = timeout(self.config.request_timeout, once).await;
        let result = result.map_err(|_| Error::Timeout)?;
        result
            .map(tonic::Response::into_inner)
            .map_err(Failure::into_error)
    }
}
