//! Values on their way to the store and back, with keys that change and a plugin that answers.

use std::collections::HashMap;
use std::path::Path;
use std::sync::OnceLock;

use apiserver::testing::{OneMember, Server, eventually, until};
use apiserver_storage::encryption::Encryption as Served;
use raft_store::pb::etcdserverpb::{
    PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, request_op,
};
use raft_store::{Store, WatchItem};
use seams::Disk;
use tokio::net::UnixListener;
use tokio::time::{Instant, sleep_until};
use tonic::{Request, Response, Status};

use super::pb::key_management_service_server::{KeyManagementService, KeyManagementServiceServer};
use super::*;

const START: &str =
    "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n";
const ONE: &str = "MDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDA=";
const TWO: &str = "MTExMTExMTExMTExMTExMTExMTExMTExMTExMTExMTE=";
const SECRETS: (&str, &str) = ("", "secrets");
const KEY: &[u8] = b"/registry/secrets/default/a";

fn write(path: &Path, providers: &str) {
    let text = format!("{START}- resources: [secrets]\n  providers: {providers}\n");
    seams::RealDisk.write_atomic(path, text.as_bytes()).unwrap();
}

struct World {
    _dir: tempfile::TempDir,
    tasks: Tasks,
    encryption: Arc<Encryption>,
    served: OnceLock<Arc<Served>>,
}

fn world(providers: impl Fn(&Path) -> String) -> World {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("encryption.yaml");
    write(&path, &providers(dir.path()));
    let seams = Seams::real();
    let tasks = seams.tasks();
    let encryption = Encryption::load(path, &seams, &tasks).unwrap();
    World {
        _dir: dir,
        tasks,
        encryption,
        served: OnceLock::new(),
    }
}

impl World {
    fn served(&self) -> &Arc<Served> {
        let path = self.encryption.path.clone();
        self.served
            .get_or_init(|| Served::load(path, &Seams::real(), &self.tasks).unwrap())
    }

    fn serve_rules(&self, providers: &str) {
        write(&self.encryption.path, providers);
        self.served().reload().unwrap();
    }

    fn use_rules(&self, providers: &str) {
        let text = format!("{START}- resources: [secrets]\n  providers: {providers}\n");
        let rules = Rules::build(text.as_bytes(), &Seams::real(), &self.tasks).unwrap();
        self.encryption.rules.store(Arc::new(rules));
    }

    fn seal(&self, value: &'static [u8]) -> Bytes {
        let sealed = self
            .encryption
            .seal(SECRETS, KEY, &Bytes::from_static(value));
        sealed.unwrap()
    }

    async fn open(&self, value: &Bytes) -> Result<Bytes, Failure> {
        self.encryption
            .open(SECRETS, KEY, value.clone(), Wait::Fully)
            .await
    }
}

#[tokio::test]
async fn the_first_key_writes_and_all_read() {
    let one = format!("{{name: one, secret: {ONE}}}");
    let two = format!("{{name: two, secret: {TWO}}}");
    let world = world(|_| "[{identity: {}}]".to_string());
    let plain = world.seal(b"v");
    assert_eq!(plain, "v");
    world.use_rules(&format!(
        "[{{aesgcm: {{keys: [{one}]}}}}, {{identity: {{}}}}]"
    ));
    let first = world.seal(b"v");
    assert!(first.starts_with(b"k8s:enc:aesgcm:v1:one:"));
    assert_eq!(first.len(), b"k8s:enc:aesgcm:v1:one:".len() + 12 + 1 + 16);
    for (value, is_stale) in [(&plain, true), (&first, false)] {
        assert_eq!(world.open(value).await.unwrap(), "v");
        assert_eq!(world.encryption.is_stale(SECRETS, value), is_stale);
    }
    world.use_rules(&format!(
        "[{{secretbox: {{keys: [{two}]}}}}, {{aesgcm: {{keys: [{two}, {one}]}}}}]"
    ));
    let second = world.seal(b"v");
    assert!(second.starts_with(b"k8s:enc:secretbox:v1:two:"));
    assert_eq!(world.open(&first).await.unwrap(), "v");
    assert!(world.encryption.is_stale(SECRETS, &first));
    world.use_rules(&format!("[{{aesgcm: {{keys: [{one}]}}}}]"));
    let failure = Failure::Broken(MISSING_KEY.to_string());
    assert_eq!(world.open(&second).await, Err(failure));
    let later =
        format!("- {{resources: [secrets], providers: [{{secretbox: {{keys: [{two}]}}}}]}}");
    world.use_rules(&format!("[{{aesgcm: {{keys: [{one}]}}}}]\n{later}"));
    assert_eq!(world.open(&second).await.unwrap(), "v");
    // Another place, another resource.
    let elsewhere = world.encryption.open(
        SECRETS,
        b"/registry/secrets/default/b",
        first.clone(),
        Wait::Fully,
    );
    assert!(matches!(elsewhere.await, Err(Failure::Broken(_))));
    let other = Bytes::from_static(b"v");
    assert_eq!(
        world.encryption.seal(("", "pods"), KEY, &other).unwrap(),
        "v"
    );
    world.tasks.shutdown().await;
}

#[tokio::test]
async fn a_key_that_decrypts_none_of_its_values_does_not_write() {
    let rules = |secrets: &[&str]| {
        let keys = secrets.iter();
        let keys =
            keys.map(|secret| format!("{{aesgcm: {{keys: [{{name: one, secret: {secret}}}]}}}}"));
        format!("[{}]", keys.collect::<Vec<_>>().join(", "))
    };
    let world = world(|_| rules(&[ONE]));
    let stored = world.seal(b"v");
    let corrupt = Bytes::from([&stored[..], b"x"].concat());
    let seal = || world.encryption.seal(SECRETS, KEY, &Bytes::new());
    assert!(world.open(&corrupt).await.is_err());
    assert!(world.open(&stored).await.is_ok());
    assert!(seal().is_ok());
    world.use_rules(&rules(&[TWO]));
    assert!(world.open(&stored).await.is_err());
    assert!(matches!(seal(), Err(Failure::Unwell(why)) if why.contains("aesgcm:v1:one")));
    world.use_rules(&rules(&[TWO, ONE]));
    assert!(world.open(&stored).await.is_ok());
    assert!(seal().is_ok());
    world.tasks.shutdown().await;
}

#[tokio::test]
async fn what_cannot_be_used_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("encryption.yaml");
    write(&path, "[{aescbc: {keys: [{name: a, secret: AAAA}]}}]");
    let seams = Seams::real();
    let tasks = seams.tasks();
    assert!(Encryption::load(path, &seams, &tasks).is_err());
    tasks.shutdown().await;
}

/// A plugin that shifts bytes by its key.
#[derive(Clone, Default)]
struct Shift {
    key: Arc<Mutex<u8>>,
    decrypted: Arc<Mutex<u32>>,
    /// Requests to decrypt get no response while this is held.
    gate: Arc<tokio::sync::Mutex<()>>,
}

#[tonic::async_trait]
impl KeyManagementService for Shift {
    async fn status(
        &self,
        _: Request<pb::StatusRequest>,
    ) -> Result<Response<pb::StatusResponse>, Status> {
        Ok(Response::new(pb::StatusResponse {
            version: "v2".to_string(),
            healthz: "ok".to_string(),
            key_id: self.key.lock().unwrap().to_string(),
        }))
    }

    async fn encrypt(
        &self,
        request: Request<pb::EncryptRequest>,
    ) -> Result<Response<pb::EncryptResponse>, Status> {
        let key = *self.key.lock().unwrap();
        let plain = request.into_inner().plaintext;
        Ok(Response::new(pb::EncryptResponse {
            ciphertext: plain.iter().map(|byte| byte.wrapping_add(key)).collect(),
            key_id: key.to_string(),
            annotations: HashMap::new(),
        }))
    }

    async fn decrypt(
        &self,
        request: Request<pb::DecryptRequest>,
    ) -> Result<Response<pb::DecryptResponse>, Status> {
        drop(self.gate.lock().await);
        *self.decrypted.lock().unwrap() += 1;
        let request = request.into_inner();
        let key: u8 = request
            .key_id
            .parse()
            .map_err(|_| Status::not_found("no such key"))?;
        let plaintext = request.ciphertext.iter().map(|byte| byte.wrapping_sub(key));
        Ok(Response::new(pb::DecryptResponse {
            plaintext: plaintext.collect(),
        }))
    }
}

fn serve(plugin: Shift, socket: &Path, tasks: &Tasks) {
    let listener = UnixListener::bind(socket).unwrap();
    let incoming = futures::stream::unfold(listener, |listener| async move {
        let accepted = listener.accept().await.map(|accepted| accepted.0);
        Some((accepted, listener))
    });
    let server =
        tonic::transport::Server::builder().add_service(KeyManagementServiceServer::new(plugin));
    tasks.spawn("plugin", async move {
        server.serve_with_incoming(Box::pin(incoming)).await
    });
}

fn kms(dir: &Path) -> String {
    format!(
        "[{{kms: {{apiVersion: v2, name: k, endpoint: \"unix://{}/kms\"}}}}]",
        dir.display()
    )
}

async fn sealed(world: &World, value: &'static [u8]) -> Bytes {
    let end = Instant::now() + Duration::from_secs(20);
    loop {
        let value = Bytes::from_static(value);
        match world.encryption.seal(SECRETS, KEY, &value) {
            Ok(sealed) => return sealed,
            Err(why) => assert!(Instant::now() < end, "{why:?}"),
        }
        sleep_until(Instant::now() + Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn a_plugin_guards_the_seeds() {
    let seams = Seams::real();
    let plugin = Shift::default();
    *plugin.key.lock().unwrap() = 3;
    let serving = seams.tasks();
    let first = world(|dir| {
        serve(plugin.clone(), &dir.join("kms"), &serving);
        kms(dir)
    });
    let value = sealed(&first, b"v").await;
    assert!(value.starts_with(b"k8s:enc:kms:v2:k:"));
    assert_eq!(first.open(&value).await.unwrap(), "v");
    assert_eq!(*plugin.decrypted.lock().unwrap(), 0);
    assert!(!first.encryption.is_stale(SECRETS, &value));
    // Another server has the seed decrypted once, and uses the key that there is by then.
    *plugin.key.lock().unwrap() = 4;
    let second = world(|_| kms(first._dir.path()));
    assert_eq!(second.open(&value).await.unwrap(), "v");
    assert_eq!(second.open(&value).await.unwrap(), "v");
    assert_eq!(*plugin.decrypted.lock().unwrap(), 1);
    let newer = sealed(&second, b"w").await;
    assert_eq!(second.encryption.complaint(), None);
    assert!(second.encryption.is_stale(SECRETS, &value));
    assert!(!second.encryption.is_stale(SECRETS, &newer));
    assert_eq!(first.open(&newer).await.unwrap(), "w");
    for tasks in [&first.tasks, &second.tasks, &serving] {
        tasks.shutdown().await;
    }
}

/// Otherwise a storage migration would skip the value, and report success with the old key in use.
#[tokio::test]
async fn a_value_is_stale_while_the_current_kms_key_is_unknown() {
    let serving = Seams::real().tasks();
    let healthy = world(|dir| {
        serve(Shift::default(), &dir.join("kms"), &serving);
        kms(dir)
    });
    let value = sealed(&healthy, b"v").await;
    let late = world(kms);
    assert!(late.encryption.is_stale(SECRETS, &value));
    serve(Shift::default(), &late._dir.path().join("kms"), &serving);
    sealed(&late, b"v").await;
    assert!(!late.encryption.is_stale(SECRETS, &value));
    for tasks in [&healthy.tasks, &late.tasks, &serving] {
        tasks.cancel();
    }
}

#[tokio::test]
async fn without_its_plugin_nothing_is_written_in_plain() {
    let world = world(kms);
    let value = Bytes::from_static(b"v");
    let failed = world.encryption.seal(SECRETS, KEY, &value);
    assert!(matches!(failed, Err(Failure::Unwell(_))));
    assert!(world.encryption.complaint().is_some());
    world.tasks.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_store_holds_no_secrets_and_readers_see_no_ciphers() {
    // No API server: the watch would hear what that writes by itself.
    let one = OneMember::start().await;
    let world = world(|_| format!("[{{secretbox: {{keys: [{{name: a, secret: {ONE}}}]}}}}]"));
    let raw: Arc<dyn Store> = Arc::new(one.member.clone());
    let now = eventually("the store answers", || async { raw.progress().await.ok() }).await;
    let prefixes = [(
        "/registry/secrets/".to_string(),
        (String::new(), "secrets".to_string()),
    )];
    let store = Encrypted::new(raw.clone(), world.encryption.clone(), prefixes);
    let watch = WatchCreateRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        start_revision: now + 1,
        ..WatchCreateRequest::default()
    };
    let mut watch = store.watch(watch).await.unwrap();
    let read = |key: &str| RangeRequest {
        key: key.as_bytes().to_vec().into(),
        ..RangeRequest::default()
    };
    for key in [
        "/registry/secrets/default/a",
        "/registry/configmaps/default/a",
    ] {
        let put = PutRequest {
            key: key.as_bytes().to_vec().into(),
            value: Bytes::from_static(b"hidden"),
            ..PutRequest::default()
        };
        let txn = TxnRequest {
            success: vec![RequestOp {
                request: Some(request_op::Request::RequestPut(put)),
            }],
            ..TxnRequest::default()
        };
        store.txn(txn, Bytes::new()).await.unwrap();
        assert_eq!(store.range(read(key)).await.unwrap().kvs[0].value, "hidden");
        let stored = raw.range(read(key)).await.unwrap().kvs.remove(0).value;
        assert_eq!(
            stored.starts_with(ENCRYPTED),
            key.contains("secrets"),
            "{key}"
        );
        let WatchItem::Events { events, .. } = watch.next().await.unwrap() else {
            panic!("no event")
        };
        assert_eq!(events[0].kv.as_ref().unwrap().value, "hidden");
        assert!(!store.is_stale(key).await);
    }
    world.use_rules("[{identity: {}}]");
    assert!(store.is_stale("/registry/secrets/default/a").await);
    world.tasks.shutdown().await;
}

const SECRETS_PATH: &str = "/api/v1/namespaces/default/secrets";

async fn server_of(first: &Server, name: &str, world: &World) -> Server {
    let encryption = Some(world.served().clone());
    let server = first.another_with(name, |parts| parts.encryption = encryption);
    server.await
}

async fn until_readable(server: &Server) {
    until("the Secrets are readable", || async {
        server.ask("GET", SECRETS_PATH, "").await.code == 200
    })
    .await;
    let one = format!("{SECRETS_PATH}/a");
    server.ask("GET", &one, "").await.ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_key_is_named_until_it_is_loaded() {
    let cbc = |name: &str| format!("[{{aescbc: {{keys: [{{name: {name}, secret: {ONE}}}]}}}}]");
    let plain = Server::start().await;
    let (right, mistyped) = (world(|_| cbc("one")), world(|_| cbc("onne")));
    let writer = server_of(&plain, "right", &right).await;
    let secret = r#"{"metadata":{"name":"a"}}"#;
    writer.create(SECRETS_PATH, secret).await.ok();
    let reader = server_of(&plain, "mistyped", &mistyped).await;
    for server in [&plain, &reader] {
        for path in [SECRETS_PATH, &format!("{SECRETS_PATH}/a")] {
            let answer = server.ask("GET", path, "").await;
            let (code, message) = answer.refusal();
            assert_eq!(code, 500);
            assert!(message.contains(r#"aescbc key "one""#), "{message}");
        }
    }
    mistyped.serve_rules(&cbc("one"));
    until_readable(&reader).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_that_hangs_holds_up_only_its_own_objects() {
    let (plugin, serving) = (Shift::default(), Seams::real().tasks());
    let first = world(|dir| {
        serve(plugin.clone(), &dir.join("kms"), &serving);
        kms(dir)
    });
    // Longer than any request may take.
    let second = world(|_| kms(first._dir.path()).replace("name: k", "name: k, timeout: 1h"));
    sealed(&first, b"v").await;
    let plain = Server::start().await;
    let writer = server_of(&plain, "writer", &first).await;
    let running = server_of(&plain, "running", &second).await;
    let hanging = plugin.gate.lock().await;
    let named = r#"{"metadata":{"name":"a"}}"#;
    let maps = "/api/v1/namespaces/default/configmaps";
    writer.create(SECRETS_PATH, named).await.ok();
    writer.create(maps, named).await.ok();
    let started = server_of(&plain, "started", &second).await;
    for server in [&running, &started] {
        server.ask("GET", &format!("{maps}/a"), "").await.ok();
        let answer = server.ask("GET", SECRETS_PATH, "").await;
        let (code, message) = answer.refusal();
        assert!(
            code == 500 && message.contains(r#"KMS plugin "k""#),
            "{message}"
        );
    }
    drop(hanging);
    until_readable(&running).await;
    until_readable(&started).await;
    for tasks in [&first.tasks, &second.tasks, &serving] {
        tasks.cancel();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsafe_deletion_needs_a_missing_key_not_an_outage() {
    let serving = Seams::real().tasks();
    let healthy = world(|dir| {
        serve(Shift::default(), &dir.join("kms"), &serving);
        kms(dir)
    });
    let down = world(kms);
    sealed(&healthy, b"v").await;
    let plain = Server::start().await;
    let writer = server_of(&plain, "writer", &healthy).await;
    let other = server_of(&plain, "other", &down).await;
    let secret = r#"{"metadata":{"name":"a"}}"#;
    writer.create(SECRETS_PATH, secret).await.ok();
    let path = format!("{SECRETS_PATH}/a?ignoreStoreReadErrorWithClusterBreakingPotential=true");
    assert_eq!(writer.ask("DELETE", &path, "").await.code, 409);
    assert_eq!(other.ask("DELETE", &path, "").await.code, 503);
    down.serve_rules("[{identity: {}}]");
    other.ask("DELETE", &path, "").await.ok();
    assert_eq!(writer.ask("DELETE", &path, "").await.code, 404);
    for tasks in [&healthy.tasks, &down.tasks, &serving] {
        tasks.cancel();
    }
}
