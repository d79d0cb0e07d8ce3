//! A bucket that denies access to single objects, or to all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use axum::extract::{Query, State as Shared};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use seams::lock;

use super::node::Node;
use super::*;

#[derive(Default)]
struct Bucket {
    objects: BTreeMap<String, Bytes>,
    /// Objects whose keys contain this cannot be read.
    denied: Option<String>,
}

impl Bucket {
    fn list(&self, prefix: &str, has_delimiter: bool) -> String {
        let mut entries = BTreeSet::new();
        for (key, bytes) in &self.objects {
            let Some(rest) = key.strip_prefix(prefix) else {
                continue;
            };
            entries.insert(match rest.split_once('/').filter(|_| has_delimiter) {
                Some((folder, _)) => format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>"),
                None => format!(
                    "<Contents><Key>{key}</Key><Size>{}</Size><LastModified>2027-01-01T00:00:00Z</LastModified></Contents>",
                    bytes.len()
                ),
            });
        }
        format!(
            "<ListBucketResult>{}</ListBucketResult>",
            String::from_iter(entries)
        )
    }

    fn get(&self, key: &str, headers: &HeaderMap) -> Response {
        let Some(bytes) = self.objects.get(key) else {
            return StatusCode::NOT_FOUND.into_response();
        };
        if self.denied.as_ref().is_some_and(|part| key.contains(part)) {
            return StatusCode::FORBIDDEN.into_response();
        }
        let Some(range) = headers.get("range") else {
            return bytes.clone().into_response();
        };
        let (first, last) = range.to_str().unwrap()["bytes=".len()..]
            .split_once('-')
            .unwrap();
        let range = [(
            "content-range",
            format!("bytes {first}-{last}/{}", bytes.len()),
        )];
        let part = bytes.slice(first.parse::<usize>().unwrap()..=last.parse().unwrap());
        (StatusCode::PARTIAL_CONTENT, range, part).into_response()
    }
}

/// Every upload has a single part.
async fn respond(
    Shared(bucket): Shared<Arc<Mutex<Bucket>>>,
    method: Method,
    uri: Uri,
    Query(query): Query<BTreeMap<String, String>>,
    headers: HeaderMap,
    body: Bytes,
) -> impl IntoResponse {
    let (mut bucket, key) = (lock(&bucket), uri.path().trim_start_matches("/bucket/"));
    let response = match method {
        Method::GET if query.contains_key("list-type") => bucket
            .list(&query["prefix"], query.contains_key("delimiter"))
            .into_response(),
        Method::GET | Method::HEAD => bucket.get(key, &headers),
        Method::PUT
            if headers.contains_key("if-none-match") && bucket.objects.contains_key(key) =>
        {
            StatusCode::PRECONDITION_FAILED.into_response()
        }
        Method::PUT => {
            bucket.objects.insert(key.into(), body);
            ().into_response()
        }
        _ => "<Result><UploadId>1</UploadId><ETag>1</ETag></Result>".into_response(),
    };
    ([("etag", "1")], response)
}

async fn serve() -> (Arc<Mutex<Bucket>>, Target) {
    let bucket = Arc::<Mutex<Bucket>>::default();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let keys = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
    let options = S3Options {
        endpoint: Some(format!("http://{}", listener.local_addr().unwrap())),
        environment: keys.map(|name| (name.into(), "test".into())).into(),
        ..S3Options::default()
    };
    let router = axum::Router::new()
        .fallback(respond)
        .with_state(bucket.clone());
    tokio::spawn(axum::serve(listener, router).into_future());
    let location = "s3://bucket/prefix".parse().unwrap();
    (bucket, Target::open(&location, &options).unwrap())
}

#[tokio::test]
async fn an_unreadable_record_breaks_only_its_backup() {
    let (bucket, target) = serve().await;
    let mut node = Node::found(&target).await;
    lock(&bucket).denied = Some("-2.json".into());
    node.choose().await;
    node.put_segment("/a").await;
    node.put_segment("/b").await;
    assert_eq!(node.context.read_backups().await.unwrap().broken.len(), 1);
    assert_eq!(node.began, [""; 0]);
    node.assert_is_latest().await;
    let file = node.back_up().await.file;
    lock(&bucket).denied = Some(file);
    node.assert_is_latest().await;
    // Only the unreadable backup has the latest point.
    let revision = node.put("/c").await;
    node.back_up().await;
    lock(&bucket).denied = Some(format!("-{revision}.json"));
    assert_has(&node.latest_error().await, "ends before the newest backup");
}

#[tokio::test]
async fn an_unreadable_last_segment_begins_a_new_archive() {
    let (bucket, target) = serve().await;
    let mut node = Node::found(&target).await;
    let revision = node.put_segment("/a").await;
    node.put_segment("/b").await;
    lock(&bucket).denied = Some(format!(
        "{}/segments/{}",
        node.context.name,
        segment_name(2)
    ));
    assert_has(&node.latest_error().await, &format!("--at {revision}"));
    node.put_segment("/c").await;
    assert_eq!(node.began.len(), 1);
    node.assert_is_latest().await;
    restore(&target, Point::Revision(revision), &secret("1"))
        .await
        .unwrap();
}

#[tokio::test]
async fn an_outage_begins_no_archive_and_restores_nothing() {
    let (bucket, target) = serve().await;
    let mut node = Node::found(&target).await;
    node.put_segment("/a").await;
    node.put("/b").await;
    lock(&bucket).denied = Some(String::new());
    let errors = [
        node.archiver.append(Duration::ZERO).await.err(),
        continuity::choose(&node.context).await.err(),
        node.latest().await.err(),
    ];
    for error in errors {
        assert!(
            matches!(error, Some(ArchiveError::Access { .. })),
            "{error:?}"
        );
    }
    lock(&bucket).denied = None;
    node.archive().await;
    assert_eq!(node.began, [""; 0]);
    node.assert_is_latest().await;
}
