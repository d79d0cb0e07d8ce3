//! Writes: of several that expect the same, one happens; and each happens once, whatever becomes of answers.

use apiserver_storage::{Along, WriteError};
use futures::future::join_all;
use tokio::time::Instant;

use super::{World, changes, count, map, revision, told};
use crate::testing::PATIENCE;

pub(super) async fn are_as_promised(world: &World) {
    of_two_writers_one_is_refused(world).await;
    patches_of_many_writers_all_count(world).await;
    deletions_have_preconditions(world).await;
    a_transaction_happens_as_a_whole_or_not_at_all(world).await;
    a_write_whose_answer_is_lost_happens_once(world).await;
    concurrent_creates_fill_a_quota_exactly(world).await;
}

/// Quotas are the one use of nested transactions with compares, and of compares of versions and values.
async fn concurrent_creates_fill_a_quota_exactly(world: &World) {
    let maps = world.maps("limited").await;
    let quotas = "/api/v1/namespaces/limited/resourcequotas";
    let quota = r#"{"metadata":{"name":"q"},"spec":{"hard":{"configmaps":"70"}}}"#;
    world.one.create(quotas, quota).await.ok();
    let path = format!("{quotas}/q/status");
    let status = r#"{"status":{"hard":{"configmaps":"70"},"used":{"configmaps":"0"}}}"#;
    world.one.ask("PATCH", &path, status).await.ok();
    // As upstream, a server enforces a quota once its cache has the status.
    for server in [&world.one, &world.two] {
        let cache = &server.api.storage.cache;
        cache.catch_up(Instant::now() + PATIENCE).await.unwrap();
    }
    let creates = (0..90).map(async |at: usize| {
        let server = [&world.one, &world.two][at % 2];
        server.create(&maps, &map(&format!("m{at}"), 0)).await.code
    });
    let mut codes = join_all(creates).await;
    codes.sort_unstable();
    assert_eq!(codes, [[201; 70].as_slice(), &[403; 20]].concat());
    let quota = world.one.ask("GET", &path, "").await.ok();
    assert_eq!(quota.root().text(&["status", "used", "configmaps"]), "70");
}

async fn of_two_writers_one_is_refused(world: &World) {
    let maps = world.maps("rivals").await;
    let one = format!("{maps}/a");
    // Who puts what is there already would write nothing, and be right.
    for (method, path, wanted, counts) in [
        ("POST", &maps, [201, 409], [1, 2]),
        ("PUT", &one, [200, 409], [3, 4]),
    ] {
        let found = world.one.ask("GET", &one, "").await;
        let found = revision(found.doc.root());
        let body = |count| match found {
            0 => map("a", count),
            found => {
                map("a", count).replacen('}', &format!(r#","resourceVersion":"{found}"}}"#), 1)
            }
        };
        let [first, second] = counts.map(body);
        let (first, second) = tokio::join!(
            world.one.ask(method, path, &first),
            world.two.ask(method, path, &second),
        );
        let mut codes = [first.code, second.code];
        codes.sort_unstable();
        assert_eq!(codes, wanted, "{}\n{}", first.doc, second.doc);
        let done = counts[usize::from(first.code == 409)];
        let found = world.two.ask("GET", &one, "").await.ok();
        assert_eq!(count(found.root()), done, "the refused one was written");
    }
}

async fn patches_of_many_writers_all_count(world: &World) {
    let maps = world.maps("together-they").await;
    world.one.create(&maps, &map("a", 1)).await.ok();
    let path = format!("{maps}/a");
    let patch = async |at: usize| {
        let server = [&world.one, &world.two][at % 2];
        let body = format!(r#"{{"data":{{"of-{at}":"x"}}}}"#);
        server.ask("PATCH", &path, &body).await.ok();
    };
    join_all((0..8).map(patch)).await;
    let found = world.one.ask("GET", &path, "").await.ok();
    assert_eq!(found.root().get("data").map(|data| data.len()), Some(9));
}

async fn deletions_have_preconditions(world: &World) {
    let maps = world.maps("conditions").await;
    let made = world.one.create(&maps, &map("a", 1)).await.ok();
    let path = format!("{maps}/a");
    world.one.ask("PATCH", &path, &map("a", 2)).await.ok();
    let (uid, old) = (
        made.root().text(&["metadata", "uid"]),
        revision(made.root()),
    );
    for (condition, code) in [
        (r#""uid":"another""#.to_string(), 409),
        (format!(r#""resourceVersion":"{old}""#), 409),
        (format!(r#""uid":"{uid}""#), 200),
    ] {
        let options = format!(r#"{{"preconditions":{{{condition}}}}}"#);
        let answer = world.two.ask("DELETE", &path, &options).await;
        assert_eq!(answer.code, code, "{condition}: {}", answer.doc);
    }
}

async fn a_transaction_happens_as_a_whole_or_not_at_all(world: &World) {
    let writer = &world.one.api.storage.writer;
    let deadline = Instant::now() + PATIENCE;
    let put = async |expected, along: &Along| {
        writer
            .put(
                "/registry/suite/a",
                expected,
                b"a".to_vec(),
                along,
                deadline,
            )
            .await
    };
    let mut along = Along::default();
    along.needs("/registry/suite/b", 0);
    along.puts("/registry/suite/b", "b");
    let first = put(0, &along).await.unwrap();
    let other = writer.read("/registry/suite/b", deadline).await.unwrap();
    assert_eq!(other.unwrap().mod_revision.unsigned_abs(), first);
    // The object is as expected, but what it needs is not.
    assert_eq!(put(first, &along).await, Err(WriteError::Needs));
    match put(0, &Along::default()).await {
        Err(WriteError::Changed(Some(found))) => assert_eq!(found.value, "a"),
        other => panic!("{other:?}"),
    }
    let found = writer.read("/registry/suite/a", deadline).await.unwrap();
    assert_eq!(found.unwrap().mod_revision.unsigned_abs(), first);
}

async fn a_write_whose_answer_is_lost_happens_once(world: &World) {
    let maps = world.maps("lost").await;
    let path = format!("{maps}/a");
    let (server, losses) = world.two.another_with_losses("three").await;
    let list = server.ask("GET", &maps, "").await.ok();
    for (method, path, body) in [
        ("POST", &maps, map("a", 1)),
        ("PATCH", &path, map("a", 2)),
        ("DELETE", &path, String::new()),
    ] {
        losses.lose("/lost/a");
        server.ask(method, path, &body).await.ok();
    }
    let since = format!("resourceVersion={}", revision(list.root()));
    let seen = told(&world.one, &maps, &since).await;
    let once = ["ADDED", "MODIFIED", "DELETED"].map(|kind| (kind, "a"));
    assert_eq!(changes(&seen[..3]), once);
    assert_eq!(changes(&seen[3..]), [("BOOKMARK", "")]);
    // Somebody else replaces what the first attempt wrote: that is not written again.
    server.create(&maps, &map("a", 1)).await.ok();
    losses.lose_and_change("/lost/a", (r#""count":"1""#, r#""count":"7""#));
    let patch = r#"{"data":{"b":"x"}}"#;
    let patched = server.ask("PATCH", &path, patch).await.ok();
    assert_eq!(count(patched.root()), 1, "{patched}");
    let found = world.one.ask("GET", &path, "").await.ok();
    assert_eq!(count(found.root()), 7, "{found}");
    assert_eq!(found.root().text(&["data", "b"]), "x");
}
