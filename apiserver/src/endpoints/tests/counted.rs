//! What `/metrics` tells of requests, under the names and labels that dashboards for upstream ask for.

use http::Request;
use http_body_util::BodyExt;

use super::{call, whole};
use crate::controllers::bootstrap::myself;
use crate::testing::Server;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const RESOURCE: &str = r#"group="",version="v1",resource="secrets""#;

async fn assert_shown(server: &Server, samples: &[String]) {
    let answer = call(server, myself(), Request::get("/metrics"), "").await;
    let page = whole(answer.into_body()).await;
    let page = String::from_utf8_lossy(&page);
    for sample in samples {
        assert!(page.contains(&format!("\n{sample}\n")), "{sample}\n{page}");
    }
}

fn place(scope: &str) -> String {
    format!(r#"{RESOURCE},subresource="",scope="{scope}",component="apiserver""#)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_are_counted_under_upstreams_labels() {
    let server = Server::start().await;
    let secret = r#"{"apiVersion":"v1","kind":"Secret","metadata":{"name":"a"}}"#;
    let mut samples = Vec::new();
    for (method, rest, verb, dry_run, scope, code) in [
        ("POST", "?dryRun=All", "POST", "All", "resource", 201),
        ("POST", "", "POST", "", "resource", 201),
        ("PATCH", "/a?fieldManager=m", "APPLY", "", "resource", 200),
        ("GET", "/b", "GET", "", "resource", 404),
        ("GET", "", "LIST", "", "namespace", 200),
        ("DELETE", "", "DELETE", "", "namespace", 200),
    ] {
        let (media_type, body) = match method {
            "POST" => ("application/json", secret),
            "PATCH" => ("application/apply-patch+yaml", secret),
            _ => ("application/json", ""),
        };
        let request = Request::builder()
            .method(method)
            .uri(format!("{SECRETS}{rest}"));
        let request = request.header("content-type", media_type);
        whole(call(&server, myself(), request, body).await.into_body()).await;
        let of = format!(r#"verb="{verb}",dry_run="{dry_run}",{}"#, place(scope));
        samples.extend([
            format!(r#"apiserver_request_total{{{of},code="{code}"}} 1"#),
            format!("apiserver_request_duration_seconds_count{{{of}}} 1"),
        ]);
    }
    let list = format!(r#"verb="LIST",{}"#, place("namespace"));
    samples.extend([
        format!("apiserver_response_sizes_count{{{list}}} 1"),
        format!("apiserver_request_sli_duration_seconds_count{{{list}}} 1"),
        // That for the page itself.
        r#"apiserver_current_inflight_requests{request_kind="readOnly"} 1"#.to_string(),
    ]);
    assert_shown(&server, &samples).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_and_what_they_tell_are_counted() {
    let server = Server::start().await;
    server
        .create(SECRETS, r#"{"metadata":{"name":"a"}}"#)
        .await
        .ok();
    let path = "/api/v1/secrets?watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan\
        &allowWatchBookmarks=true";
    let mut watch = call(&server, myself(), Request::get(path), "").await;
    watch.body_mut().frame().await.unwrap().unwrap();
    let of = place("cluster");
    let open = format!(r#"apiserver_longrunning_requests{{verb="WATCH",{of}}}"#);
    let samples = [
        format!("{open} 1"),
        format!(r#"apiserver_watch_list_duration_seconds_count{{{RESOURCE},scope="cluster"}} 1"#),
        r#"apiserver_storage_events_received_total{group="",resource="secrets"} 1"#.to_string(),
        r#"apiserver_storage_objects{resource="secrets"} 1"#.to_string(),
    ];
    assert_shown(&server, &samples).await;
    drop(watch);
    assert_shown(&server, &[format!("{open} 0")]).await;
}
