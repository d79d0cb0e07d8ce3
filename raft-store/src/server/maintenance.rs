//! The Maintenance service.

use futures::stream::{Stream, StreamExt};
use seams::Tasks;
use tonic::Status;

use super::{CLUSTER_VERSION, Scope};
use crate::auth::Need;
use crate::backup::export;
use crate::backup::live::LiveSource;
use crate::error::{Error, Result};
use crate::member::{self, Member, ROLL_CALL_HEADER};
use crate::pb::etcdserverpb::downgrade_request::DowngradeAction;
use crate::pb::etcdserverpb::{
    AlarmRequest, AlarmResponse, DefragmentRequest, DefragmentResponse, DowngradeRequest,
    DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest, HashResponse, MoveLeaderRequest,
    MoveLeaderResponse, SnapshotResponse, StatusRequest, StatusResponse,
};
use crate::release;
use crate::rpc::status;

pub(super) async fn status_call(scope: &Scope, _: StatusRequest) -> Result<StatusResponse> {
    Ok(member::status::status(&scope.member))
}

/// The response headers with the members' releases, if the request asks for them.
pub(super) async fn releases(member: &Member, request: &http::HeaderMap) -> http::HeaderMap {
    let mut metadata = tonic::metadata::MetadataMap::new();
    if request.contains_key(release::METADATA) {
        release::attach(&mut metadata, &member.releases().await);
    }
    metadata.into_headers()
}

/// The response headers with the result of a roll call, if the request asks for one. It costs a log entry.
pub(super) async fn roll_call(
    member: &Member,
    request: &http::HeaderMap,
) -> Result<http::HeaderMap> {
    let mut headers = http::HeaderMap::new();
    if request.contains_key(ROLL_CALL_HEADER) {
        member.precheck(Need::Root).await?;
        headers.append(ROLL_CALL_HEADER, http::HeaderValue::from_static("held"));
        for id in member.healthy_members().await? {
            headers.append(ROLL_CALL_HEADER, id.into());
        }
    }
    Ok(headers)
}

pub(super) async fn alarm(scope: &Scope, request: AlarmRequest) -> Result<AlarmResponse> {
    let mut response = scope.member.alarm(request).await?;
    response.header.get_or_insert_with(|| scope.member.header());
    Ok(response)
}

/// Succeeds at once: the engine reclaims space by itself.
pub(super) async fn defragment(scope: &Scope, _: DefragmentRequest) -> Result<DefragmentResponse> {
    Ok(DefragmentResponse {
        header: Some(scope.member.header()),
    })
}

pub(super) async fn hash(scope: &Scope, _: HashRequest) -> Result<HashResponse> {
    let response = scope.member.hash_kv(0)?;
    Ok(HashResponse {
        header: response.header,
        hash: response.hash,
    })
}

pub(super) async fn hash_kv(scope: &Scope, request: HashKvRequest) -> Result<HashKvResponse> {
    scope.member.hash_kv(request.revision)
}

pub(super) async fn move_leader(
    scope: &Scope,
    request: MoveLeaderRequest,
) -> Result<MoveLeaderResponse> {
    scope.member.authorize(Need::Root).await?;
    if scope.member.leader() != Some(scope.member.id()) {
        return Err(Error::NotLeader);
    }
    scope.member.move_leader(request.target_id).await?;
    Ok(MoveLeaderResponse {
        header: Some(scope.member.header()),
    })
}

/// Nothing older exists to go back to, so that no target is ever valid; there is never a
/// downgrade under way that could be cancelled, which etcd answers with success.
pub(super) async fn downgrade(
    scope: &Scope,
    request: DowngradeRequest,
) -> Result<DowngradeResponse> {
    let cluster = CLUSTER_VERSION.trim_end_matches(".0").to_owned();
    match DowngradeAction::try_from(request.action) {
        Ok(DowngradeAction::Validate | DowngradeAction::Enable) => Err(Error::InvalidArgument(
            downgrade_refusal(&request.version).to_owned(),
        )),
        Ok(DowngradeAction::Cancel) => Ok(DowngradeResponse {
            header: Some(scope.member.header()),
            version: cluster,
        }),
        Err(_) => Err(Error::Uncoded("etcdserver: unknown method")),
    }
}

fn downgrade_refusal(version: &str) -> &'static str {
    let parts: Vec<_> = version
        .strip_prefix('v')
        .unwrap_or(version)
        .split('.')
        .collect();
    let numbers = parts.iter().all(|part| part.parse::<u64>().is_ok());
    if numbers && (2..=3).contains(&parts.len()) {
        "invalid downgrade target version"
    } else {
        "wrong downgrade target version format"
    }
}

/// This member's state as etcd would have saved it, in pieces.
pub(super) fn snapshot(
    member: &Member,
    tasks: &Tasks,
) -> impl Stream<Item = Result<SnapshotResponse, Status>> + use<> {
    let tasks = tasks.clone();
    let header = member.header();

    let still_sound = member.still_sound();
    let caller = member.clone();
    let permitted = move || caller.check_access(Need::Root).map_err(Error::from);
    let source = LiveSource::open(member.mvcc(), member.backup_header());
    let (source, unreadable) = match source {
        Ok(source) => (Some(source), None),
        Err(error) => (None, Some(Err(Error::Internal(error.to_string())))),
    };
    let saved = futures::stream::iter(source)
        .flat_map(move |source| export::stream(source, tasks.clone()).boxed())
        .map(|piece| piece.map_err(|error| Error::Internal(error.to_string())));
    futures::stream::iter(unreadable)
        .chain(saved)
        .map(
            move |piece| match still_sound().and(permitted()).and(piece) {
                Ok(blob) => Ok(SnapshotResponse {
                    header: Some(header),
                    // It is made while it is sent: clients go by the hash at its end.
                    remaining_bytes: 0,
                    blob,
                    version: CLUSTER_VERSION.to_owned(),
                }),
                Err(error) => Err(status::status(&error)),
            },
        )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::status::alarm_text;
    use crate::pb::etcdserverpb::{AlarmMember, AlarmType};

    #[test]
    fn downgrades_are_refused_as_etcd_refuses_them() {
        for version in ["3.5", "3.5.0", "v3.5.1", "9.9"] {
            assert_eq!(
                downgrade_refusal(version),
                "invalid downgrade target version"
            );
        }
        for version in ["", "abc", "3.x", "3.5.0.1"] {
            assert_eq!(
                downgrade_refusal(version),
                "wrong downgrade target version format"
            );
        }
    }

    #[test]
    fn alarms_read_as_etcd_prints_them() {
        let alarm = AlarmMember {
            member_id: 42,
            alarm: AlarmType::Nospace as i32,
        };
        assert_eq!(alarm_text(&alarm), "memberID:42 alarm:NOSPACE ");
    }
}
