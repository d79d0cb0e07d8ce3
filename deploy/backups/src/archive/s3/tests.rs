//! A bucket against an S3 mock on loopback, which lacks DeleteObjects.

use std::collections::BTreeMap;
use std::fs;

use axum::Router;
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, Method, StatusCode, Uri};
use seams::Seams;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use super::super::probe::probe_target;
use super::super::{Object, Target, list};
use super::*;

const ETAG: [(&str, &str); 1] = [("etag", "\"1\"")];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Denies(&'static str),
    IgnoresCondition,
    ListsNothing,
    /// As when the completion is repeated after its response was lost.
    UploadIsGone,
    /// For so many more requests.
    SlowDown(u32),
}

#[derive(Default)]
struct Mock {
    objects: BTreeMap<String, String>,
    fault: Option<Fault>,
    /// The headers of the last request.
    headers: HeaderMap,
}

type Shared = Arc<Mutex<Mock>>;

/// The server ends with the test's runtime.
async fn start(fault: Option<Fault>) -> (Shared, S3Options) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let variables = [
        "AWS_ACCESS_KEY_ID",
        "AWS_SECRET_ACCESS_KEY",
        "AWS_SESSION_TOKEN",
    ];
    let options = S3Options {
        endpoint: Some(format!("http://{}", listener.local_addr().unwrap())),
        environment: variables.map(|name| (name.into(), "env".into())).into(),
        ..S3Options::default()
    };
    let mock = Arc::new(Mutex::new(Mock {
        fault,
        ..Mock::default()
    }));
    let router: Router = Router::new().fallback(serve).with_state(mock.clone());
    tokio::spawn(async move { axum::serve(listener, router).await });
    (mock, options)
}

fn open(options: &S3Options) -> Target {
    Target::open(&"s3://b/p".parse().unwrap(), options).unwrap()
}

async fn serve(
    State(mock): State<Shared>,
    Query(query): Query<BTreeMap<String, String>>,
    (method, uri, headers): (Method, Uri, HeaderMap),
    body: String,
) -> Response {
    let mut mock = lock(&mock);
    let key = uri.path().trim_start_matches("/b/").to_string();
    let is_conditional = headers.contains_key("if-none-match");
    mock.headers = headers;
    let operation = match method.as_str() {
        "GET" if query.contains_key("list-type") => "LIST",
        "POST" if query.contains_key("delete") => {
            return StatusCode::NOT_IMPLEMENTED.into_response();
        }
        method => method,
    };
    match (operation, mock.fault) {
        (_, Some(Fault::SlowDown(left @ 1..))) => {
            mock.fault = Some(Fault::SlowDown(left - 1));
            (StatusCode::SERVICE_UNAVAILABLE, "<Code>SlowDown</Code>").into_response()
        }
        (_, Some(Fault::Denies(denied))) if denied == operation => {
            (StatusCode::FORBIDDEN, "<Code>AccessDenied</Code>").into_response()
        }
        ("LIST", Some(Fault::ListsNothing)) => listing(&BTreeMap::new()),
        ("LIST", _) => listing(&mock.objects),
        ("POST", Some(Fault::UploadIsGone)) if query.contains_key("uploadId") => {
            StatusCode::NOT_FOUND.into_response()
        }
        // An upload of one part.
        ("POST", _) => "<R><UploadId>1</UploadId><ETag>1</ETag></R>".into_response(),
        ("PUT", fault)
            if is_conditional
                && mock.objects.contains_key(&key)
                && fault != Some(Fault::IgnoresCondition) =>
        {
            StatusCode::PRECONDITION_FAILED.into_response()
        }
        ("PUT", _) => {
            mock.objects.insert(key, body);
            ETAG.into_response()
        }
        ("DELETE", _) if query.contains_key("uploadId") => StatusCode::NO_CONTENT.into_response(),
        ("DELETE", _) => {
            mock.objects.remove(&key);
            StatusCode::NO_CONTENT.into_response()
        }
        _ => {
            let object = mock.objects[&key].clone();
            let range = format!("bytes 0-{}/{}", object.len() - 1, object.len());
            let range = [("content-range", range)];
            (StatusCode::PARTIAL_CONTENT, range, object).into_response()
        }
    }
}

fn listing(objects: &BTreeMap<String, String>) -> Response {
    let mut page = String::from("<ListBucketResult>");
    for key in objects.keys() {
        page += &format!(
            "<Contents><Key>{key}</Key><Size>1</Size><LastModified>2027-01-01T00:00:00Z</LastModified></Contents>"
        );
    }
    (page + "</ListBucketResult>").into_response()
}

#[tokio::test]
async fn objects_are_deleted_without_the_bulk_call() {
    let (mock, options) = start(None).await;
    let target = open(&options);
    for name in ["a", "b", "c"] {
        target.create(name, name.into()).await.unwrap();
    }
    let names = ["a", "b", "absent"].map(String::from);
    target.delete(names.into_iter()).await.unwrap();
    assert!(lock(&mock).objects.keys().eq(["p/c"]));
}

#[tokio::test]
async fn only_a_command_waits_for_a_throttling_bucket() {
    let (_mock, mut options) = start(Some(Fault::SlowDown(8))).await;
    let error = list(&open(&options)).await.err().unwrap().to_string();
    assert!(error.contains("SlowDown"), "{error}");
    options.on_wait = Some(|_| {});
    assert!(list(&open(&options)).await.unwrap().is_empty());
}

#[tokio::test]
async fn a_probe_needs_every_operation_but_delete_and_leaves_nothing() {
    let tasks = Seams::real().tasks();
    for (fault, cause) in [
        (None, None),
        (Some(Fault::Denies("DELETE")), None),
        (Some(Fault::Denies("PUT")), Some("cannot write")),
        (Some(Fault::Denies("POST")), Some("cannot write")),
        (Some(Fault::Denies("GET")), Some("cannot read")),
        (Some(Fault::Denies("LIST")), Some("cannot list")),
        (Some(Fault::ListsNothing), Some("does not list")),
        (Some(Fault::IgnoresCondition), Some("conditional writes")),
    ] {
        let (mock, options) = start(fault).await;
        let probed = probe_target(&open(&options), Path::new("unused"), &tasks).await;
        match (probed, cause) {
            (Ok(()), None) => {}
            (Err(error), Some(cause)) if error.to_string().contains(cause) => {}
            (probed, _) => panic!("{fault:?}: {probed:?}"),
        }
        let can_delete = fault != Some(Fault::Denies("DELETE"));
        assert_eq!(lock(&mock).objects.is_empty(), can_delete, "{fault:?}");
    }
}

#[tokio::test]
async fn an_upload_counts_if_the_object_is_right() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let (mock, options) = start(Some(Fault::UploadIsGone)).await;
    let object = Object::destination("s3://b/k", &options).await.unwrap();
    fs::write(&file, "first").unwrap();
    object.upload(file.path()).await.unwrap();

    lock(&mock).fault = Some(Fault::Denies("PUT"));
    fs::write(&file, "later").unwrap();
    let error = object.upload(file.path()).await.unwrap_err().to_string();
    assert!(error.contains("AccessDenied"), "{error}");
}

/// Waits until the target signs with this key.
async fn wait_for_key(target: &Target, mock: &Shared, id: &str) {
    let signing = async {
        loop {
            target.replace("a", "a".into()).await.unwrap();
            let signature = format!("{:?}", lock(mock).headers["authorization"]);
            if signature.contains(&format!("Credential={id}/")) {
                return;
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(Duration::from_secs(30), signing).await.unwrap();
}

#[tokio::test]
async fn an_open_target_follows_its_credentials() {
    let (mock, options) = start(None).await;
    let mut config = BackupConfig {
        backup_s3_endpoint: options.endpoint,
        ..BackupConfig::default()
    };
    config.enable_reload();
    let target = open(&S3Options::of_master(&config, options.environment)).child("folder");
    wait_for_key(&target, &mock, "env").await;

    let file = tempfile::NamedTempFile::new().unwrap();
    let profile =
        |id| format!("\u{feff}[default]\r\naws_access_key_id={id}\r\naws_secret_access_key=s\r\n");
    fs::write(&file, profile("first")).unwrap();
    config.reload(&BackupConfig {
        backup_s3_credentials_file: Some(file.path().into()),
        ..config.clone()
    });
    wait_for_key(&target, &mock, "first").await;
    assert!(!lock(&mock).headers.contains_key("x-amz-security-token"));

    fs::write(&file, profile("second")).unwrap();
    wait_for_key(&target, &mock, "second").await;

    fs::write(&file, "damaged").unwrap();
    sleep(RELOAD_INTERVAL).await;
    wait_for_key(&target, &mock, "second").await;
}
