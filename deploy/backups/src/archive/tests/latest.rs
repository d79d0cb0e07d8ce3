//! Which timeline is the latest, and the retention of the others.

use serde_json::json;

use super::super::supersession::GRACE_SEGMENTS;
use super::node::{ARCHIVE_ID, Node, SHORT, directory, files, strip_tag};
use super::*;

async fn found(target: &Target, token: &str) -> Node {
    let mut node = Node::start(target, token, SHORT, &[ARCHIVE_ID.into()]).await;
    node.put_segment("/first").await;
    node
}

/// The cluster that a restore of `original` makes, with its first backup.
async fn restored(original: &Node, token: &str, is_in_place: bool) -> Node {
    let id = original.setup.member.cluster_id();
    let superseded =
        Vec::from_iter(is_in_place.then(|| json!({"cluster_id": id, "peer_urls": []})));
    let lineage = json!({"ancestors": [id], "superseded": superseded});
    let target = &original.setup.target;
    let mut node = Node::start_with(target, token, SHORT, &original.writes, Some(lineage)).await;
    node.put_segment(&format!("/{token}")).await;
    node
}

/// Takes a backup, applies retention, and returns the folders that are left.
async fn prune(node: &mut Node) -> Vec<String> {
    node.back_up().await;
    prune::run(&node.context).await.unwrap();
    let mut folders = node.setup.target.folders().await.unwrap();
    folders.sort();
    folders
}

fn names(nodes: &[&Node]) -> Vec<String> {
    let mut names = Vec::from_iter(nodes.iter().map(|node| node.context.name.clone()));
    names.sort();
    names
}

#[tokio::test]
async fn a_restore_in_place_supersedes_what_followers_write_for_a_moment() {
    let (_dir, target) = directory();
    let mut old = found(&target, "test").await;
    let mut new = restored(&old, "new", true).await;
    old.put_segment("/late").await;
    old.back_up().await;
    new.assert_is_latest().await;
    // A majority that has not followed.
    for number in 0..GRACE_SEGMENTS {
        old.put_segment(&format!("/{number}")).await;
    }
    assert_has(&new.latest_error().await, "several clusters");
    new.back_up().await;
    new.assert_is_latest().await;
    assert_eq!(prune(&mut new).await, names(&[&new]));
}

#[tokio::test]
async fn an_original_that_goes_on_is_neither_superseded_nor_deleted() {
    let (dir, target) = directory();
    let mut original = found(&target, "test").await;
    let mut copy = restored(&original, "copy", false).await;
    copy.assert_is_latest().await;
    original.put_segment("/still-running").await;
    let folder = dir.path().join(&original.context.name);
    let before = files(&folder);
    for _ in 0..2 {
        prune(&mut copy).await;
        assert_has(&copy.latest_error().await, "several clusters");
    }
    // Nor by a later generation of the copy.
    fs::write(copy.context.timeline.segments.path(&segment_name(9)), "").unwrap();
    assert_eq!(prune(&mut copy).await, names(&[&original, &copy]));
    assert_eq!((copy.context.generation, files(&folder)), (1, before));
    assert_eq!(prune(&mut original).await, names(&[&original, &copy]));
}

#[tokio::test]
async fn retention_deletes_ancestors_but_no_other_cluster() {
    let (_dir, target) = directory();
    let lost = found(&target, "test").await;
    let sibling = restored(&lost, "sibling", false).await;
    let mut first = restored(&lost, "first", false).await;
    first.back_up().await;
    let mut second = restored(&first, "second", false).await;
    second.assert_is_latest().await;
    assert_eq!(prune(&mut second).await, names(&[&sibling, &second]));
}

#[tokio::test]
async fn a_superseded_timeline_is_kept_as_long_as_its_own_settings_say() {
    let (_dir, target) = directory();
    let old = Node::found(&target).await;
    let mut new = restored(&old, "new", true).await;
    assert_eq!(prune(&mut new).await, names(&[&old, &new]));
}

#[tokio::test]
async fn either_side_of_a_split_becomes_the_latest_with_its_next_backup() {
    let (_dir, target) = directory();
    let mut one = Node::found(&target).await;
    let mut other = one.fork(1).await;
    one.put_segment("/one").await;
    other.put_segment("/other").await;
    for _ in 0..2 {
        one.put_segment("/one").await;
        one.back_up().await;
        one.assert_is_latest().await;
        other.put_segment("/other").await;
        assert_has(&one.latest_error().await, "several clusters");
        other.back_up().await;
        other.assert_is_latest().await;
    }
}

#[tokio::test]
async fn the_date_does_not_decide() {
    let (_dir, target) = directory();
    let mut old = Node::found(&target).await;
    let mut new = restored(&old, "new", true).await;
    // As if the clock of the old cluster had been a year ahead.
    let mut record = old.context.read_backups().await.unwrap().good.remove(0);
    record.time += Duration::from_secs(365 * 86_400);
    let json = tag::encode(&record, &timeline::record_name(&record.file), &secret("1"));
    fs::write(old.record(&record), json.unwrap()).unwrap();
    old.put_segment("/late").await;
    new.put_segment("/new").await;
    new.assert_is_latest().await;
}

#[tokio::test]
async fn timelines_of_release_0_3_are_ordered_by_time() {
    let (dir, target) = directory();
    let mut old = found(&target, "test").await;
    let new = restored(&old, "new", true).await;
    old.put_segment("/late").await;
    let mut records = files(dir.path());
    records.retain(|path| path.extension().is_some_and(|kind| kind == "json"));
    records.iter().for_each(|record| strip_tag(record));
    let request = Request {
        point: Point::Latest,
        allows_unauthenticated: true,
    };
    assert_eq!(
        restore(&target, request, &secret("1")).await.unwrap().keys,
        new.keys()
    );
}

#[tokio::test]
async fn a_backup_is_due_once_the_other_side_of_a_split_is_quiet() {
    let (_dir, target) = directory();
    let mut one = Node::found(&target).await;
    let mut other = one.fork(1).await;
    one.put_segment("/one").await;
    other.put_segment("/other").await;
    let (mut renewal, mut now) = (claims::Renewal::default(), std::time::Instant::now());
    let mut is_due = async |node: &Node| {
        now += Duration::from_secs(60);
        let backups = node.context.read_backups().await.unwrap();
        renewal
            .is_due(&node.context, backups.good.last(), now)
            .await
    };
    assert!(!is_due(&one).await);
    other.put_segment("/other").await;
    assert!(!is_due(&one).await);
    assert!(is_due(&one).await);
    one.back_up().await;
    assert!(!is_due(&one).await && !is_due(&one).await);
    one.assert_is_latest().await;
}

#[tokio::test]
async fn the_changes_of_a_drill_are_not_those_of_its_original() {
    let (_dir, target) = directory();
    let mut original = found(&target, "original").await;
    let after = original.setup.member.mvcc().revision();
    original.put_segment("/second").await;
    let mut drill = restored(&original, "drill", false).await;
    for key in ["/drill-1", "/drill-2"] {
        drill.put_segment(key).await;
    }
    original.put_segment("/went-on").await;
    let mut keys = Vec::new();
    let visit = async |change: crate::archive::Change| keys.push(change.entry.key);
    let secret = &original.setup.secret;
    crate::archive::history(&target, secret, after, |_| true, visit)
        .await
        .unwrap();
    assert_eq!(keys, ["/second", "/went-on"]);
}

#[tokio::test]
async fn a_new_generation_is_not_the_latest_once_the_masters_go_on_in_the_earlier_one() {
    let (_dir, target) = directory();
    let mut old = Node::found(&target).await;
    let mut new = old.fork(1).await;
    old.put_segment("/old").await;
    new.put_segment("/new").await;
    new.assert_is_latest().await;
    old.put_segment("/later").await;
    // As if it was written ten seconds after the end of the new generation.
    let (path, context) = (
        old.context.timeline.segments.path(&segment_name(2)),
        &old.context,
    );
    let (mut header, body) =
        segment::decode(2, &fs::read(&path).unwrap(), &context.name, &context.cipher).unwrap();
    header.time_micros += 10_000_000;
    let later = segment::encode(&header, &body, &context.name, &context.cipher);
    fs::write(path, later.unwrap()).unwrap();
    assert_has(&new.latest_error().await, "several clusters");
}

#[tokio::test]
async fn a_folder_without_a_readable_record_holds_no_point_before_its_backups() {
    let (_dir, target) = directory();
    let mut old = Node::found(&target).await;
    let (revision, keys) = (old.put_segment("/a").await, old.keys());
    let time = Timestamp::now();
    old.put_segment("/b").await;
    let new = restored(&old, "new", true).await;
    for record in new.context.read_backups().await.unwrap().good {
        fs::write(new.record(&record), "damaged").unwrap();
    }
    for point in [Point::Revision(revision), Point::Time(time)] {
        assert_eq!(
            restore(&target, point, &secret("1")).await.unwrap().keys,
            keys
        );
    }
}

#[tokio::test]
async fn a_copy_deletes_no_folder_of_an_original_that_goes_on() {
    let (_dir, target) = directory();
    let lost = found(&target, "test").await;
    let mut original = restored(&lost, "original", true).await;
    let mut copy = restored(&original, "copy", false).await;
    original.put_segment("/still-running").await;
    copy.back_up().await;
    assert_eq!(prune(&mut copy).await, names(&[&lost, &original, &copy]));
}
