//! Logs of epochs in a directory, and in an S3 mock on loopback, with the faults of real services.

use std::{fs, io};

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use deploy::config::BackupLocation;
use futures::future::join_all;
use http::{HeaderMap, Method, StatusCode, Uri};
use raft_store::epoch::Epoch;
use seams::RealRng;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::Barrier;

use super::probe::RACERS;
use super::*;

const NAME: &[u8] = b"name";
const FIRST: &str = "arbiter/epochs-82a3537ff0dbce7e/00000000.json";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    IgnoresCondition,
    RejectsButWrites,
    NotAtomic,
    Forbidden,
    // The others affect only the next write of the first entry.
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

    fn logs(&self, master: &Master) -> EpochLogs {
        let credentials = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
        let s3 = S3Options {
            endpoint: Some(self.endpoint.clone()),
            environment: Vec::from(credentials.map(|name| (name.to_string(), "test".to_string()))),
            ..S3Options::default()
        };
        master.logs(&"s3://bucket/prefix".parse().unwrap(), &s3)
    }

    fn listing(&self) -> String {
        let mut xml = "<ListBucketResult>".to_string();
        for (path, body) in lock(&self.objects)
            .iter()
            .filter(|(path, _)| path.contains("/epochs-"))
        {
            let (key, size) = (path.trim_start_matches("/bucket/"), body.len());
            xml += &format!("<Contents><Key>{key}</Key><Size>{size}</Size>");
            xml += "<LastModified>2027-01-01T00:00:00Z</LastModified></Contents>";
        }
        xml + "</ListBucketResult>"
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
    if uri.query().is_some_and(|query| query.contains("list-type")) {
        return bucket.listing().into_response();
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
        Some(fault) if path.ends_with(FIRST) => {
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

/// A master's directory.
struct Master(TempDir);

impl Master {
    /// The last of these is its present secret.
    fn with_secrets(bytes: &[u8]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("pki")).unwrap();
        for byte in bytes {
            let text = hex::encode([*byte; 32]);
            Secret::parse(text.as_bytes())
                .unwrap()
                .keep(dir.path())
                .unwrap();
            fs::write(Secret::path(dir.path()), text).unwrap();
        }
        Self(dir)
    }

    fn logs(&self, location: &BackupLocation, s3: &S3Options) -> EpochLogs {
        let (target, dir) = (Target::open(location, s3).unwrap(), self.0.path());
        EpochLogs::new(
            target,
            Secrets::Directory(dir.into()),
            dir.join("data"),
            Arc::new(RealRng),
        )
        .unwrap()
    }

    fn logs_in(&self, target: &TempDir) -> EpochLogs {
        self.logs(
            &BackupLocation::Directory(target.path().into()),
            &S3Options::default(),
        )
    }
}

fn entry(nonce: u64) -> Entry {
    let epoch = Epoch {
        cluster: 1,
        ..Epoch::default()
    };
    Entry {
        nonce,
        written_at: 9,
        epoch,
        is_retired: false,
    }
}

async fn nonces(logs: &EpochLogs) -> Vec<u64> {
    let log = logs.read(NAME).await.unwrap();
    log.entries.iter().map(|entry| entry.nonce).collect()
}

async fn assert_distrusted(logs: &EpochLogs) {
    let error = logs.probe().await.unwrap_err().to_string();
    assert!(error.contains("does not enforce"), "{error}");
    assert!(logs.append(NAME, 0, &entry(9)).await.is_err());
}

#[tokio::test]
async fn concurrent_appends_have_one_winner() {
    let (bucket, master) = (Bucket::start(None).await, Master::with_secrets(&[1]));
    let [a, b] = [(); 2].map(|()| bucket.logs(&master));
    assert_eq!(a.read(NAME).await.unwrap(), Log::default());
    for appended in join_all([a.append(NAME, 0, &entry(1)), b.append(NAME, 0, &entry(2))]).await {
        appended.unwrap();
    }
    let winner = nonces(&a).await;
    assert_eq!((winner.len(), &nonces(&b).await), (1, &winner));
    a.probe().await.unwrap();
    let objects = lock(&bucket.objects).clone();
    a.probe().await.unwrap();
    assert_eq!(*lock(&bucket.objects), objects, "a health check wrote");
}

#[tokio::test]
async fn a_bucket_that_fails_a_probe_is_never_trusted_again() {
    let master = Master::with_secrets(&[1]);
    for fault in [
        Fault::IgnoresCondition,
        Fault::RejectsButWrites,
        Fault::NotAtomic,
    ] {
        let bucket = Bucket::start(Some(fault)).await;
        let logs = bucket.logs(&master);
        assert_distrusted(&logs).await;
        bucket.set(None);
        assert_distrusted(&logs).await;
        assert_eq!(nonces(&logs).await, [0; 0], "{fault:?}");
    }
}

#[tokio::test]
async fn a_probe_notices_that_the_bucket_has_stopped_enforcing() {
    let (bucket, master) = (
        Bucket::start(Some(Fault::StopsEnforcing)).await,
        Master::with_secrets(&[1]),
    );
    let logs = bucket.logs(&master);
    logs.probe().await.unwrap();
    logs.append(NAME, 0, &entry(1)).await.unwrap();
    assert_distrusted(&logs).await;
    assert_eq!(nonces(&logs).await, [1]);
}

#[tokio::test]
async fn an_append_survives_conflicts_and_lost_responses() {
    let master = Master::with_secrets(&[1]);
    for fault in [Fault::Conflict, Fault::LostResponse, Fault::ErrorAfterWrite] {
        let bucket = Bucket::start(Some(fault)).await;
        let logs = bucket.logs(&master);
        let _ = logs.append(NAME, 0, &entry(1)).await;
        assert_eq!(*lock(&bucket.fault), None);
        assert_eq!(nonces(&logs).await, [1], "{fault:?}");
    }
}

#[tokio::test]
async fn an_unreadable_log_is_not_empty() {
    let (bucket, master) = (
        Bucket::start(Some(Fault::Forbidden)).await,
        Master::with_secrets(&[1]),
    );
    assert!(bucket.logs(&master).read(NAME).await.is_err());
}

#[tokio::test]
async fn a_writer_without_the_secret_can_only_damage_the_log() {
    let (target, master) = (tempfile::tempdir().unwrap(), Master::with_secrets(&[1]));
    let logs = master.logs_in(&target);
    for number in 0..2 {
        logs.append(NAME, number, &entry(number + 1)).await.unwrap();
    }
    assert_eq!(logs.read(NAME).await.unwrap().damage, None);
    let first = target.path().join(FIRST);
    let own = fs::read_to_string(&first).unwrap();
    let moved = fs::read_to_string(first.with_file_name(object_name(1))).unwrap();
    let changed = own.replace(r#"cluster\":1"#, r#"cluster\":22"#);
    for forged in [
        changed,
        moved,
        String::new(),
        " ".repeat(ENTRY_BYTES_MAX) + &own,
    ] {
        fs::write(&first, forged).unwrap();
        let log = master.logs_in(&target).read(NAME).await.unwrap();
        assert_eq!((log.entries, log.next), (vec![entry(2)], 2));
        assert!(log.damage.unwrap().contains("00000000.json is damaged"));
    }
    fs::remove_file(&first).unwrap();
    assert!(
        logs.read(NAME)
            .await
            .unwrap()
            .damage
            .unwrap()
            .contains("00000000.json is missing")
    );
}

#[tokio::test]
async fn a_member_that_missed_a_rotation_reads_on_and_its_secret_is_retired() {
    let target = tempfile::tempdir().unwrap();
    let masters = [Master::with_secrets(&[1]), Master::with_secrets(&[1, 2])];
    let [stale, current] = [0, 1].map(|at| masters[at].logs_in(&target));
    stale.append(NAME, 0, &entry(1)).await.unwrap();
    current.append(NAME, 1, &entry(2)).await.unwrap();
    assert_eq!(nonces(&stale).await, [1, 2]);
    let log = current.read(NAME).await.unwrap();
    assert!(log.entries[0].is_retired);
    assert_eq!((log.id(), log.next, log.damage), (2, 2, None));

    // A master that joined later lacks the first secret.
    let joined = Master::with_secrets(&[2]);
    assert_eq!(
        joined.logs_in(&target).read(NAME).await.unwrap().damage,
        None
    );
    stale.append(NAME, 2, &entry(3)).await.unwrap();
    let log = joined.logs_in(&target).read(NAME).await.unwrap();
    assert!(log.damage.unwrap().contains("unknown backup secret"));
}

#[tokio::test]
async fn format_1_opens() {
    let (target, master) = (tempfile::tempdir().unwrap(), Master::with_secrets(&[1]));
    let first = target.path().join(FIRST);
    fs::create_dir_all(first.parent().unwrap()).unwrap();
    fs::write(first, FORMAT_1).unwrap();
    assert_eq!(
        master.logs_in(&target).read(NAME).await.unwrap().entries,
        [entry(7)]
    );
}

const FORMAT_1: &str = r#"{"format":1,"entry":"{\"nonce\":7,\"writtenAt\":9,\"epoch\":{\"cluster\":1}}",
"tags":{"a2bfbba4da959fb5":"6bb34adced36797d0d80f871d7f0a63ebc7ec268e002e37b3a826e1ed6592a96"}}"#;
