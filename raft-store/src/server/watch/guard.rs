//! The permissions of one watch stream.
//!
//! Apply publishes users and roles before events. A check between reading events and sending them therefore withholds
//! every event that follows a revocation in the log, however far this member lags.

use std::task::{Context, Poll};

use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use tokio_stream::wrappers::WatchStream;
use tonic::Status;

use crate::auth::{AuthError, Need};
use crate::member::Member;
use crate::pb::etcdserverpb::WatchRequest;
use crate::pb::etcdserverpb::watch_request::RequestUnion;
use crate::rpc::status;
use crate::watch::range::{KeyRange, Upper};

pub(super) type Requests = BoxStream<'static, Result<WatchRequest, Status>>;

pub(super) struct Guard {
    /// The handle of the stream's caller.
    member: Member,
    changes: WatchStream<Option<u64>>,
    /// The digest of the users and roles at the last check of all watchers.
    checked: Option<u64>,
}

impl Guard {
    pub(super) fn new(member: Member) -> Guard {
        Guard {
            changes: WatchStream::from_changes(member.mvcc().auth_watch()),
            checked: member.mvcc().auth_digest(),
            member,
        }
    }

    /// Delays each create request until this member has applied all acknowledged grants and revocations.
    pub(super) fn with_barriers(&self, requests: Requests) -> Requests {
        let member = self.member.clone();
        let delayed = requests.and_then(move |request| {
            let creates = matches!(request.request_union, Some(RequestUnion::CreateRequest(_)));
            let member = (creates && member.is_revocable()).then(|| member.clone());
            async move {
                if let Some(member) = member {
                    let passed = Box::pin(member.read_barrier()).await;
                    passed.map_err(|error| status::status(&error))?;
                }
                Ok(request)
            }
        });
        delayed.boxed()
    }

    /// Has the next change of users and roles wake the stream.
    pub(super) fn register(&mut self, cx: &mut Context<'_>) {
        while let Poll::Ready(Some(_)) = self.changes.poll_next_unpin(cx) {}
    }

    /// Whether users or roles have changed since the last call.
    pub(super) fn take_change(&mut self) -> bool {
        let digest = self.member.mvcc().auth_digest();
        std::mem::replace(&mut self.checked, digest) != digest
    }

    pub(super) fn check(&self, range: &KeyRange) -> Result<(), AuthError> {
        self.member.check_access(match range {
            KeyRange::Key(key) => Need::Read(key, &[]),
            KeyRange::Range(key, Upper::Below(end)) => Need::Read(key, end),
            KeyRange::Range(key, Upper::Unbounded) => Need::Read(key, &[0]),
        })
    }
}
