//! Fixtures of format 1: the keys and bytes that each board reads and writes.

use apiserver::testing::OneMember;
use deploy::keys::ring::Kind;
use raft_store::Store;
use raft_store::pb::etcdserverpb::{Member, PutRequest};

use crate::{keys, settings, store_key, upgrade};

/// A key, and the value inside its envelope.
type Fixture = (&'static str, &'static str);

const MASTER: u64 = 0xab;
const RING: Fixture = (
    "/trireme/keys/secrets/ring",
    r#"{"phase":"switch","since":7,"keys":["a","b"],"active":"b","serving":"a","refused":null}"#,
);
const KEYS_REPORT: Fixture = (
    "/trireme/keys/secrets/reports/00000000000000ab",
    r#"{"name":"m","revision":2,"acknowledged":true,"held":["a"],"found":null,"refusal":null,"problem":null,"request":null,"envelopes":[],"clients":{}}"#,
);
const SETTINGS: Fixture = (
    "/trireme/settings/state/record",
    r#"{"committed":{"a":3},"change":null,"turn":null,"failed":null,"readyTimeoutSeconds":9,"knownDown":[]}"#,
);
const SETTINGS_REPORT: Fixture = (
    "/trireme/settings/state/reports/00000000000000ab",
    r#"{"release":"0.2.0","secretId":"s","settings":{},"needingRestart":["a"],"applied":3,"candidate":null,"problem":null}"#,
);
const ROLLOUT: Fixture = (
    "/trireme/upgrade/record",
    r#"{"id":7,"package":{"kind":"deb","bytes":9,"sha256":"aa","programSha256":"bb","architecture":"x86_64","description":{"release":"0.2.0","formatLevel":3,"rolloutFormats":[1]}},"servers":[],"authority":"","machines":[{"node":"n"}],"skipped":[],"skipUnavailable":false,"batchSize":1,"readyTimeoutSeconds":120,"phase":"preparing","batch":[],"reason":null}"#,
);
const SIGNATURE: Fixture = (
    "/trireme/upgrade/signature",
    r#"{"checksums":"c","minisig":"m"}"#,
);
const UPGRADE_REPORT: Fixture = (
    "/trireme/upgrade/reports/nodes/n",
    r#"{"rollout":7,"state":"prepared"}"#,
);

fn envelope(format: u32, cluster: u64, value: &str) -> String {
    format!(r#"{{"format":{format},"cluster":{cluster},"value":{value}}}"#)
}

async fn seed(one: &OneMember, format: u32, cluster: u64, fixtures: &[Fixture]) {
    for &(key, value) in fixtures {
        let put = PutRequest {
            key: key.into(),
            value: envelope(format, cluster, value).into(),
            ..PutRequest::default()
        };
        Store::put(&one.member, put, Default::default())
            .await
            .unwrap();
    }
}

async fn assert_stored(one: &OneMember, (key, value): Fixture) {
    let pair = store_key::read(&one.member, key).await.unwrap().unwrap();
    assert_eq!(pair.value, envelope(1, one.member.cluster_id(), value));
}

async fn members() -> anyhow::Result<Vec<Member>> {
    Ok(vec![Member {
        id: MASTER,
        ..Member::default()
    }])
}

#[tokio::test]
async fn a_ring_keeps_its_bytes_and_a_later_format_is_not_absence() {
    let one = OneMember::start().await;
    let store = &one.member;
    let read = || keys::Board::read(store, Kind::Secrets, members());
    seed(&one, 1, store.cluster_id(), &[RING, KEYS_REPORT]).await;
    let board = read().await.unwrap();
    let ring = board.ring.as_ref().unwrap();
    assert!(board.reports[&MASTER].acknowledged);
    assert!(board.replace(store, ring).await.unwrap());
    assert!(!board.replace(store, ring).await.unwrap());
    assert_stored(&one, RING).await;

    seed(&one, 2, store.cluster_id(), &[KEYS_REPORT]).await;
    let reports = read().await.unwrap().reports;
    assert!(reports.is_empty());
    let report = &board.reports[&MASTER];
    reports.submit(store, MASTER, report).await.unwrap();
    assert_stored(&one, KEYS_REPORT).await;
    seed(&one, 2, store.cluster_id(), &[RING]).await;
    assert!(read().await.is_err());
}

#[tokio::test]
async fn settings_keep_their_bytes_and_a_restored_cluster_deletes_leftovers() {
    let one = OneMember::start().await;
    let store = &one.member;
    let read = || settings::Board::read(store, members());
    let orphan = ("/trireme/settings/state/reports/0000000000000001", "{}");
    seed(
        &one,
        1,
        store.cluster_id(),
        &[SETTINGS, SETTINGS_REPORT, orphan],
    )
    .await;
    let board = read().await.unwrap();
    assert_eq!(Vec::from_iter(board.reports.keys()), [&MASTER]);
    assert!(board.replace(store, &board.record, vec![]).await.unwrap());
    assert_stored(&one, SETTINGS).await;
    assert_eq!(store_key::read(store, orphan.0).await.unwrap(), None);

    let value = ("/trireme/settings/values/a/3", "0");
    seed(
        &one,
        1,
        !store.cluster_id(),
        &[SETTINGS, SETTINGS_REPORT, value],
    )
    .await;
    let restored = read().await.unwrap();
    assert!(restored.reports.is_empty());
    let submitted = restored
        .reports
        .submit(store, MASTER, &board.reports[&MASTER]);
    submitted.await.unwrap();
    assert_stored(&one, SETTINGS_REPORT).await;
    let replaced = restored.replace(store, &restored.record, vec![]).await;
    assert!(replaced.unwrap());
    assert_eq!(store_key::read(store, value.0).await.unwrap(), None);
}

#[tokio::test]
async fn a_rollout_keeps_its_bytes_and_begins_without_reports() {
    let one = OneMember::start().await;
    let store = &one.member;
    seed(&one, 1, store.cluster_id(), &[ROLLOUT, UPGRADE_REPORT]).await;
    let upgrade::Board { record, states } = upgrade::Board::read(store).await.unwrap();
    assert!(states.into_values().eq([upgrader::State::Prepared]));
    let signature = serde_json::from_str(SIGNATURE.1).unwrap();
    let idle = settings::Board::default().idle().unwrap();
    let begun = record.begin(store, record.open().unwrap(), Some(&signature), idle);
    assert!(begun.await.unwrap());
    assert!(!record.forget(store).await.unwrap(), "it has changed");
    assert_stored(&one, ROLLOUT).await;
    assert_stored(&one, SIGNATURE).await;
    assert!(upgrade::Board::read(store).await.unwrap().states.is_empty());
}
