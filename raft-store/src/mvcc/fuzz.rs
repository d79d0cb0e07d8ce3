//! The fuzz target of apply: no command that a member would propose stops a member, or makes two of them differ.
//!
//! An input is a sequence of commands, each after its length.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use seams::FaultDisk;

use super::{Decoded, Entry, Mvcc, MvccConfig, check};
use crate::auth::{Caller, Change, ChangeKind, User};
use crate::engine::MemoryEngine;
use crate::fuzz::Target;
use crate::pb::authpb::Permission;
use crate::pb::etcdserverpb::compare::{CompareTarget, TargetUnion};
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::*;
use crate::pb::log::lease_checkpoint::Remaining;
use crate::pb::log::{Command, LeaseCheckpoint, LeaseGrant, LeaseRevoke, command::Op};
use crate::position::LogPosition;

pub(crate) const TARGET: Target = Target {
    name: "apply",
    run,
    seeds,
};

fn run(mut input: &[u8]) -> bool {
    let commands = std::iter::from_fn(|| Command::decode_length_delimited(&mut input).ok());
    let entry = |(command, index): (Command, u64)| {
        let entry = Entry::Command(command.encode_to_vec().into());
        (LogPosition { term: 1, index }, entry)
    };
    let log: Vec<_> = commands.filter(is_proposed).zip(0..).map(entry).collect();

    // One member responds to each entry, and collects garbage in between.
    let proposer = open(&Arc::new(FaultDisk::new(1)));
    for entry in &log {
        proposer.apply(vec![entry.clone()]).expect("an entry");
        proposer.gc_step(2).expect("a collection");
    }
    // Another applies all at once without responses, and restarts.
    let disk = Arc::new(FaultDisk::new(2));
    let follower = open(&disk);
    let batch = Decoded::from(log.clone()).answering(std::iter::repeat(false));
    follower.apply(batch).expect("a batch");
    follower.flush().expect("a flush");
    drop(follower);

    assert_eq!(describe(&proposer), describe(&open(&disk)));
    !log.is_empty() && input.is_empty()
}

fn is_proposed(command: &Command) -> bool {
    match &command.op {
        Some(Op::Put(put)) => check::check_put(put).is_ok(),
        Some(Op::DeleteRange(delete)) => check::check_delete_range(delete).is_ok(),
        Some(Op::Txn(txn)) => check::check_txn(txn, check::MAX_TXN_OPS).is_ok(),
        Some(_) => true,
        None => matches!(command.auth_change, Some(Change { kind: Some(_) })),
    }
}

fn open(disk: &Arc<FaultDisk>) -> Mvcc {
    let engine = MemoryEngine::open(disk.clone(), Path::new("/db")).expect("an engine");
    Mvcc::open(Arc::new(engine), MvccConfig::default()).expect("a state")
}

fn describe(state: &Mvcc) -> String {
    let leases = state.leases().into_iter();
    let leases = Vec::from_iter(leases.map(|id| (id, state.lease(id), state.lease_keys(id))));
    let revisions = state.compact_revision()..=state.revision();
    let keys = Vec::from_iter(revisions.map(|at| state.range(&range("\0", "\0", at))));
    let (hash, alarms, auth) = (state.hash(0), state.alarms(), state.auth_digest());
    format!("{hash:?} {keys:?} {leases:?} {alarms:?} {auth:?}")
}

fn seeds() -> Vec<Vec<u8>> {
    let encode = |commands: Vec<Command>| {
        let encoded = commands.iter().map(Message::encode_length_delimited_to_vec);
        encoded.flatten().collect()
    };
    vec![encode(writes()), encode([users(), writes()].concat())]
}

/// Every kind of operation, by the user `u`.
fn writes() -> Vec<Command> {
    let put = |key: &'static str, lease| PutRequest {
        key: key.into(),
        value: Bytes::from_static(b"v"),
        lease,
        prev_kv: true,
        ..PutRequest::default()
    };
    let delete = DeleteRangeRequest {
        key: "a".into(),
        range_end: "b".into(),
        prev_kv: true,
    };
    let txn = |requests: Vec<Request>| TxnRequest {
        compare: vec![Compare {
            key: "a".into(),
            target: CompareTarget::Version.into(),
            target_union: Some(TargetUnion::Version(1)),
            ..Compare::default()
        }],
        success: Vec::from_iter(
            requests
                .into_iter()
                .map(|one| RequestOp { request: Some(one) }),
        ),
        failure: Vec::new(),
    };
    let ops = [
        Op::LeaseGrant(LeaseGrant { id: 1, ttl: 5 }),
        Op::Put(put("a", 1)),
        Op::Put(put("b", 1)),
        Op::Txn(txn(vec![
            Request::RequestRange(range("a", "d", 2)),
            Request::RequestPut(put("c", 0)),
            Request::RequestTxn(txn(vec![Request::RequestDeleteRange(delete.clone())])),
        ])),
        Op::Put(PutRequest {
            value: Bytes::new(),
            ignore_value: true,
            ..put("b", 1)
        }),
        Op::Compact(CompactionRequest {
            revision: 4,
            physical: false,
        }),
        Op::LeaseCheckpoint(LeaseCheckpoint {
            leases: vec![Remaining {
                id: 1,
                remaining_ttl: 2,
            }],
        }),
        Op::Alarm(AlarmRequest {
            action: alarm_request::AlarmAction::Activate.into(),
            member_id: 1,
            alarm: AlarmType::Nospace.into(),
        }),
        Op::DeleteRange(delete),
        Op::LeaseRevoke(LeaseRevoke { ids: vec![1] }),
    ];
    let by_user = |op| Command {
        caller: Some(Caller {
            user: "u".to_owned(),
            ..Caller::default()
        }),
        ..Command::from(op)
    };
    ops.map(by_user).into()
}

/// Enables authentication, and allows `u` the keys of [`writes`].
fn users() -> Vec<Command> {
    let user = |name: &'static str| {
        [
            ChangeKind::AddUser(User {
                name: name.into(),
                ..User::default()
            }),
            ChangeKind::AddRole(name.to_owned()),
            ChangeKind::GrantRole(AuthUserGrantRoleRequest {
                user: name.to_owned(),
                role: name.to_owned(),
            }),
        ]
    };
    let permission = ChangeKind::GrantPermission(AuthRoleGrantPermissionRequest {
        name: "u".to_owned(),
        perm: Some(Permission {
            perm_type: 2,
            key: "a".into(),
            range_end: "z".into(),
        }),
    });
    let changes = user("root").into_iter().chain(user("u"));
    let command = |kind| Command {
        auth_change: Some(Change { kind: Some(kind) }),
        ..Command::default()
    };
    let changes = changes.chain([permission, ChangeKind::SetEnabled(true)]);
    changes.map(command).collect()
}

fn range(key: &'static str, end: &'static str, revision: i64) -> RangeRequest {
    RangeRequest {
        key: key.into(),
        range_end: end.into(),
        revision,
        ..RangeRequest::default()
    }
}
