//! What requests cost, and what their clients are told when seats, memory or time run out or the server ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use api::doc::Doc;
use apiserver_protocol::body::Body;
use apiserver_protocol::request::{Query, RequestInfo};
use apiserver_protocol::user::User;
use http::{Method, Request, Response};
use http_body_util::BodyExt;
use tokio::time::{Instant, timeout};
use tower::Service;

use super::{call, whole};
use crate::controllers::bootstrap::myself;
use crate::estimate::estimate;
use crate::instance::Inspection;
use crate::testing::{PATIENCE, Server, until};
use crate::tracking::Tracked;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

async fn get(server: &Server, path: &str) -> Response<Tracked> {
    call(server, User::new("anna", &[]), Request::get(path), "").await
}

async fn assert_told_to_come_again(answer: Response<Tracked>) {
    assert_eq!(answer.status(), 429);
    assert_eq!(answer.headers()["retry-after"], "1");
    let text = whole(answer.into_body()).await;
    assert_eq!(text, "Too many requests, please try again later.\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_that_take_bookmarks_get_a_last_one_when_the_server_ends() {
    let server = Server::start().await;
    let path = format!("{MAPS}?watch=1&labelSelector=wanted");
    let without = server.watch(&path).await;
    let with = server
        .watch(&format!("{path}&allowWatchBookmarks=true"))
        .await;
    // Not for them, so only a bookmark can tell that they are past it.
    let made = server
        .create(MAPS, r#"{"metadata":{"name":"a"}}"#)
        .await
        .ok();
    server.ask("GET", MAPS, "").await.ok();
    server.api.tasks.cancel();

    assert_eq!(whole(without).await, "");
    let lines = whole(with).await;
    let last = Doc::literal(String::from_utf8_lossy(&lines).lines().next_back().unwrap());
    assert_eq!(last.root().text(&["type"]), "BOOKMARK");
    let [made, told] = [made.root(), last.root().get("object").unwrap()].map(|object| {
        let version = object.text(&["metadata", "resourceVersion"]);
        version.parse::<u64>().unwrap()
    });
    let applied = server.api.storage.cache.applied();
    assert!((made..=applied).contains(&told), "{made}: {last}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_gets_no_seat_in_time_is_told_to_come_again() {
    let first = Server::start().await;
    let server = first.another_with("full", |parts| parts.seats = 0).await;
    let rejected = &server.api.metrics.flow_rejected;
    let late = rejected.of(&["global-default", "global-default", "time-out"]);
    // Until the stored levels are in force there is no queue, and the answer is the same.
    until("a request has waited in vain", || async {
        // Without a timeout of its own it would wait for 15 s.
        let answer = get(&server, "/version?timeout=100ms");
        let answer = timeout(Duration::from_secs(10), answer).await.unwrap();
        assert_told_to_come_again(answer).await;
        late.get() > 0
    })
    .await;
    let exempt = call(&server, myself(), Request::get("/version"), "").await;
    assert_eq!(exempt.status(), 200);
}

#[tokio::test]
async fn a_slow_reader_loses_its_seats_at_the_request_timeout_but_not_its_list() {
    let server = Server::start().await;
    let value = "x".repeat(200_000);
    for name in 0..5 {
        let map = format!(r#"{{"metadata":{{"name":"m{name}"}},"data":{{"k":"{value}"}}}}"#);
        server.create(MAPS, &map).await.ok();
    }
    let reader = User::new("system:kube-controller-manager", &[]);
    let list = || call(&server, reader.clone(), Request::get(MAPS), "");
    let level = ["workload-high", "kube-controller-manager"];
    let seats = server.api.metrics.flow_seats.of(&level);
    until("the stored levels are in force", || async {
        let response = list().await;
        response.status() == 200 && seats.get() > 0
    })
    .await;
    let mut body = list().await.into_body();
    body.frame().await.unwrap().unwrap();
    assert!(seats.get() > 0);
    tokio::time::pause();
    tokio::time::advance(server.api.request_timeout).await;
    tokio::time::resume();
    body.frame().await.unwrap().unwrap();
    assert_eq!(seats.get(), 0);
    assert!(whole(body).await.len() > 2 * value.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_lists_while_memory_is_short_is_told_to_come_again() {
    let first = Server::start().await;
    let server = first
        .another_with("short", |parts| parts.memory_limit = 1)
        .await;
    server.api.memory.look(&*server.api.seams.disk);
    assert_told_to_come_again(get(&server, MAPS).await).await;
    let master = call(&server, myself(), Request::get(MAPS), "").await;
    assert_eq!(master.status(), 200);
    let ended = &server.api.metrics.terminations;
    assert_eq!(ended.sum(&[("code", "429")]), 1);

    let large = "x".repeat(900_000);
    let large = format!(r#"{{"metadata":{{"name":"large"}},"data":{{"k":"{large}"}}}}"#);
    server.create(MAPS, &large).await.ok();
    for _ in 0..2000 {
        get(&server, MAPS).await;
    }
    let findings = server
        .api
        .inspections
        .findings(&server.api, Duration::ZERO, false)
        .await;
    let message = |code: &str| {
        &findings
            .iter()
            .find(|one| one.code == code)
            .unwrap()
            .message
    };
    assert!(
        message("memory").contains("The largest resources: configmaps ("),
        "{findings:?}"
    );
    assert!(
        message("throttling").contains("The busiest clients: anna ("),
        "{findings:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_inspection_that_fails_or_hangs_is_a_finding_and_runs_once_at_a_time() {
    let (server, runs) = (Server::start().await, Arc::new(AtomicUsize::new(0)));
    let (api, counter) = (&server.api, runs.clone());
    api.inspections
        .add(Inspection::new("a", async |_| Err("broken")));
    api.inspections.add(Inspection::new("b", move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
        std::future::pending::<Result<_, String>>()
    }));
    let ask = || api.inspections.findings(api, Duration::ZERO, false);
    let (findings, _) = tokio::join!(ask(), ask());
    let has = |message: &str| findings.iter().any(|one| one.message == message);
    assert!(has("cannot check a: broken"), "{findings:?}");
    assert!(has("cannot check b: no result within 4 s"), "{findings:?}");
    assert_eq!(runs.load(Ordering::Relaxed), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_cost_seats_by_the_bytes_that_they_read() {
    let server = Server::start().await;
    for (name, bytes) in [("a", 150_000), ("b", 300_000), ("c", 700_000)] {
        let value = "x".repeat(bytes);
        let body = format!(r#"{{"metadata":{{"name":"{name}"}},"data":{{"k":"{value}"}}}}"#);
        server.create(MAPS, &body).await.ok();
    }
    // Now the cache has them.
    server.ask("GET", &format!("{MAPS}?limit=1"), "").await.ok();
    for (path, asked, seats_max, seats) in [
        (MAPS, "limit=1", 100, 2),
        (MAPS, "limit=2", 100, 5),
        // What is streamed costs a megabyte.
        (MAPS, "", 100, 10),
        (MAPS, "", 3, 3),
        (MAPS, "fieldSelector=metadata.name%3Dc", 100, 1),
        (MAPS, "watch=1", 100, 10),
        (MAPS, "watch=1&resourceVersion=7", 100, 1),
        ("/api/v1/namespaces/empty/configmaps", "", 100, 1),
    ] {
        let query = Query::parse(asked);
        let info = RequestInfo::new(&Method::GET, path, &query);
        let work = estimate(&server.api, &info, &query, seats_max);
        assert_eq!(work.seats, seats, "{path}?{asked}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_ends_when_its_timeout_is_over() {
    let server = Server::start().await;
    let never = Body::pieces(futures::stream::pending());
    let request = Request::post(format!("{MAPS}?timeout=100ms"));
    let began = Instant::now();
    let answer = server.service(myself()).call(request.body(never).unwrap());
    // Without a timeout of its own it would have a minute.
    let Ok(answer) = timeout(PATIENCE, answer).await.unwrap();
    assert!(began.elapsed() >= Duration::from_millis(100));
    assert_eq!(answer.status(), 504);
    let status = whole(answer.into_body()).await;
    let status = Doc::literal(&String::from_utf8_lossy(&status));
    assert_eq!(status.root().text(&["reason"]), "Timeout");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_and_warnings_have_a_bound() {
    let server = Server::start().await;
    let many = |count, each: fn(usize) -> String| Vec::from_iter((0..count).map(each)).join(",");
    // Each error shows all owners.
    let owners = many(500, |at| {
        format!(r#"{{"apiVersion":"v1","kind":"Pod","name":"p","uid":"{at}","controller":true}}"#)
    });
    let body = format!(r#"{{"metadata":{{"name":"a","ownerReferences":[{owners}]}}}}"#);
    let refused = server.create(MAPS, &body).await;
    assert_eq!(refused.code, 422);
    assert!(refused.doc.to_string().len() < 1 << 20);

    let unknown = many(50, |at| format!(r#""{at:0300}":1"#));
    let body = format!(r#"{{"metadata":{{"name":"a"}},{unknown}}}"#);
    let lengths: Vec<_> = server
        .create(MAPS, &body)
        .await
        .warnings
        .iter()
        .map(String::len)
        .collect();
    assert_eq!(lengths, [256; 16]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_timeout_is_a_bad_request() {
    let server = Server::start().await;
    let refused = get(&server, &format!("{MAPS}?timeout=foo")).await;
    assert_eq!(refused.status(), 400);
    let status = Doc::literal(&String::from_utf8_lossy(&whole(refused.into_body()).await));
    let want = r#"invalid timeout specified in the request URL - time: invalid duration "foo""#;
    assert_eq!(status.root().text(&["message"]), want);
    assert_eq!(get(&server, "/version?timeout=5").await.status(), 400);
    for query in [
        "timeout=",
        "timeout=0",
        "timeout=-1s",
        "watch=1&timeout=foo",
    ] {
        let request = Request::get(format!("{MAPS}?{query}"));
        let answer = call(&server, myself(), request, "").await;
        assert_eq!(answer.status(), 200, "{query}");
    }
}
