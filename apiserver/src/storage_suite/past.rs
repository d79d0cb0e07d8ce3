//! The past: how far it reaches, and what becomes of those who come from before.

use http_body_util::BodyExt;
use raft_store::pb::etcdserverpb::CompactionRequest;

use super::{World, changes, events, items, map, revision, token, told};
use crate::testing::Server;

/// What is forgotten here is forgotten for whatever runs after it.
pub(super) async fn is_as_promised(world: &World) {
    a_server_that_starts_knows_the_past(world).await;
    who_misses_a_compaction_starts_anew(world).await;
    a_lost_answer_is_found_though_the_object_is_older(world).await;
    what_is_compacted_is_gone_from_servers_that_start(world).await;
}

async fn a_server_that_starts_knows_the_past(world: &World) {
    let maps = world.maps("past").await;
    let one = format!("{maps}/a");
    let made = world.one.create(&maps, &map("a", 1)).await.ok();
    let since = format!("resourceVersion={}", revision(made.root()));
    world.one.ask("PATCH", &one, &map("a", 2)).await.ok();
    world.one.ask("DELETE", &one, "").await.ok();
    let three = Server::over(world.stores.at(2), "three", ()).await;
    let seen = told(&three, &maps, &since).await;
    assert_eq!(changes(&seen[..2]), [("MODIFIED", "a"), ("DELETED", "a")]);
    let then = format!("{maps}?{since}&resourceVersionMatch=Exact");
    let then = three.ask("GET", &then, "").await.ok();
    assert_eq!(items(&then), [("a", 1)]);
}

/// Forgets everything before now.
async fn compact(world: &World) {
    let store = world.one.store();
    let request = CompactionRequest {
        revision: store.progress().await.unwrap(),
        physical: false,
    };
    store.compact(request).await.unwrap();
}

async fn a_lost_answer_is_found_though_the_object_is_older(world: &World) {
    let maps = world.maps("older").await;
    world.one.create(&maps, &map("old", 1)).await.ok();
    world.one.create(&maps, &map("newer", 1)).await.ok();
    compact(world).await;
    let (three, losses) = world.two.another_with_losses("three").await;
    losses.lose("/older/old");
    let old = format!("{maps}/old");
    three.ask("PATCH", &old, &map("old", 2)).await.ok();
}

async fn who_misses_a_compaction_starts_anew(world: &World) {
    let maps = world.maps("missed").await;
    let (three, losses) = world.one.another_with_losses("three").await;
    let made = world.one.create(&maps, &map("a", 1)).await.ok();
    let since = format!("resourceVersion={}", revision(made.root()));
    let watched = told(&three, &maps, &since).await;
    assert_eq!(changes(&watched), [("BOOKMARK", "")]);
    let mut open = three.watch(&format!("{maps}?watch=true&{since}")).await;
    losses.silence(true);
    world.one.ask("DELETE", &format!("{maps}/a"), "").await.ok();
    world.one.create(&maps, &map("b", 1)).await.ok();
    compact(world).await;
    losses.silence(false);
    let list = three.ask("GET", &maps, "").await.ok();
    assert_eq!(items(&list), [("b", 1)]);
    // What was deleted meanwhile is not known: watches end, and none goes on from before.
    let end = open.frame().await.unwrap().unwrap();
    let end = events(&end.into_data().unwrap());
    assert_eq!(changes(&end), [("ERROR", "")]);
    let seen = told(&three, &maps, &since).await;
    assert_eq!(changes(&seen), [("ERROR", "")]);
    let since = format!("resourceVersion={}", revision(list.root()));
    let seen = told(&three, &maps, &since).await;
    assert_eq!(changes(&seen), [("BOOKMARK", "")]);
}

async fn what_is_compacted_is_gone_from_servers_that_start(world: &World) {
    let maps = world.maps("gone").await;
    for at in 0..3 {
        let map = map(&format!("m{at}"), at);
        world.one.create(&maps, &map).await.ok();
    }
    let first = format!("{maps}?limit=1");
    let first = world.one.ask("GET", &first, "").await.ok();
    let since = format!("resourceVersion={}", revision(first.root()));
    let gone = format!("{maps}/m1");
    world.one.ask("DELETE", &gone, "").await.ok();
    compact(world).await;
    let three = Server::over(world.stores.at(2), "three", ()).await;
    let then = format!("{maps}?{since}&resourceVersionMatch=Exact");
    let then = three.ask("GET", &then, "").await;
    let expired = "The resourceVersion for the provided list is too old.";
    assert_eq!(then.refusal(), (410, expired));
    let seen = told(&three, &maps, &since).await;
    assert_eq!(changes(&seen), [("ERROR", "")]);
    // Whoever was in the middle of a list may go on with what there is now.
    let next = format!("{maps}?limit=5&continue={}", token(&first));
    let next = three.ask("GET", &next, "").await;
    assert_eq!(next.refusal().0, 410);
    let next = format!("{maps}?limit=5&continue={}", token(&next.doc));
    let next = three.ask("GET", &next, "").await.ok();
    assert_eq!(items(&next), [("m2", 2)]);
    // Servers that knew it before still do.
    let seen = told(&world.two, &maps, &since).await;
    assert_eq!(changes(&seen), [("DELETED", "m1"), ("BOOKMARK", "")]);
}
