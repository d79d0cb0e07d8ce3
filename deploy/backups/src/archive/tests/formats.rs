//! Data of format 1, as the first release wrote it. It must stay readable.

use super::super::cipher::{Cipher, Opener, Sealer};
use super::super::segment::{self, Body, Header, Keys, Mark};
use super::*;

const SEGMENT: &str = "\
    545249525345474d0100000007000000000000002b000000000000002c0000000000000002000000000000000a0000000000\
    00006300000000000000e8030000000000005aaa6ac12fa58d49bea8980e5d691de0feccbec4c63cb3d1879516e4c6cc7a52\
    1003484f82492d58abf02c9a35c93958c4bd88f3c24881c52d0cc9a4dfc06fb58e7e22ed0011f23ab4f17f";
const SEALED: &str = "\
    545249525345414c01000000623336326638313735663630666633317a8794c978d15caef26252c2596c729d2200000049f7\
    835d0252657d8185fdcb48e7cd6cbc926fa5716f1ff91a5a5c54b5a7cdc105651c000000a1460c8a2e8349698e662413ff02\
    a31eb6304c1108680582abc9cb13";
const RECORD: &str = r#"{"format": 1, "file": "20270131T140500123Z-42.backup", "timeline": "0000000000000001-00000002",
    "master": "a", "revision": 42, "time": "2027-01-31T14:05:00.123456789Z", "bytes": 4128, "keys": 3,
    "contentHash": "aa", "fileHash": "bb", "secretId": "cc", "segment": 7}"#;

fn open(cipher: &Cipher, bytes: &[u8], chunk_bytes: usize) -> Result<Vec<u8>> {
    let (mut opener, mut plain) = (Opener::new(cipher, "file".into()), Vec::new());
    for chunk in bytes.chunks(chunk_bytes) {
        plain.extend(opener.push(chunk)?);
    }
    opener.finish().map(|()| plain)
}

#[test]
fn format_1_is_read() {
    let cipher = Cipher::new(&secret("1"));
    let header = Header {
        number: 7,
        first: 43,
        last: 44,
        run_number: 2,
        run_first: 10,
        hash: 99,
        time_micros: 1_000,
    };
    let event = raft_store::pb::mvccpb::Event {
        kv: Some(KeyValue {
            key: "k".into(),
            value: "v".into(),
            create_revision: 43,
            mod_revision: 44,
            version: 2,
            lease: 5,
        }),
        ..Default::default()
    };
    let body = Body {
        events: vec![event],
        marks: vec![Mark {
            revision: 44,
            time_micros: 1_000,
        }],
        leases: vec![Lease {
            id: 5,
            ttl: 60,
            remaining_ttl: 0,
        }],
        keys: vec![Keys {
            revision: 43,
            sealed: "keys".into(),
        }],
        hashes: Vec::new(),
        rosters: Vec::new(),
    };
    let bytes = hex::decode(SEGMENT).unwrap();
    assert_eq!(
        segment::decode(7, &bytes, "timeline", &cipher),
        Ok((header, body))
    );
    assert!(segment::decode(7, &bytes, "another", &cipher).is_err());
    assert_eq!(
        open(&cipher, &hex::decode(SEALED).unwrap(), 7).unwrap(),
        b"backup"
    );
    let record: Record = serde_json::from_str(RECORD).unwrap();
    assert_eq!(
        timeline::backup_name(record.time, record.revision, false),
        record.file
    );
    assert_eq!(
        timeline::Names::new(1, b"id", "secret").name(0),
        "0000000000000001-e8d073c8"
    );
}

#[test]
fn a_sealed_file_opens_only_whole_and_with_its_secret() {
    let cipher = Cipher::new(&secret("1"));
    let mut sealer = Sealer::new(&cipher).unwrap();
    let parts = [b"one".as_slice(), b"", b"two"].map(|part| sealer.push(part).unwrap());
    let file = [parts.concat(), sealer.finish().unwrap()].concat();
    assert_eq!(open(&cipher, &file, 1).unwrap(), b"onetwo");
    for at in 0..file.len() {
        let mut changed = file.clone();
        changed[at] ^= 1;
        assert!(open(&cipher, &changed, 50).is_err(), "changed at {at}");
        assert!(open(&cipher, &file[..at], 50).is_err(), "cut at {at}");
    }
    assert!(open(&cipher, &[&file[..], b"x"].concat(), 50).is_err());
    let wrong = open(&Cipher::new(&secret("2")), &file, 50);
    assert!(matches!(wrong, Err(ArchiveError::WrongSecret { .. })));
}

#[test]
fn a_tagged_document_is_read_and_is_plain_json_to_earlier_releases() {
    let stored = b"{\"tag\":\"414fc4b38f396ff1806823e08e299334809e6ac090eba68bb8b20b4de33003a1\",\"count\":1,\"spanSeconds\":2,\"historySeconds\":3}";
    assert!(tag::is_valid(stored, "name", &secret("1")));
    assert!(!tag::is_valid(stored, "other", &secret("1")));
    assert!(!tag::is_valid(stored, "name", &secret("2")));
    assert_eq!(
        serde_json::from_slice::<Retention>(stored).unwrap().count,
        1
    );
}

#[tokio::test]
async fn a_segment_without_hashes_is_replayed_with_a_warning_and_makes_a_backup_due() {
    let (_dir, target) = super::node::directory();
    let mut node = super::node::Node::found(&target).await;
    node.put_segment("/a").await;
    node.put_segment("/b").await;
    let context = node.context.clone();
    let path = context.timeline.segments.path(&segment_name(2));
    let (header, mut body) =
        segment::decode(2, &fs::read(&path).unwrap(), &context.name, &context.cipher).unwrap();
    body.hashes.clear();
    fs::write(
        &path,
        segment::encode(&header, &body, &context.name, &context.cipher).unwrap(),
    )
    .unwrap();
    node.put("/c").await;
    let warnings = async || {
        restore(&target, Point::Latest, &secret("1"))
            .await
            .unwrap()
            .warnings
    };
    assert_has(&warnings().await.concat(), &format!("{path} has no hash"));
    let tasks = node.run();
    node.wait_for(|report| report.revision == Some(5)).await;
    tasks.shutdown().await;
    assert_eq!(warnings().await, [""; 0]);
    assert_eq!(list(&target).await.unwrap().len(), 1);
}
