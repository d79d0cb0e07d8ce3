//! Watches: nothing is lost or seen twice.

use apiserver_storage::Along;
use http_body_util::BodyExt;
use raft_store::pb::etcdserverpb::PutRequest;
use tokio::time::{Instant, timeout};

use super::{World, changes, events, map, revision, told};
use crate::testing::PATIENCE;

pub(super) async fn are_as_promised(world: &World) {
    whoever_knows_nothing_is_told_what_there_is(world).await;
    a_watch_list_begins_with_what_there_is(world).await;
    who_leaves_a_selection_is_deleted_from_it(world).await;
    changes_of_one_revision_are_all_told(world).await;
    whatever_is_written_moves_bookmarks_on(world).await;
    a_watch_of_a_namespace_outlasts_the_changes_of_others(world).await;
}

async fn whoever_knows_nothing_is_told_what_there_is(world: &World) {
    let maps = world.maps("unknown").await;
    world.one.create(&maps, &map("a", 1)).await.ok();
    world.one.create(&maps, &map("b", 1)).await.ok();
    let b = format!("{maps}/b");
    world.one.ask("DELETE", &b, "").await.ok();
    // A watch that is about to end says how far it is.
    for query in ["timeoutSeconds=1", "timeoutSeconds=1&resourceVersion=0"] {
        let seen = told(&world.two, &maps, query).await;
        assert_eq!(changes(&seen), [("ADDED", "a"), ("BOOKMARK", "")]);
    }
}

async fn a_watch_list_begins_with_what_there_is(world: &World) {
    let maps = world.maps("initial").await;
    for name in ["a", "b"] {
        world.one.create(&maps, &map(name, 1)).await.ok();
    }
    let query = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan";
    let initial = told(&world.two, &maps, query).await;
    let whole = [("ADDED", "a"), ("ADDED", "b"), ("BOOKMARK", "")];
    assert_eq!(changes(&initial), whole);
    // Whoever goes on from the bookmark at another server misses nothing.
    world.two.create(&maps, &map("c", 1)).await.ok();
    let later = format!("resourceVersion={}", initial[2].revision);
    let later = told(&world.one, &maps, &later).await;
    assert_eq!(changes(&later), [("ADDED", "c"), ("BOOKMARK", "")]);
    let rest = format!("resourceVersion={}", later[1].revision);
    let rest = told(&world.two, &maps, &rest).await;
    assert_eq!(changes(&rest), [("BOOKMARK", "")]);
}

async fn who_leaves_a_selection_is_deleted_from_it(world: &World) {
    let maps = world.maps("selected").await;
    let made = world.one.create(&maps, &map("a", 1)).await.ok();
    let since = format!("resourceVersion={}", revision(made.root()));
    let one = format!("{maps}/a");
    for odd in [1, 0] {
        let labels = format!(r#"{{"metadata":{{"labels":{{"odd":"{odd}"}}}}}}"#);
        world.one.ask("PATCH", &one, &labels).await.ok();
    }
    world.one.ask("DELETE", &one, "").await.ok();
    let odd = format!("{since}&labelSelector=odd%3D1");
    let seen = told(&world.two, &maps, &odd).await;
    let whole = [("ADDED", "a"), ("DELETED", "a"), ("BOOKMARK", "")];
    assert_eq!(changes(&seen), whole);
    // A deletion has a version of its own.
    assert!(seen[1].revision > seen[0].revision, "{seen:?}");
    let named = format!("{since}&fieldSelector=metadata.name%3Da");
    let seen = told(&world.two, &maps, &named).await;
    let whole = ["MODIFIED", "MODIFIED", "DELETED"].map(|kind| (kind, "a"));
    assert_eq!(changes(&seen[..3]), whole);
}

/// Leases delete their events together, and a service brings several addresses.
async fn changes_of_one_revision_are_all_told(world: &World) {
    let maps = world.maps("together").await;
    let mut made = Vec::new();
    for name in ["a", "b", "c"] {
        let doc = world.one.create(&maps, &map(name, 1)).await.ok();
        made.push(revision(doc.root()));
    }
    let key = |name: &str| format!("/registry/configmaps/together/{name}");
    let mut along = Along::default();
    along.deletes(key("b"));
    along.deletes(key("c"));
    let writer = &world.one.api.storage.writer;
    let deadline = Instant::now() + PATIENCE;
    let done = writer.delete(&key("a"), made[0], &along, deadline).await;
    let at = done.unwrap();
    let seen = told(&world.two, &maps, &format!("resourceVersion={}", made[2])).await;
    let whole = ["a", "b", "c"].map(|name| ("DELETED", name));
    assert_eq!(changes(&seen[..3]), whole);
    assert!(seen.iter().all(|event| event.revision >= at), "{seen:?}");
    // Whoever knows that revision knows all of it.
    let seen = told(&world.two, &maps, &format!("resourceVersion={at}")).await;
    assert_eq!(changes(&seen), [("BOOKMARK", "")]);
}

/// A watch of what never changes would else begin in a past that is gone.
async fn whatever_is_written_moves_bookmarks_on(world: &World) {
    let maps = world.maps("idle").await;
    let list = world.two.ask("GET", &maps, "").await.ok();
    let put = PutRequest {
        key: "elsewhere".into(),
        ..PutRequest::default()
    };
    let put = world.one.store().put(put, Default::default()).await;
    let written = put.unwrap().header.unwrap().revision.unsigned_abs();
    let since = format!("resourceVersion={}", revision(list.root()));
    let seen = told(&world.two, &maps, &since).await;
    assert_eq!(changes(&seen), [("BOOKMARK", "")]);
    assert!(seen[0].revision >= written, "{seen:?}");
}

async fn a_watch_of_a_namespace_outlasts_the_changes_of_others(world: &World) {
    let (quiet, busy) = (world.maps("quiet").await, world.maps("busy").await);
    let list = world.one.ask("GET", &quiet, "").await.ok();
    let since = format!("resourceVersion={}", revision(list.root()));
    let collection = world.one.api.storage.collection("", "configmaps").unwrap();
    let watchers_of_busy = collection.watchers("busy");
    let mut open = Vec::new();
    for selection in [
        format!("{quiet}?"),
        "/api/v1/configmaps?fieldSelector=metadata.namespace%3Dquiet&".to_string(),
    ] {
        let path = format!("{selection}watch=true&allowWatchBookmarks=true&{since}");
        open.push(world.one.watch(&path).await);
    }
    assert_eq!(collection.watchers("busy"), watchers_of_busy);

    let written = world.one.create(&busy, &map("a", 1)).await.ok();
    world.one.ask("GET", &busy, "").await.ok();
    collection.trim(0);
    assert_eq!(
        changes(&told(&world.one, &busy, &since).await),
        [("ERROR", "")]
    );
    assert_eq!(
        changes(&told(&world.one, &quiet, &since).await),
        [("BOOKMARK", "")]
    );
    let mut next = async || {
        let mut all = Vec::new();
        for body in &mut open {
            let frame = timeout(PATIENCE, body.frame()).await.unwrap();
            all.extend(events(&frame.unwrap().unwrap().into_data().unwrap()));
        }
        all
    };
    // The streams are first read now, so their first bookmarks cover the write that the ring has dropped.
    let seen = next().await;
    assert_eq!(changes(&seen), [("BOOKMARK", ""); 2]);
    assert!(
        seen.iter()
            .all(|one| one.revision >= revision(written.root())),
        "{seen:?}"
    );
    world.one.create(&quiet, &map("b", 1)).await.ok();
    assert_eq!(changes(&next().await), [("ADDED", "b"); 2]);
}
