//! Tampering with a target, without the secret.

use ring::digest::{SHA256, digest};

use super::node::{ARCHIVE_ID, Node, SHORT, directory, strip_tag};
use super::*;

const ALLOWING: Request = Request {
    point: Point::Latest,
    allows_unauthenticated: true,
};

#[tokio::test]
async fn a_backup_without_a_tag_needs_the_flag() {
    let (_dir, target) = directory();
    let mut node = Node::found(&target).await;
    node.put_segment("/a").await;
    let first = node.context.read_backups().await.unwrap().good.remove(0);
    strip_tag(&node.record(&first));
    assert_has(&node.latest_error().await, "--allow-unauthenticated");
    assert_eq!(
        restore(&target, ALLOWING, &secret("1")).await.unwrap().keys,
        node.keys()
    );
    // It does not count as a backup, so one is due.
    assert_eq!(node.context.read_backups().await.unwrap().good, []);
    node.back_up().await;
    node.assert_is_latest().await;
    // The archive does not reach this one.
    node.put("/b").await;
    let newest = node.back_up().await;
    strip_tag(&node.record(&newest));
    assert_has(&node.latest_error().await, "--allow-unauthenticated");
}

#[tokio::test]
async fn a_changed_backup_is_not_restored_although_its_checksums_fit() {
    let (_dir, target) = directory();
    let mut node = Node::found(&target).await;
    node.put_segment("/alice").await;
    let record = node.back_up().await;
    let (file, json) = (
        node.context.timeline.backups.path(&record.file),
        node.record(&record),
    );
    let mut bytes = fs::read(&file).unwrap();
    bytes.truncate(bytes.len() - 32);
    let at = bytes.windows(6).position(|key| key == b"/alice").unwrap();
    bytes[at..at + 6].copy_from_slice(b"/alica");
    let hash = digest(&SHA256, &bytes);
    fs::write(&file, [&bytes, hash.as_ref()].concat()).unwrap();
    // The earlier backup and the archive lead to the same point.
    let assert_refused = async |reason| {
        let state = restore(&target, ALLOWING, &secret("1")).await.unwrap();
        assert_eq!(state.keys, node.keys());
        assert_has(&state.warnings[0], reason);
    };
    assert_refused("not the file that its record describes").await;

    let text = fs::read_to_string(&json).unwrap();
    fs::write(&json, text.replace(&record.file_hash, &hex::encode(hash))).unwrap();
    assert_refused("fails authentication").await;
    strip_tag(&json);
    assert_refused("was changed after it was saved").await;
}

#[tokio::test]
async fn forged_records_neither_expire_a_backup_nor_pass_for_one() {
    let (_dir, target) = directory();
    let mut node = Node::start(&target, "test", SHORT, &[ARCHIVE_ID.into()]).await;
    node.put_segment("/a").await;
    let real = node.context.read_backups().await.unwrap().good.remove(0);
    let folder = node.context.timeline.backups.clone();
    for revision in [100, 101, 102] {
        let mut forged = Record {
            file: timeline::backup_name(real.time, revision, false),
            revision,
            segment: 1 << 40,
            clock_millis: Some(1 << 50),
            ..real.clone()
        };
        fs::copy(folder.path(&real.file), folder.path(&forged.file)).unwrap();
        let name = timeline::record_name(&forged.file);
        let json = match revision {
            100 => serde_json::to_vec(&forged).unwrap(),
            101 => tag::encode(&forged, &name, &secret("2")).unwrap(),
            // As if it were copied from another folder of this cluster.
            _ => {
                forged.timeline = "0000000000000001-00000002".into();
                tag::encode(&forged, &name, &secret("1")).unwrap()
            }
        };
        fs::write(folder.path(&name), json).unwrap();
    }
    prune::run(&node.context).await.unwrap();
    assert_eq!(node.context.read_backups().await.unwrap().good, [real]);
    node.choose().await;
    let revision = node.put_segment("/b").await;
    assert_eq!(node.began, [""; 0]);
    let state = restore(&target, Point::Revision(revision), &secret("1")).await;
    assert_eq!(state.unwrap().keys, node.keys());
}

#[tokio::test]
async fn a_forged_header_is_no_proof() {
    let (_dir, target) = directory();
    let mut node = Node::found(&target).await;
    node.put_segment("/a").await;
    let path = node.context.timeline.segments.path(&segment_name(1));
    let (header, body) = segment::decode(
        1,
        &fs::read(&path).unwrap(),
        &node.context.name,
        &node.context.cipher,
    )
    .unwrap();
    let forged = segment::encode(
        &header,
        &body,
        &node.context.name,
        &cipher::Cipher::new(&secret("2")),
    );
    fs::write(&path, forged.unwrap()).unwrap();
    node.choose().await;
    node.put_segment("/b").await;
    assert_has(&node.began[0], "is damaged");
    node.assert_is_latest().await;
}
