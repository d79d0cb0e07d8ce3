//! Lists and pages: which state they show.

use api::doc::Node;
use api::page::Continue;

use super::{World, changes, items, map, revision, token, told};
use crate::testing::Server;

pub(super) async fn are_as_promised(world: &World) {
    are_as_fresh_as_they_say(world).await;
    end_with_their_namespace(world).await;
    show_one_state_on_all_pages(world).await;
}

async fn are_as_fresh_as_they_say(world: &World) {
    let maps = world.maps("fresh").await;
    let one = format!("{maps}/a");
    let first = world.one.create(&maps, &map("a", 1)).await.ok();
    let first = revision(first.root());
    let mut last = first;
    for count in 2..=20 {
        let made = world.one.ask("PATCH", &one, &map("a", count)).await.ok();
        last = revision(made.root());
        let found = world.two.ask("GET", &one, "").await.ok();
        assert_eq!(revision(found.root()), last, "not the latest one");
        let listed = world.two.ask("GET", &maps, "").await.ok();
        assert_eq!(items(&listed), [("a", count)]);
        assert!(revision(listed.root()) >= last);
    }
    world.one.create(&maps, &map("b", 1)).await.ok();
    let read = async |path: &str, query: &str| {
        let path = format!("{path}?{query}");
        world.two.ask("GET", &path, "").await.ok()
    };
    let then = format!("resourceVersion={first}");
    for (query, wanted) in [
        (format!("{then}&resourceVersionMatch=Exact"), vec![("a", 1)]),
        (format!("{then}&limit=5"), vec![("a", 1)]),
        (
            format!("resourceVersion={last}&resourceVersionMatch=Exact"),
            vec![("a", 20)],
        ),
        (String::new(), vec![("a", 20), ("b", 1)]),
    ] {
        assert_eq!(items(&read(&maps, &query).await), wanted, "{query}");
    }
    let not_older = format!("{then}&resourceVersionMatch=NotOlderThan");
    for query in ["resourceVersion=0", &then, &not_older] {
        for path in [&maps, &one] {
            let found = revision(read(path, query).await.root());
            assert!(found >= first, "{path}?{query}: {found}");
        }
    }
}

async fn end_with_their_namespace(world: &World) {
    let (near, nearby) = (world.maps("near").await, world.maps("near-by").await);
    let made = world.one.create(&near, &map("a", 1)).await.ok();
    world.one.create(&nearby, &map("a", 2)).await.ok();
    let listed = world.two.ask("GET", &near, "").await.ok();
    assert_eq!(items(&listed), [("a", 1)]);
    let since = format!("resourceVersion={}", revision(made.root()));
    let seen = told(&world.two, &near, &since).await;
    assert_eq!(changes(&seen), [("BOOKMARK", "")]);
}

async fn show_one_state_on_all_pages(world: &World) {
    let maps = world.maps("pages").await;
    for at in 0..6 {
        let map = map(&format!("m{at}"), at);
        world.one.create(&maps, &map).await.ok();
    }
    let page = async |server: &Server, query: &str| {
        let path = format!("{maps}?limit=2{query}");
        server.ask("GET", &path, "").await.ok()
    };
    let first = page(&world.one, "").await;
    assert_eq!(items(&first), [("m0", 0), ("m1", 1)]);
    let remaining = first.root().path(&["metadata", "remainingItemCount"]);
    assert_eq!(remaining.and_then(Node::as_i64), Some(4));
    let selected = page(&world.one, "&fieldSelector=metadata.name%21%3Dm1").await;
    assert_eq!(items(&selected), [("m0", 0), ("m2", 2)]);
    let remaining = selected.root().path(&["metadata", "remainingItemCount"]);
    assert!(remaining.is_none(), "nobody has counted");
    // What happens meanwhile is not in the next pages, wherever they are asked for.
    let delete = async |name: &str| {
        let path = format!("{maps}/{name}");
        world.one.ask("DELETE", &path, "").await.ok();
    };
    delete("m3").await;
    world.one.create(&maps, &map("m15", 0)).await.ok();
    let second = page(&world.two, &format!("&continue={}", token(&first))).await;
    assert_eq!(items(&second), [("m2", 2), ("m3", 3)]);
    assert_eq!(revision(second.root()), revision(first.root()));
    let third = page(&world.one, &format!("&continue={}", token(&second))).await;
    assert_eq!(items(&third), [("m4", 4), ("m5", 5)]);
    assert_eq!(token(&third), "");
    // Who goes on without consistency stays with the state that the next page shows.
    let present = Continue {
        resource_version: None,
        start: "m1".to_string(),
    };
    let present = page(&world.two, &format!("&continue={}", present.encode())).await;
    assert_eq!(items(&present), [("m1", 1), ("m15", 0)]);
    delete("m4").await;
    let rest = page(&world.two, &format!("&continue={}", token(&present))).await;
    assert_eq!(items(&rest), [("m2", 2), ("m4", 4)]);
    assert_eq!(revision(rest.root()), revision(present.root()));
}
