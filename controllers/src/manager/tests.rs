//! Controllers as the manager runs them, against a real API server.

use std::collections::BTreeMap;

use async_trait::async_trait;
use client::{EventType, Informer, Key, Queue, Subscription, View, errors};
use k8s_openapi::api::core::v1::{ConfigMap, Event, ObjectReference};
use kube::Api;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use serde_json::json;

use super::*;
use crate::controller::{Again, Controller, Error};
use crate::testing::{Cluster, eventually};

/// Copies `in` of every config map to `out`. It has bugs: `poison` panics, and `unheard` wakes nothing.
struct Copier {
    maps: Informer<ConfigMap>,
    context: Context,
    _subscription: Subscription,
}

#[async_trait]
impl Controller for Copier {
    type Key = Key;

    fn start(context: &Context, queue: &Queue<Key>) -> Self {
        let maps = context.informers.of::<ConfigMap>();
        let queue = queue.clone();
        let subscription = maps.on_change(move |_, new| {
            if let Some(new) = new.filter(|new| new.name() != "unheard") {
                queue.add(Key::of(&**new));
            }
        });
        Self {
            maps,
            context: context.clone(),
            _subscription: subscription,
        }
    }

    async fn sync(&self, key: &Key) -> Result<Again, Error> {
        let Some(map) = self.maps.get(&key.namespace, &key.name) else {
            return Ok(Again::Done);
        };
        let data = map.data.clone().unwrap_or_default();
        assert!(!data.contains_key("poison"), "a bug in the sync");
        let wanted = data
            .get("in")
            .filter(|wanted| data.get("out") != Some(wanted));
        let Some(wanted) = wanted else {
            return Ok(Again::Done);
        };
        let maps: Api<ConfigMap> = Api::namespaced(self.context.client.clone(), &key.namespace);
        let patch = Patch::Merge(json!({"data": {"out": wanted}}));
        maps.patch(&key.name, &PatchParams::default(), &patch)
            .await?;
        let object = ObjectReference {
            kind: Some("ConfigMap".to_string()),
            namespace: Some(key.namespace.to_string()),
            name: Some(key.name.to_string()),
            ..ObjectReference::default()
        };
        let recorder = self.context.recorder("copier");
        recorder.event(&object, EventType::Normal, "Copied", "It was copied");
        Ok(Again::Done)
    }

    /// Panics when it finds the config map `crash`, which it deletes first.
    async fn background(&self, _: &Queue<Key>) {
        let maps: Api<ConfigMap> = Api::namespaced(self.context.client.clone(), "default");
        let deleted = maps
            .delete("crash", &kube::api::DeleteParams::default())
            .await;
        assert!(deleted.is_err(), "a bug in the background task");
    }

    fn resync_keys(&self) -> Vec<Key> {
        crate::controller::keys_of(&self.maps)
    }
}

/// An identity that may write config maps and events.
const ROWS: &[Row] = &[Row::of::<Copier>("copier", "namespace-controller")];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_controller_brings_objects_to_what_they_should_be() {
    let cluster = Cluster::start().await;
    allow_everything(&cluster).await;
    cluster.run(ROWS);
    let maps: Api<ConfigMap> = Api::namespaced(cluster.admin.clone(), "default");
    let mut map = ConfigMap::default();
    map.metadata.name = Some("m".to_string());
    map.data = Some(BTreeMap::from([("in".to_string(), "1".to_string())]));
    maps.create(&PostParams::default(), &map).await.unwrap();
    let found = eventually("it is copied", || async {
        let map = maps.get("m").await.unwrap();
        map.data.as_ref()?.get("out")?;
        Some(map)
    })
    .await;
    // Objects know who changed them.
    let managers = found.metadata.managed_fields.unwrap_or_default();
    let managers: Vec<_> = managers.into_iter().filter_map(|one| one.manager).collect();
    assert!(
        managers.contains(&"kube-controller-manager".to_string()),
        "{managers:?}"
    );
    let events: Api<Event> = Api::namespaced(cluster.admin.clone(), "default");
    let event = eventually("there is an event", || async {
        let events = events.list(&ListParams::default()).await.unwrap();
        events
            .items
            .into_iter()
            .find(|event| event.reason.as_deref() == Some("Copied"))
    })
    .await;
    assert_eq!(event.source.unwrap().component.as_deref(), Some("copier"));
    assert_eq!(event.count, Some(1));
}

/// Starts the copier on config maps with one key each, and waits until the last one is copied.
async fn until_last_is_copied(maps: &[(&str, &str)], settings: Settings) -> Cluster {
    let cluster = Cluster::start().await;
    allow_everything(&cluster).await;
    let api: Api<ConfigMap> = Api::namespaced(cluster.admin.clone(), "default");
    for (name, key) in maps {
        let map = json!({"metadata": {"name": name}, "data": {*key: "1"}});
        api.create(&PostParams::default(), &client::from_value(map).unwrap())
            .await
            .unwrap();
    }
    cluster.run_with(ROWS, settings);
    let (last, _) = maps.last().unwrap();
    eventually("it is copied", || async {
        api.get(last).await.unwrap().data?.remove("out")
    })
    .await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panic_in_a_sync_costs_that_key_and_is_retried() {
    // More than there are workers.
    let mut maps = ["a", "b", "c", "d", "e", "f"]
        .map(|name| (name, "poison"))
        .to_vec();
    maps.push(("good", "in"));
    let cluster = until_last_is_copied(&maps, Settings::default()).await;
    let panics = cluster.tasks.panics();
    eventually("they are retried", || async {
        (panics.report().first()?.count > 12).then_some(())
    })
    .await;
    assert_eq!(panics.check(), Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_other_panic_restarts_the_controller() {
    let cluster =
        until_last_is_copied(&[("crash", "x"), ("first", "in")], Settings::default()).await;
    let panics = cluster.tasks.panics();
    let crash = eventually("it has crashed", || async { panics.report().pop() }).await;
    assert_eq!((&*crash.task, crash.count), ("copier", 1));
    let maps: Api<ConfigMap> = Api::namespaced(cluster.admin.clone(), "default");
    let patch = Patch::Merge(json!({"data": {"in": "2"}}));
    maps.patch("first", &PatchParams::default(), &patch)
        .await
        .unwrap();
    eventually("it works again", || async {
        (maps.get("first").await.unwrap().data?["out"] == "2").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_resync_makes_up_for_a_missed_wake_up() {
    let settings = Settings {
        resync_period: std::time::Duration::from_millis(50),
        ..Settings::default()
    };
    until_last_is_copied(&[("unheard", "in")], settings).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn controllers_act_in_their_own_names() {
    let cluster = Cluster::start().await;
    let identity = Identity::system("deployment-controller");
    let client = cluster.access.client(&identity, None);
    let maps: Api<ConfigMap> = Api::namespaced(client, "default");
    let refused = maps.list(&ListParams::default()).await.unwrap_err();
    assert!(errors::is_forbidden(&refused), "{refused}");
    let message = &errors::status(&refused).unwrap().message;
    let wanted = "User \"system:serviceaccount:kube-system:deployment-controller\" cannot list";
    assert!(message.contains(wanted), "{message}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn warm_informers_have_their_objects_before_anybody_leads() {
    let cluster = Cluster::start().await;
    let early = client::from_value(json!({"metadata": {"name": "early"}})).unwrap();
    let maps: Api<ConfigMap> = Api::namespaced(cluster.admin.clone(), "default");
    maps.create(&PostParams::default(), &early).await.unwrap();
    let settings = Settings::default();
    let access = cluster.access.clone();
    let manager = Manager::new(ROWS, access, settings, &cluster.seams, &cluster.tasks);
    manager.warm();
    let maps = manager.informers().of::<ConfigMap>();
    maps.synced().await;
    assert!(maps.list().iter().any(|map| map.name() == "early"));
}

#[test]
fn controllers_are_chosen_by_name() {
    let on = Row::of::<Copier>("on", "x");
    let off = Row::of::<Copier>("off", "x").once("of").off_by_default();
    let words = |text: &str| text.split(',').map(str::to_string).collect::<Vec<_>>();
    for (text, on_wanted, off_wanted) in [
        ("*", true, false),
        ("*,off", true, true),
        ("*,-on", false, false),
        ("-on,*", false, false),
        ("off", false, true),
        ("of", false, true),
        ("*,-of,off", true, false),
    ] {
        let wanted = words(text);
        assert_eq!(is_wanted(&on, &wanted), on_wanted, "{text}");
        assert_eq!(is_wanted(&off, &wanted), off_wanted, "{text}");
    }
    assert_eq!(
        crate::controller::unknown(&[on, off], &words("*,on,-x,of")),
        ["x"]
    );
}

async fn allow_everything(cluster: &Cluster) {
    use k8s_openapi::api::rbac::v1::{ClusterRoleBinding, RoleRef, Subject};
    let binding = ClusterRoleBinding {
        metadata: k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta {
            name: Some("everybody".to_string()),
            ..Default::default()
        },
        role_ref: RoleRef {
            api_group: Some("rbac.authorization.k8s.io".to_string()),
            kind: "ClusterRole".to_string(),
            name: "cluster-admin".to_string(),
        },
        subjects: Some(vec![Subject {
            kind: "Group".to_string(),
            name: "system:serviceaccounts".to_string(),
            ..Subject::default()
        }]),
    };
    let bindings: Api<ClusterRoleBinding> = Api::all(cluster.admin.clone());
    bindings
        .create(&PostParams::default(), &binding)
        .await
        .unwrap();
}

#[test]
fn only_a_master_runs_the_built_in_add_ons_by_default() {
    let mut rows = CONTROLLERS.iter();
    let row = rows
        .find(|row| row.name == "kube-dns-service-controller")
        .unwrap();
    for (wanted, standalone, in_master) in [
        ("*", false, true),
        ("*,-kube-dns-service-controller", false, false),
        ("job", false, false),
        ("job,kube-dns-service-controller", true, true),
    ] {
        let wanted: Vec<String> = wanted.split(',').map(String::from).collect();
        assert_eq!(is_wanted(row, &wanted), standalone, "{wanted:?}");
        let wanted = crate::controller::wanted_in_master(CONTROLLERS, &wanted);
        assert_eq!(is_wanted(row, &wanted), in_master, "{wanted:?}");
    }
}

impl crate::controller::WorkKey for u32 {}

/// Has a backlog of keys whose syncs never wait.
struct Backlog(tokio::sync::Notify);

/// The keys that were left when another task first ran after a sync.
static KEYS_LEFT: std::sync::OnceLock<usize> = std::sync::OnceLock::new();

#[async_trait]
impl Controller for Backlog {
    type Key = u32;

    fn start(_: &Context, _: &Queue<u32>) -> Self {
        Self(tokio::sync::Notify::new())
    }

    async fn sync(&self, _: &u32) -> Result<Again, Error> {
        self.0.notify_one();
        Ok(Again::Done)
    }

    async fn background(&self, queue: &Queue<u32>) {
        for key in 0..1000 {
            queue.add(key);
        }
        self.0.notified().await;
        KEYS_LEFT.get_or_init(|| queue.len());
    }

    fn resync_keys(&self) -> Vec<u32> {
        Vec::new()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_backlog_does_not_starve_other_tasks() {
    const ROWS: &[Row] = &[Row::of::<Backlog>("backlog", "namespace-controller")];
    let cluster = Cluster::start().await;
    cluster.run(ROWS);
    let left = eventually("a key is synced", || async { KEYS_LEFT.get().copied() }).await;
    assert!(left > 0);
}

/// The syncs of one namespace never end, and it has far more keys than there are workers.
struct Flooded {
    stuck: tokio::sync::Semaphore,
}

static IS_QUIET_SYNCED: std::sync::OnceLock<()> = std::sync::OnceLock::new();

#[async_trait]
impl Controller for Flooded {
    type Key = Key;

    fn start(_: &Context, _: &Queue<Key>) -> Self {
        Self {
            stuck: tokio::sync::Semaphore::new(0),
        }
    }

    async fn sync(&self, key: &Key) -> Result<Again, Error> {
        if &*key.namespace == "flood" {
            self.stuck.add_permits(1);
            std::future::pending::<()>().await;
        }
        IS_QUIET_SYNCED.get_or_init(|| ());
        Ok(Again::Done)
    }

    async fn background(&self, queue: &Queue<Key>) {
        for name in 0..10_000 {
            queue.add(Key::new("flood", &name.to_string()));
        }
        let workers = u32::try_from(self.workers()).unwrap();
        let _all_stuck = self.stuck.acquire_many(workers).await;
        queue.add(Key::new("quiet", "a"));
    }

    fn resync_keys(&self) -> Vec<Key> {
        Vec::new()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_that_holds_all_workers_delays_no_other() {
    const ROWS: &[Row] = &[Row::of::<Flooded>("flooded", "namespace-controller")];
    let cluster = Cluster::start().await;
    cluster.run(ROWS);
    eventually("the quiet namespace is synced", || async {
        IS_QUIET_SYNCED.get().copied()
    })
    .await;
}
