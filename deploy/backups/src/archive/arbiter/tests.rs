//! The arbiter against an S3 mock on loopback, with the faults of real services.

use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, Method, StatusCode, Uri};
use seams::{RealRng, lock};
use tokio::net::TcpListener;
use tokio::sync::Barrier;

use super::*;

const GRANT: &str = "c1/grant-1-1";
const GRANT_PATH: &str = "/bucket/prefix/arbiter/c1/grant-1-1";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    IgnoresCondition,
    RejectsButWrites,
    NotAtomic,
    Forbidden,
    // The others affect only the next write of the grant.
    Conflict,
    LostResponse,
    ErrorAfterWrite,
    StopsEnforcing,
}

struct Bucket {
    endpoint: String,
    objects: Mutex<BTreeMap<String, String>>,
    fault: Mutex<Option<Fault>>,
    racers: Barrier,
}

impl Bucket {
    /// The server ends with the test's runtime.
    async fn start(fault: Option<Fault>) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let bucket = Arc::new(Self {
            endpoint: format!("http://{}", listener.local_addr().unwrap()),
            objects: Mutex::default(),
            fault: Mutex::new(fault),
            racers: Barrier::new(RACERS),
        });
        let router: Router = Router::new().fallback(serve).with_state(bucket.clone());
        tokio::spawn(async move { axum::serve(listener, router).await });
        bucket
    }

    fn arbiter(&self) -> BucketArbiter {
        let credentials = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
        let s3 = S3Options {
            endpoint: Some(self.endpoint.clone()),
            environment: Vec::from(credentials.map(|name| (name.to_string(), "test".to_string()))),
            ..S3Options::default()
        };
        let location: BackupLocation = "s3://bucket/prefix".parse().unwrap();
        BucketArbiter::open(&location, &s3, Arc::new(RealRng)).unwrap()
    }

    fn object(&self, path: &str) -> Option<String> {
        lock(&self.objects).get(path).cloned()
    }

    fn set(&self, fault: Option<Fault>) {
        *lock(&self.fault) = fault;
    }
}

async fn serve(
    State(bucket): State<Arc<Bucket>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: String,
) -> Response {
    let path = uri.path();
    let fault = *lock(&bucket.fault);
    let existing = bucket.object(path);
    if fault == Some(Fault::Forbidden) || ![Method::GET, Method::PUT].contains(&method) {
        return StatusCode::FORBIDDEN.into_response();
    }
    if method == Method::GET {
        return existing.ok_or(StatusCode::NOT_FOUND).into_response();
    }
    let is_rejected = existing.is_some() && headers.contains_key("if-none-match");
    let created = [("etag", "\"1\"")];
    let response = match fault {
        Some(Fault::IgnoresCondition) => created.into_response(),
        Some(Fault::RejectsButWrites) if is_rejected => {
            StatusCode::PRECONDITION_FAILED.into_response()
        }
        _ if is_rejected => return StatusCode::PRECONDITION_FAILED.into_response(),
        Some(Fault::NotAtomic) => {
            bucket.racers.wait().await;
            created.into_response()
        }
        Some(fault) if path == GRANT_PATH => {
            bucket.set((fault == Fault::StopsEnforcing).then_some(Fault::IgnoresCondition));
            match fault {
                Fault::Conflict => return StatusCode::CONFLICT.into_response(),
                Fault::ErrorAfterWrite => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
                Fault::LostResponse => {
                    let reset = [Err::<String, _>(io::Error::other("reset"))];
                    Body::from_stream(futures::stream::iter(reset)).into_response()
                }
                _ => created.into_response(),
            }
        }
        _ => created.into_response(),
    };
    // Atomic with the check above, since the runtime has one thread.
    lock(&bucket.objects).insert(path.to_string(), body);
    response
}

async fn assert_distrusted(arbiter: &BucketArbiter, value: &str) {
    let error = arbiter.claim(GRANT, value).await.unwrap_err().to_string();
    assert!(error.contains("does not enforce"), "{error}");
}

#[tokio::test]
async fn concurrent_claims_have_one_winner() {
    let bucket = Bucket::start(None).await;
    let a = bucket.arbiter();
    let b = bucket.arbiter();
    assert_eq!(a.get(GRANT).await.unwrap(), None);
    let holders = join_all([a.claim(GRANT, "a"), b.claim(GRANT, "b")]).await;
    let winner = bucket.object(GRANT_PATH).unwrap();
    for holder in holders {
        assert_eq!(holder.unwrap(), winner);
    }
    assert_eq!(a.claim(GRANT, "c").await.unwrap(), winner);
    let objects = lock(&bucket.objects).clone();
    assert_eq!(b.claim(GRANT, "c").await.unwrap(), winner);
    assert_eq!(*lock(&bucket.objects), objects, "a health check wrote");
}

#[tokio::test]
async fn a_bucket_that_fails_a_probe_grants_nothing() {
    for fault in [
        Fault::IgnoresCondition,
        Fault::RejectsButWrites,
        Fault::NotAtomic,
    ] {
        let bucket = Bucket::start(Some(fault)).await;
        let arbiter = bucket.arbiter();
        assert_distrusted(&arbiter, "a").await;
        bucket.set(None);
        assert_distrusted(&arbiter, "a").await;
        assert_eq!(bucket.object(GRANT_PATH), None, "{fault:?}");
    }
}

#[tokio::test]
async fn a_bucket_that_stops_enforcing_keeps_its_grants() {
    let bucket = Bucket::start(None).await;
    let arbiter = bucket.arbiter();
    assert_eq!(arbiter.claim(GRANT, "a").await.unwrap(), "a");
    bucket.set(Some(Fault::IgnoresCondition));
    assert_distrusted(&arbiter, "b").await;
    assert_distrusted(&bucket.arbiter(), "b").await;
    assert_eq!(bucket.object(GRANT_PATH).unwrap(), "a");
}

#[tokio::test]
async fn the_bucket_is_probed_after_a_grant() {
    let bucket = Bucket::start(Some(Fault::StopsEnforcing)).await;
    assert_distrusted(&bucket.arbiter(), "a").await;
}

#[tokio::test]
async fn a_claim_survives_conflicts_and_lost_responses() {
    for fault in [Fault::Conflict, Fault::LostResponse, Fault::ErrorAfterWrite] {
        let bucket = Bucket::start(Some(fault)).await;
        assert_eq!(bucket.arbiter().claim(GRANT, "a").await.unwrap(), "a");
        assert_eq!(bucket.object(GRANT_PATH).unwrap(), "a");
        assert_eq!(*lock(&bucket.fault), None);
    }
}

#[tokio::test]
async fn an_unreadable_grant_is_not_absent() {
    let bucket = Bucket::start(Some(Fault::Forbidden)).await;
    let arbiter = bucket.arbiter();
    assert!(arbiter.get(GRANT).await.is_err());
    assert!(arbiter.claim(GRANT, "a").await.is_err());
    bucket.set(None);
    assert_eq!(arbiter.claim(GRANT, "a").await.unwrap(), "a");
    for damaged in [String::new(), "a".repeat(RESPONSE_BYTES_MAX + 1)] {
        lock(&bucket.objects).insert(GRANT_PATH.into(), damaged);
        assert!(arbiter.claim(GRANT, "a").await.is_err());
    }
}
