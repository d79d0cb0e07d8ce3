//! Caches that start from a checkpoint, against caches that read the store.

use std::time::Duration;

use api::schema::Link;
use apiserver::testing::{OneMember, PATIENCE};
use bytes::Bytes;
use futures::{StreamExt, stream};
use raft_store::Store;
use raft_store::pb::etcdserverpb::{CompactionRequest, DeleteRangeRequest, PutRequest};
use seams::{FaultDisk, RealDisk, Rng, Seams, SeededRng};
use tokio::time::Instant;

use super::write::OBJECTS_MIN;
use super::*;
use crate::compression::Compressor;
use crate::encryption::{Encrypted, Encryption};
use crate::{Cache, Object, Source};

const PODS: &str = "/registry/pods/";
const MAPS: &str = "/registry/configmaps/";
const THINGS: &str = "/registry/example.com/things/";

struct World {
    one: OneMember,
    encryption: Arc<Encryption>,
    store: Arc<Encrypted>,
    disk: Arc<FaultDisk>,
    tasks: Tasks,
}

pub(in crate::cache) fn sources() -> impl Iterator<Item = ((String, String), Source)> {
    let stored = api::resources::resources()
        .iter()
        .filter(|of| of.storage_version == api::resources::group_version(of.group, of.version));
    stored.map(|of| {
        let source = Source {
            prefix: crate::keys::prefix(of.group, of.name, false),
            schema: Link::Static(api::schema::kind(of.group, of.version, of.kind).unwrap()),
            collection: Arc::new(crate::Collection::new(of.labels)),
        };
        ((of.group.to_string(), of.name.to_string()), source)
    })
}

impl World {
    async fn new() -> Self {
        let one = OneMember::start().await;
        seams::wait::until("a leader", || async { one.member.progress().await.is_ok() }).await;
        let tasks = one.member.tasks().child();
        let path = one.member.config().data_dir.join("encryption");
        let encryption = Encryption::pending(path, &Seams::real(), &tasks);
        let prefixes = sources().map(|(resource, source)| (source.prefix, resource));
        let store = Encrypted::new(Arc::new(one.member.clone()), encryption.clone(), prefixes);
        let disk = Arc::new(FaultDisk::new(0));
        disk.report_free_bytes(Some(1 << 40));
        Self {
            one,
            encryption,
            store: Arc::new(store),
            disk,
            tasks,
        }
    }

    fn encrypt_only(&self, resource: &str) {
        let text = format!(
            "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n\
             - resources: [{resource}]\n  providers: [{{aesgcm: {{keys: [{{name: a, secret: {}=}}]}}}}]\n",
            "A".repeat(43)
        );
        let path = self.one.member.config().data_dir.join("encryption");
        RealDisk.write_atomic(&path, text.as_bytes()).unwrap();
        self.encryption.reload().unwrap();
    }

    fn checkpoint(&self) -> Arc<Checkpoint> {
        let config = CheckpointConfig {
            member: self.one.member.clone(),
            build: "one".to_string(),
        };
        Checkpoint::new(config, Some(self.store.clone()), self.disk.clone())
    }

    fn path(&self) -> PathBuf {
        self.checkpoint().dir.join(FILE)
    }

    /// A cache that has caught up and then stopped.
    async fn start(&self, checkpoint: Option<Arc<Checkpoint>>) -> Arc<Cache> {
        let sources = sources().map(|(_, source)| source).collect();
        let cache = Cache::new(self.store.clone(), sources, Duration::ZERO, checkpoint);
        let seams = Seams::real();
        let evidence = self.tasks.declare(seams::Duty::new("cache", "follow"));
        tokio::select! {
            () = cache.run(&seams, &self.tasks, &evidence) => unreachable!(),
            done = cache.catch_up(Instant::now() + PATIENCE) => done.unwrap(),
        };
        cache
    }

    async fn save(&self, cache: &Cache) {
        let sources = [PODS, THINGS]
            .iter()
            .filter_map(|prefix| cache.sources.load().get(*prefix).cloned());
        let checkpoint = self.checkpoint();
        let written = checkpoint.write(sources.collect(), cache.applied(), &self.tasks);
        written.await.unwrap();
    }

    async fn put_raw(&self, key: String, value: String) {
        let request = PutRequest {
            key: key.into(),
            value: value.into(),
            ..PutRequest::default()
        };
        self.store.put(request, Bytes::new()).await.unwrap();
    }

    async fn put(&self, prefix: &str, name: u64, text: &str, padding: usize) {
        let padding = "x".repeat(padding);
        let metadata = format!(
            r#"{{"name":"{name}","labels":{{"a":"{text}"}},"annotations":{{"b":"{padding}"}}}}"#
        );
        let value = format!(
            r#"{{"kind":"A","apiVersion":"v1","metadata":{metadata},"spec":{{"nodeName":"{text}"}}}}"#
        );
        self.put_raw(format!("{prefix}n/{name}"), value).await;
    }

    async fn put_many(&self, prefix: &str, count: usize, text: &str) {
        let put = |name| self.put(prefix, name, text, 1000);
        stream::iter(0..count as u64)
            .for_each_concurrent(256, put)
            .await;
    }

    async fn write_randomly(&self, rng: &SeededRng, count: u64) {
        for _ in 0..count {
            let prefix = [PODS, PODS, THINGS, MAPS][rng.below(4) as usize];
            let name = rng.below(30);
            let key = format!("{prefix}n/{name}");
            let padding = [0, 500, 500, 600, 600, 70_000][rng.below(6) as usize];
            match rng.below(10) {
                0 => self.put_raw(key, "unreadable".to_string()).await,
                1 | 2 => {
                    let request = DeleteRangeRequest {
                        key: key.into(),
                        ..DeleteRangeRequest::default()
                    };
                    self.store
                        .delete_range(request, Bytes::new())
                        .await
                        .unwrap();
                }
                node => self.put(prefix, name, &node.to_string(), padding).await,
            }
        }
    }

    /// The next fill then begins at the current revision.
    async fn compact(&self) {
        let revision = self.store.progress().await.unwrap();
        let request = CompactionRequest {
            revision,
            physical: false,
        };
        self.store.compact(request).await.unwrap();
    }

    /// Whether a text is in the file, under either layer of compression.
    fn file_has(&self, text: &str) -> bool {
        let has = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains(text);
        let mut file = FrameFile::open(&*self.disk, &self.path(), Open::READ).unwrap();
        file.read::<Header>().unwrap();
        std::iter::from_fn(|| file.next_frame().unwrap()).any(|frame| {
            let mut dictionaries = Dictionaries::default();
            has(&prost::Message::encode_to_vec(&frame))
                || frame
                    .objects
                    .into_iter()
                    .any(|saved| has(&saved.load(&[], &mut dictionaries).unwrap().1.json()))
        })
    }

    fn rejection(&self) -> CheckpointError {
        self.checkpoint()
            .read(&Sources::new())
            .map(drop)
            .unwrap_err()
    }
}

/// All that readers can see.
fn contents(cache: &Cache) -> Vec<(String, Bytes)> {
    let mut all = Vec::new();
    for (prefix, source) in cache.sources.load().iter() {
        let collection = &source.collection;
        for (key, object) in &collection.tree() {
            let selectable = object.selectable(collection.labels);
            let on_node = collection.count_indexed(selectable.field("spec.nodeName"));
            let facts = (
                prefix,
                key,
                object.revision,
                object.size(),
                object.readable(),
                selectable,
                on_node,
            );
            all.push((format!("{facts:?}"), object.json()));
        }
    }
    all
}

/// Compresses some objects, with dictionaries across resources as in a fill.
fn compress(cache: &Cache, mut is_chosen: impl FnMut() -> bool) {
    let mut compressor = Compressor::default();
    for source in cache.sources.load().values() {
        for object in source.collection.tree().values().filter(|_| is_chosen()) {
            compressor.visit(&object.json);
        }
    }
}

/// Gives every pod a wrong value, so that any use of a checkpoint of this cache shows.
fn plant_fault(cache: &Cache) {
    let pods = cache.find(PODS).unwrap();
    let wrong = |(key, pod): Entry| (key, Arc::new(Object::new(pod.revision, "{}")));
    pods.reset(pods.tree().into_iter().map(wrong), cache.applied());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_from_a_checkpoint_equals_a_plain_one() {
    for seed in 0..4 {
        let rng = SeededRng::new(seed);
        let world = World::new().await;
        world.encrypt_only("configmaps");
        for round in 0..4 {
            world.write_randomly(&rng, 40).await;
            let cache = world.start(Some(world.checkpoint())).await;
            assert!(
                contents(&cache) == contents(&*world.start(None).await),
                "seed {seed}"
            );
            assert_eq!(world.disk.exists(&world.path()).unwrap(), round > 0);
            world.compact().await;
            world.write_randomly(&rng, rng.below(20)).await;
            let cache = world.start(None).await;
            compress(&cache, || rng.below(4) > 0);
            world.save(&cache).await;
        }
        // The checkpoint is now older than the history that a start replays.
        world.write_randomly(&rng, 40).await;
        if seed == 0 {
            let put = |_| world.put_raw("/other".to_string(), String::new());
            stream::iter(0..10_000).for_each_concurrent(256, put).await;
        }
        let cache = world.start(Some(world.checkpoint())).await;
        let plain = contents(&*world.start(None).await);
        assert!(contents(&cache) == plain, "seed {seed}");
        world.save(&cache).await;
        assert!(
            contents(&*world.start(Some(world.checkpoint())).await) == plain,
            "seed {seed}"
        );
        plant_fault(&cache);
        world.save(&cache).await;
        assert!(
            contents(&*world.start(Some(world.checkpoint())).await) != plain,
            "seed {seed}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_checkpoint_is_discarded() {
    let world = World::new().await;
    world.put_many(PODS, 3, "a").await;
    world.put_many(THINGS, 3, "a").await;
    world.compact().await;
    let cache = world.start(None).await;
    let plain = contents(&cache);
    plant_fault(&cache);
    world.save(&cache).await;
    let sound = world.disk.read(&world.path()).unwrap();
    let mut damaged = vec![vec![0; 4096], vec![0xff; 4096], sound.repeat(2)];
    for at in 0..sound.len() {
        let mut flipped = sound.clone();
        flipped[at] ^= 1 << (at % 8);
        damaged.extend([flipped, sound[..at].to_vec(), sound[at + 1..].to_vec()]);
    }
    for (case, bytes) in damaged.iter().enumerate() {
        world.disk.overwrite(&world.path(), bytes).unwrap();
        assert!(
            matches!(world.rejection(), CheckpointError::Io(_)),
            "case {case}"
        );
        if case % 200 == 2 {
            assert!(contents(&*world.start(Some(world.checkpoint())).await) == plain);
            assert!(!world.disk.exists(&world.path()).unwrap());
            world.save(&cache).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_checkpoint_of_other_data_is_discarded() {
    let world = World::new().await;
    world.put_many(PODS, 1, "a").await;
    world.save(&*world.start(None).await).await;
    let mut upgraded = Arc::into_inner(world.checkpoint()).unwrap();
    upgraded.build = "two".to_string();
    assert!(matches!(
        upgraded.read(&Sources::new()),
        Err(CheckpointError::OtherBuild)
    ));

    let twin = World::new().await;
    let bytes = world.disk.read(&world.path()).unwrap();
    twin.disk.create_dir_all(&twin.checkpoint().dir).unwrap();
    twin.disk.write_atomic(&twin.path(), &bytes).unwrap();
    assert!(matches!(twin.rejection(), CheckpointError::Revision(_)));
    // The same cluster ID, key and revision, with another value.
    twin.put_many(PODS, 1, "b").await;
    assert_eq!(twin.one.member.cluster_id(), world.one.member.cluster_id());
    assert!(matches!(twin.rejection(), CheckpointError::OtherData));

    world.encrypt_only("pods");
    assert!(matches!(world.rejection(), CheckpointError::Encrypted(_)));
    world.put_many(MAPS, 1, "a").await;
    world.compact().await;
    assert!(matches!(world.rejection(), CheckpointError::Revision(_)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_file_has_nothing_confidential_or_deleted_and_yields_its_space() {
    let world = World::new().await;
    let checkpoint = world.checkpoint();
    let mut last = None;
    world.encrypt_only("configmaps");
    world.put_many(SECRETS, 500, "of-a-secret").await;
    world.put_many(MAPS, 500, "of-a-map").await;
    world.put_many(THINGS, 500, "of-a-thing").await;
    checkpoint
        .update(&*world.start(None).await, &mut last, &world.tasks)
        .await;
    assert!(
        !world.disk.exists(&world.path()).unwrap(),
        "the cluster is small"
    );

    world.put_many(PODS, OBJECTS_MIN + 1, "of-a-pod").await;
    world.put(PODS, 0, "deleted", 1000).await;
    let cache = world.start(None).await;
    let pods = cache.find(PODS).unwrap();
    Compressor::default().visit(&pods.get("n/0").unwrap().json);
    compress(&cache, || true);
    pods.reset(pods.tree().without("n/0"), cache.applied());
    let found = || {
        [
            "of-a-pod",
            "of-a-thing",
            "of-a-map",
            "of-a-secret",
            "deleted",
        ]
        .map(|text| world.file_has(text))
    };
    checkpoint.update(&cache, &mut last, &world.tasks).await;
    assert_eq!(found(), [true, true, false, false, false]);
    assert_eq!(
        checkpoint.read(&Sources::new()).unwrap()[PODS].len(),
        OBJECTS_MIN
    );

    // ConfigMaps lose their rule, but the store still has them encrypted.
    world.encrypt_only("things.example.com");
    checkpoint.update(&cache, &mut last, &world.tasks).await;
    assert_eq!(found(), [true, false, false, false, false]);

    world.disk.report_free_bytes(Some(500 << 20));
    for mut last in [last, None] {
        checkpoint.update(&cache, &mut last, &world.tasks).await;
        assert!(!world.disk.exists(&checkpoint.dir).unwrap());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unfilled_cache_deletes_a_file_that_must_not_stay() {
    let world = World::new().await;
    let checkpoint = world.checkpoint();
    world.put_many(PODS, OBJECTS_MIN, "a").await;
    let filled = world.start(None).await;
    let unfilled = Cache::new(world.store.clone(), Vec::new(), Duration::ZERO, None);
    for is_disk_full in [true, false] {
        world.disk.report_free_bytes(Some(1 << 40));
        let mut last = None;
        checkpoint.update(&filled, &mut last, &world.tasks).await;
        checkpoint.update(&unfilled, &mut last, &world.tasks).await;
        assert!(world.disk.exists(&world.path()).unwrap());
        match is_disk_full {
            true => world.disk.report_free_bytes(Some(0)),
            false => world.encrypt_only("pods"),
        }
        checkpoint.update(&unfilled, &mut last, &world.tasks).await;
        assert!(!world.disk.exists(&world.path()).unwrap());
    }
}
