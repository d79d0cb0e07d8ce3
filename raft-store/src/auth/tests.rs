//! Permissions at apply, the stored formats, and tokens. `tests/suite/auth/` compares the rest with etcd.

use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use prost::Message;
use seams::RealDisk;
use tokio::time::Instant;

use super::token::{Claims, CountersigningKeys, Sessions, TTL, Unverified};
use super::*;
use crate::backup::live::LiveSource;
use crate::backup::{Header, Source, archive, saved};
use crate::engine::{Batch, Engine, EngineError, Space};
use crate::mvcc::{Entry, Mvcc, MvccConfig, testing};
use crate::pb::authpb::Permission;
use crate::pb::authpb::permission::Type;
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::{
    AuthRoleGrantPermissionRequest, AuthUserGrantRoleRequest, PutRequest, RequestOp,
};
use crate::pb::log::command::Op;
use crate::pb::log::{Command, LeaseGrant, LeaseRevoke};
use crate::{LogPosition, Result};

fn apply_bytes(store: &Mvcc, command: Vec<u8>) -> Result<()> {
    let index = store.applied().map_or(0, |at| at.index + 1);
    let entry = (
        LogPosition { term: 1, index },
        Entry::Command(command.into()),
    );
    store.apply(vec![entry]).unwrap().remove(0).map(drop)
}

fn change_as(store: &Mvcc, caller: Option<Caller>, kind: ChangeKind) -> Result<()> {
    let command = Command {
        caller,
        auth_change: Some(Change { kind: Some(kind) }),
        ..Command::default()
    };
    apply_bytes(store, command.encode_to_vec())
}

fn change(store: &Mvcc, kind: ChangeKind) {
    change_as(store, None, kind).unwrap();
}

fn run(store: &Mvcc, caller: &Caller, op: Op) -> Result<()> {
    let command = Command {
        op: Some(op),
        caller: Some(caller.clone()),
        ..Command::default()
    };
    apply_bytes(store, command.encode_to_vec())
}

fn user(name: &'static str) -> User {
    User {
        name: name.into(),
        ..User::default()
    }
}

fn caller(name: &str) -> Caller {
    Caller {
        user: name.into(),
        ..Caller::default()
    }
}

fn grant(store: &Mvcc, role: &str, kind: Type, key: &[u8], end: &[u8]) {
    let perm = Some(Permission {
        perm_type: kind as i32,
        key: Bytes::copy_from_slice(key),
        range_end: Bytes::copy_from_slice(end),
    });
    let name = role.into();
    change(
        store,
        ChangeKind::GrantPermission(AuthRoleGrantPermissionRequest { name, perm }),
    );
}

/// Authentication is enabled, and `app` has the empty roles `one` and `two`.
fn enabled(engine: Arc<dyn Engine>) -> Mvcc {
    let store = Mvcc::open(engine, MvccConfig::default()).unwrap();
    change(&store, ChangeKind::AddUser(user(ROOT)));
    change(&store, ChangeKind::AddUser(user("app")));
    for (user, role) in [(ROOT, ROOT), ("app", "one"), ("app", "two")] {
        change(&store, ChangeKind::AddRole(role.into()));
        let (user, role) = (user.into(), role.into());
        change(
            &store,
            ChangeKind::GrantRole(AuthUserGrantRoleRequest { user, role }),
        );
    }
    change(&store, ChangeKind::SetEnabled(true));
    store
}

fn put(key: &'static str, lease: i64, prev_kv: bool) -> PutRequest {
    PutRequest {
        key: key.into(),
        lease,
        prev_kv,
        ..PutRequest::default()
    }
}

#[test]
fn apply_checks_nested_transactions_previous_values_and_leases() {
    let (store, app) = (enabled(testing::engine()), caller("app"));
    let denied = Err(AuthError::PermissionDenied.into());
    grant(&store, "one", Type::Readwrite, b"a", b"b");
    grant(&store, "two", Type::Write, b"w", b"");
    for (id, keys) in [(1, ["a1", "w"]), (2, ["a2", "secret"])] {
        run(&store, &app, Op::LeaseGrant(LeaseGrant { id, ttl: 60 })).unwrap();
        testing::apply(&store, keys.map(|key| Op::Put(put(key, id, false))));
    }
    let nested = |op| {
        let inner = testing::nested(testing::txn(vec![], vec![], vec![op]));
        Op::Txn(testing::txn(vec![], vec![inner], vec![]))
    };
    for (put, expected) in [
        (put("a", 1, true), &Ok(())),
        (put("w", 1, false), &Ok(())),
        (put("w", 0, true), &denied),
        (put("a", 2, false), &denied),
        (put("b", 0, false), &denied),
    ] {
        let request = Some(Request::RequestPut(put.clone()));
        for op in [Op::Put(put), nested(RequestOp { request })] {
            assert_eq!(&run(&store, &app, op.clone()), expected, "{op:?}");
        }
    }
    let revoke = |id| Op::LeaseRevoke(LeaseRevoke { ids: vec![id] });
    for op in [
        nested(testing::get("w", "")),
        nested(testing::delete("a", "\0")),
        revoke(2),
        Op::Compact(Default::default()),
    ] {
        assert_eq!(run(&store, &app, op.clone()), denied, "{op:?}");
    }
    assert_eq!(run(&store, &app, revoke(1)), Ok(()));
    assert_eq!(
        change_as(&store, Some(app), ChangeKind::SetEnabled(false)),
        denied
    );
}

#[test]
fn apply_rejects_credentials_that_were_valid_when_the_entry_was_proposed() {
    use AuthError::{CertificateRequired, InvalidToken, PermissionDenied};
    use ChangeKind::{AddUser, DeleteRole, DeleteUser, SetEnabled, SetPassword};
    for (changes, error) in [
        (vec![DeleteRole("one".into())], PermissionDenied),
        (vec![SetPassword(user("app"))], InvalidToken),
        (
            vec![DeleteUser("app".into()), AddUser(user("app"))],
            InvalidToken,
        ),
        (vec![SetEnabled(false), SetEnabled(true)], InvalidToken),
        (vec![SetEnabled(false)], CertificateRequired),
    ] {
        let store = enabled(testing::engine());
        let app = Caller {
            token_revision: Some(store.auth().record().revision),
            lacks_certificate: true,
            ..caller("app")
        };
        let write = || run(&store, &app, Op::Put(put("a", 0, false)));
        grant(&store, "one", Type::Write, b"a", b"");
        assert_eq!(write(), Ok(()));
        changes.into_iter().for_each(|kind| change(&store, kind));
        assert_eq!(write(), Err(error.into()));
    }
}

proptest! {
    #[test]
    fn roles_cover_a_range_if_they_cover_each_key(
        granted in prop::collection::vec((any::<bool>(), 1_u8..9, 1_u8..4), 0..6),
        (start, length) in (1_u8..9, 1_u8..6),
    ) {
        let store = enabled(testing::engine());
        for &(first, from, length) in &granted {
            grant(&store, if first { "one" } else { "two" }, Type::Read, &[from], &[from + length]);
        }
        let has = |key| granted.iter().any(|&(_, from, length)| (from..from + length).contains(&key));
        let found = store.check_access(&caller("app"), Need::Read(&[start], &[start + length]));
        prop_assert_eq!(found.is_ok(), (start..start + length).all(has));
    }
}

#[test]
fn different_permissions_change_the_hash_of_the_next_revision() {
    let hashes = [b"a", b"a", b"b"].map(|key| {
        let store = enabled(testing::engine());
        grant(&store, "one", Type::Read, key, b"");
        assert_eq!(store.hash(0), testing::store().hash(0));
        testing::apply(&store, [Op::Put(put("k", 0, false))]);
        store.hash(0).unwrap()
    });
    assert!(hashes[0] == hashes[1] && hashes[1] != hashes[2]);
}

#[test]
fn the_formats_are_stable_and_written_only_once_there_is_a_user() {
    let engine = testing::engine();
    let store = Mvcc::open(engine.clone(), MvccConfig::default()).unwrap();
    let meta = |key: &[u8]| engine.get(Space::Meta, key).unwrap().unwrap();
    let put_by_eve = b"\x52\x03\x0a\x01k\x1a\x05\x0a\x03eve";
    apply_bytes(&store, put_by_eve.into()).unwrap();
    assert_eq!(meta(b"state")[0], 3);
    for command in [
        &b"\x9a\x01\x0b\x12\x09\x0a\x04root\x12\x01h"[..],
        b"\x9a\x01\x0e\x2a\x0c\x0a\x04root\x12\x04root",
        b"\x9a\x01\x03\x3a\x01r",
        b"\x9a\x01\x02\x08\x01",
        b"\x9a\x01\x03\x5a\x01K",
    ] {
        apply_bytes(&store, command.into()).unwrap();
    }
    assert!(apply_bytes(&store, put_by_eve.into()).is_err());
    assert_eq!(meta(b"state")[0], 4);
    let record = b"\x08\x01\x10\x04\x1a\x11\x0a\x04root\x12\x01h\x1a\x04root\x78\x02\x22\x03\x0a\x01r\x2a\x01K";
    assert_eq!(meta(b"auth").split_last_chunk::<4>().unwrap().0, record);
}

#[test]
fn a_damaged_or_missing_record_does_not_disable_authentication() {
    let engine = testing::engine();
    drop(enabled(engine.clone()));
    let open = || Mvcc::open(engine.clone(), MvccConfig::default());
    assert!(open().unwrap().auth().is_enabled());
    let (mut damage, mut loss) = (Batch::default(), Batch::default());
    damage.put(Space::Meta, b"auth", &[0; 4]);
    loss.delete(Space::Meta, b"auth");
    for batch in [damage, loss] {
        engine.write(&batch).unwrap();
        assert!(matches!(open(), Err(EngineError::Corrupt { .. })));
    }
}

#[test]
fn an_archive_keeps_users_and_roles_but_not_the_token_key() {
    let store = enabled(testing::engine());
    let source = || LiveSource::open(&store, Header::default()).unwrap();
    let without_key = source().auth().unwrap();
    change(&store, ChangeKind::InitTokenKey("key".into()));
    testing::apply(&store, [Op::Put(put("k", 0, false))]);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("archive");
    archive::write(source(), &RealDisk, &path, &mut |_| {}).unwrap();
    let (summary, read) = saved::open(&RealDisk, &path, &mut |_| {}).unwrap();
    assert_eq!(
        (summary.format, summary.keys),
        (saved::Format::Archive(2), 1)
    );
    assert_eq!(read.auth(), Some(without_key));
}

#[test]
fn names_and_the_record_are_bounded() {
    let error = |kind| Record::default().changed(kind).err();
    assert_eq!(
        error(ChangeKind::AddRole("r".repeat(1025))),
        Some(AuthError::NameTooLong)
    );
    let huge = User {
        password_hash: vec![0; 4 << 20].into(),
        ..user("app")
    };
    assert_eq!(error(ChangeKind::AddUser(huge)), Some(AuthError::TooLarge));
}

#[test]
fn a_token_needs_its_key_and_expires_unless_it_is_used() {
    let claims = Claims {
        user: "app".into(),
        revision: 7,
        issued_at_ms: 1000,
        ..Claims::default()
    };
    let token = claims.sign(b"key").into_bytes();
    let verify = |token: &[u8], key: &[u8], now| Unverified::parse(token)?.verify(key, now);
    assert_eq!(verify(&token, b"key", 300_999), Some(claims.clone()));
    assert_eq!(verify(&token, b"key", 301_000), None);
    assert_eq!(verify(&token, b"other", 1000), None);
    assert_eq!(verify(claims.sign(b"").as_bytes(), b"", 1000), None);
    for at in 0..token.len() {
        let mut altered = token.clone();
        altered[at] ^= 1;
        assert_eq!(verify(&altered, b"key", 1000), None);
        assert_eq!(verify(&token[..at], b"key", 1000), None);
    }
    let (mut sessions, start) = (Sessions::default(), Instant::now());
    sessions.insert(&token, claims, start);
    assert!((1..=4).all(|step| sessions.touch(&token, start + TTL / 2 * step).is_some()));
    assert_eq!(sessions.touch(&token, start + TTL * 3), None);
}

#[test]
fn a_countersignature_holds_for_its_claims_until_its_key_is_retired() {
    let keys = |secrets: &[&str]| CountersigningKeys::derive(secrets.iter().map(|s| s.as_bytes()));
    let (before, during, after) = (keys(&["old"]), keys(&["new", "old"]), keys(&["new"]));
    let plain = Claims {
        user: "app".into(),
        ..Claims::default()
    };
    let (old, new) = (before.sign(plain.clone()), during.sign(plain.clone()));
    let other_user = Claims {
        user: "root".into(),
        ..new.clone()
    };
    let accepted =
        |keys: &CountersigningKeys| [&old, &new, &plain, &other_user].map(|one| keys.accept(one));
    assert_eq!(accepted(&during), [true, true, false, false]);
    assert_eq!(accepted(&after), [false, true, false, false]);
    assert_eq!(accepted(&keys(&[])), [true; 4]);
    assert!(after.retire_any_of(&during) && !during.retire_any_of(&before));

    let (mut sessions, now) = (Sessions::default(), Instant::now());
    sessions.insert(b"old", old, now);
    sessions.insert(b"new", new, now);
    sessions.retain_accepted(&after);
    assert!(sessions.touch(b"old", now).is_none() && sessions.touch(b"new", now).is_some());
}
