//! Informers against real API servers.

use std::sync::Mutex;

use apiserver::testing::Server;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use seams::wait::eventually;
use serde_json::json;

use super::*;
use crate::key::Partial;
use crate::testing::{Switch, admin, client};

struct Told(
    Arc<Mutex<Vec<String>>>,
    #[allow(dead_code, reason = "held")] Subscription,
);

impl Told {
    /// What is told of an informer's objects whose names have two letters at most.
    fn of(informer: &Informer<ConfigMap>) -> Self {
        let told = Arc::new(Mutex::new(Vec::new()));
        let into = told.clone();
        let subscription = informer.on_change(move |old, new| {
            let text = |object: Option<&Arc<ConfigMap>>| {
                let data = object.map(|object| object.data.clone().unwrap_or_default());
                data.map_or("-".to_string(), |data| {
                    data.get("x").cloned().unwrap_or_default()
                })
            };
            let name = old.or(new).map(|object| object.name().to_string());
            let name = name.unwrap_or_default();
            if name.len() <= 2 {
                into.lock()
                    .unwrap()
                    .push(format!("{name}:{}>{}", text(old), text(new)));
            }
        });
        Self(told, subscription)
    }

    async fn until(&self, what: &str) -> Vec<String> {
        eventually(what, || async {
            let mut told = self.0.lock().unwrap();
            let is_there = told.iter().any(|one| one == what);
            is_there.then(|| std::mem::take(&mut *told))
        })
        .await
    }
}

fn maps(client: &kube::Client) -> Api<ConfigMap> {
    Api::namespaced(client.clone(), "default")
}

async fn create(client: &kube::Client, name: &str, x: &str) {
    let map = json!({"metadata": {"name": name}, "data": {"x": x}});
    let map = crate::from_value(map).unwrap();
    maps(client)
        .create(&PostParams::default(), &map)
        .await
        .unwrap();
}

async fn change(client: &kube::Client, name: &str, x: &str) {
    let patch = Patch::Merge(json!({"data": {"x": x}}));
    maps(client)
        .patch(name, &PatchParams::default(), &patch)
        .await
        .unwrap();
}

async fn delete(client: &kube::Client, name: &str) {
    maps(client)
        .delete(name, &DeleteParams::default())
        .await
        .unwrap();
}

fn by_x(map: &ConfigMap) -> Vec<String> {
    let x = map.data.as_ref().and_then(|data| data.get("x"));
    x.cloned().into_iter().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_come_in_order_and_indexes_follow() {
    let server = Server::start().await;
    let client = client(&server);
    let seams = Seams::real();
    let tasks = seams.tasks();
    create(&client, "a", "1").await;
    let informers = Informers::new(client.clone(), &seams, &tasks);
    let informer = informers.of::<ConfigMap>();
    let index = informer.index("x", by_x);
    informers.synced().await;
    let told = Told::of(&informer);
    assert_eq!(told.until("a:->1").await, ["a:->1"]);
    change(&client, "a", "2").await;
    create(&client, "b", "2").await;
    delete(&client, "a").await;
    create(&client, "a", "3").await;
    let wanted = ["a:1>2", "b:->2", "a:2>-", "a:->3"];
    assert_eq!(told.until("a:->3").await, wanted);
    let names = |x: &str| {
        let found = index.get(x);
        found
            .iter()
            .map(|map| map.name().to_string())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        (names("1"), names("2"), names("3")),
        (vec![], vec!["b".into()], vec!["a".into()])
    );
    let b = informer.get("default", "b").unwrap();
    assert!(b.metadata.managed_fields.is_none());
    // Whoever asks again gets the same.
    assert!(Arc::ptr_eq(
        &informers.of::<ConfigMap>().get("default", "b").unwrap(),
        &b
    ));
    tasks.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_goes_on_at_another_server_where_it_was() {
    let one = Server::start().await;
    let two = one.another("two").await;
    let switch = Switch::new(vec![admin(&one), admin(&two)]);
    let seams = Seams::real();
    let tasks = seams.tasks();
    let informers = Informers::new(switch.client(), &seams, &tasks);
    let informer = informers.of::<ConfigMap>();
    informer.synced().await;
    let told = Told::of(&informer);
    let (first, second) = (client(&one), client(&two));
    create(&first, "a", "1").await;
    told.until("a:->1").await;
    let asked = switch.asked();
    assert_eq!(asked.len(), 1, "{asked:?}");
    assert!(asked[0].contains("sendInitialEvents=true"), "{asked:?}");
    // The first server goes; what happens meanwhile is told once, and nothing is listed anew.
    switch.turn(1);
    delete(&second, "a").await;
    create(&second, "b", "1").await;
    assert_eq!(told.until("b:->1").await, ["a:1>-", "b:->1"]);
    for asked in switch.asked() {
        assert!(asked.contains("resourceVersion="), "{asked}");
        assert!(!asked.contains("sendInitialEvents"), "{asked}");
    }
    tasks.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_version_expired_the_difference_is_told() {
    let server = Server::start().await;
    let switch = Switch::new(vec![admin(&server)]);
    let seams = Seams::real();
    let tasks = seams.tasks();
    let client = client(&server);
    for name in ["a", "b", "c"] {
        create(&client, name, "1").await;
    }
    let informers = Informers::new(switch.client(), &seams, &tasks);
    let informer = informers.of::<ConfigMap>();
    informer.synced().await;
    let told = Told::of(&informer);
    told.until("c:->1").await;
    switch.asked();
    // Nothing is seen while these are written.
    switch.stall(true);
    delete(&client, "a").await;
    change(&client, "b", "2").await;
    create(&client, "d", "1").await;
    switch.refuse_next(410);
    switch.stall(false);
    let mut found = told.until("d:->1").await;
    found.sort();
    assert_eq!(found, ["a:1>-", "b:1>2", "d:->1"]);
    let asked = switch.asked();
    assert!(
        asked
            .iter()
            .any(|asked| asked.contains("sendInitialEvents")),
        "{asked:?}"
    );
    tasks.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_without_streams_are_listed() {
    let server = Server::start().await;
    let switch = Switch::new(vec![admin(&server)]);
    let seams = Seams::real();
    let tasks = seams.tasks();
    let client = client(&server);
    create(&client, "a", "1").await;
    switch.refuse_next(422);
    let informers = Informers::new(switch.client(), &seams, &tasks);
    let informer = informers.of::<ConfigMap>();
    informer.synced().await;
    let told = Told::of(&informer);
    told.until("a:->1").await;
    change(&client, "a", "2").await;
    told.until("a:1>2").await;
    let asked = switch.asked();
    assert!(
        asked[1].contains("limit=500") && asked[2].contains("watch=true"),
        "{asked:?}"
    );
    tasks.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_selection_is_all_there_is() {
    let server = Server::start().await;
    let client = client(&server);
    let seams = Seams::real();
    let tasks = seams.tasks();
    create(&client, "a", "1").await;
    create(&client, "b", "1").await;
    let informers = Informers::new(client.clone(), &seams, &tasks);
    let informer = informers.selected::<ConfigMap>(Selection {
        namespace: Some("default".to_string()),
        fields: Some("metadata.name=b".to_string()),
        labels: None,
    });
    let partial = informers.of_resource::<Partial>("", "v1", "configmaps");
    informers.synced().await;
    assert_eq!(informer.list().len(), 1);
    // Only metadata is fetched of resources that are known by name alone.
    let b = partial.get("default", "b").unwrap();
    assert!(b.metadata.uid.is_some());
    informers.stop(&partial);
    assert!(!Arc::ptr_eq(
        &partial.shared,
        &informers
            .of_resource::<Partial>("", "v1", "configmaps")
            .shared
    ));
    tasks.shutdown().await;
}

/// Nothing happens to config maps, so that only the server can tell that nothing is missing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_knows_what_had_happened_before_its_term() {
    let server = Server::start().await;
    let client = client(&server);
    let seams = Seams::real();
    let tasks = seams.tasks();
    let informers = Informers::new(client.clone(), &seams, &tasks);
    let handle = informers.handle();
    let quiet = handle.of::<ConfigMap>();
    handle.synced().await;
    let namespace = crate::from_value(json!({"metadata": {"name": "later"}})).unwrap();
    let namespaces: Api<k8s_openapi::api::core::v1::Namespace> = Api::all(client.clone());
    let made = namespaces.create(&PostParams::default(), &namespace).await;
    let version = made.unwrap().metadata.resource_version.unwrap();
    let version: i64 = version.parse().unwrap();
    assert!(*quiet.shared.progress.version.borrow() < version);
    let caught_up = tokio::time::timeout(CATCH_UP_MAX / 2, handle.caught_up(version));
    caught_up.await.unwrap();
    assert!(*quiet.shared.progress.version.borrow() >= version);
    // A version that is yet to come is waited for.
    let early = tokio::time::timeout(CATCH_UP_RETRY * 3, handle.caught_up(version + 1000));
    assert!(early.await.is_err());
    tasks.shutdown().await;
}

/// Delays each frame of a response, as a busy server does.
fn slow_client(server: &Server, delay: Duration) -> kube::Client {
    use futures::StreamExt;
    use http_body_util::{BodyStream, StreamBody};
    use tower::ServiceExt;

    let slow = admin(server).map_response(move |response| {
        response.map(move |body| {
            StreamBody::new(BodyStream::new(body).then(move |frame| async move {
                tokio::time::sleep(delay).await;
                frame
            }))
        })
    });
    kube::Client::new(slow, "default")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_waiters_do_not_keep_an_informer_from_catching_up() {
    let server = Server::start().await;
    let seams = Seams::real();
    let tasks = seams.tasks();
    let informers = Informers::new(slow_client(&server, CATCH_UP_RETRY / 2), &seams, &tasks);
    let quiet = informers.of::<k8s_openapi::api::core::v1::Pod>();
    informers.synced().await;
    create(&client(&server), "a", "1").await;
    let progress = &quiet.shared.progress;
    let revision = *progress.version.borrow() + 1;
    let waiters = (0..10).map(async |waiter| {
        tokio::time::sleep(CATCH_UP_RETRY / 10 * waiter).await;
        progress.caught_up(revision).await;
    });
    timeout(CATCH_UP_MAX / 2, join_all(waiters)).await.unwrap();
    tasks.shutdown().await;
}

/// A ConfigMap whose `x` is a number. Reading 13 panics.
#[derive(Debug, Clone, serde::Deserialize)]
struct Counted {
    metadata: k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta,
    #[serde(rename = "data", deserialize_with = "count")]
    x: u8,
}

crate::view!(Counted, ConfigMap);

fn count<'de, D: serde::Deserializer<'de>>(from: D) -> Result<u8, D::Error> {
    let data: BTreeMap<String, String> = serde::Deserialize::deserialize(from)?;
    let x = data.get("x").and_then(|x| x.parse().ok());
    assert_ne!(x, Some(13), "a bug in the view");
    x.ok_or_else(|| serde::de::Error::custom("no number"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_object_costs_itself_alone_and_is_not_deleted() {
    let server = Server::start().await;
    let (client, switch) = (client(&server), Switch::new(vec![admin(&server)]));
    let seams = Seams::real();
    let tasks = seams.tasks();
    create(&client, "a", "1").await;
    create(&client, "never", "text").await;
    let informers = Informers::new(switch.client(), &seams, &tasks);
    let informer = informers.selected::<Counted>(Selection {
        namespace: Some("default".to_string()),
        ..Selection::default()
    });
    let deleted = Arc::new(Mutex::new(Vec::new()));
    let into = deleted.clone();
    let _subscription = informer.on_change(move |old, new| {
        let gone = old.filter(|_| new.is_none());
        into.lock().unwrap().extend(gone.map(|old| old.x));
    });
    let x = |name: &str| informer.get("default", name).map(|object| object.x);
    change(&client, "a", "2").await;
    eventually("a is read", || async { (x("a") == Some(2)).then_some(()) }).await;
    change(&client, "a", "13").await;
    create(&client, "b", "1").await;
    eventually("the watch goes on", || async { x("b") }).await;
    // A relist by pages keeps the last readable version too.
    switch.refuse_each(&[410, 500]);
    let lists = || {
        switch
            .asked()
            .into_iter()
            .find(|one| one.contains("limit=500"))
    };
    eventually("it lists", || async { lists() }).await;
    create(&client, "c", "1").await;
    eventually("the list is read", || async { x("c") }).await;
    assert_eq!((x("a"), x("never")), (Some(2), None));
    assert!(informer.is_unreadable("default", "a") && informer.is_unreadable("default", "never"));
    assert_eq!(informers.unreadable().len(), 2);
    assert!(deleted.lock().unwrap().is_empty());
    change(&client, "never", "3").await;
    delete(&client, "a").await;
    let is_deleted = || (*deleted.lock().unwrap() == [2]).then_some(());
    eventually("a is deleted", || async { is_deleted() }).await;
    assert_eq!((x("never"), informer.unreadable().len()), (Some(3), 0));
    assert_eq!(tasks.panics().check(), Ok(()));
    tasks.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panic_in_a_handler_or_an_index_costs_one_change() {
    let server = Server::start().await;
    let client = client(&server);
    let seams = Seams::real();
    let tasks = seams.tasks();
    let informer = Informers::new(client.clone(), &seams, &tasks).of::<ConfigMap>();
    let index = informer.index("x", |map| {
        assert_ne!(map.name(), "a", "a bug in the index");
        by_x(map)
    });
    let _broken = informer.on_change(|_, new| {
        assert_ne!(new.map(|new| new.name()), Some("a"), "a bug in the handler");
    });
    informer.synced().await;
    let told = Told::of(&informer);
    create(&client, "a", "1").await;
    create(&client, "b", "1").await;
    assert_eq!(told.until("b:->1").await, ["a:->1", "b:->1"]);
    assert_eq!(index.count("1"), 1);
    let panics = tasks.panics().report().into_iter();
    let panics: Vec<_> = panics
        .map(|one| format!("{} {}", one.task, one.count))
        .collect();
    assert_eq!(panics, ["informer handler 1", "informer index 1"]);
    tasks.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_informer_ends_with_its_last_user() {
    let server = Server::start().await;
    let seams = Seams::real();
    let tasks = seams.tasks();
    let informers = Informers::new(client(&server), &seams, &tasks);
    let borrow = || informers.borrow_resource::<Partial>("", "v1", "configmaps");
    let kept = informers.of_resource::<Partial>("", "v1", "configmaps");
    drop(borrow());
    let borrowed = borrow();
    informers.stop(&kept);
    assert!(Arc::ptr_eq(&kept.shared, &borrowed.shared) && !kept.shared.tasks.is_cancelled());
    drop(borrowed);
    assert!(kept.shared.tasks.is_cancelled());
    tasks.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resource_is_failing_until_the_server_can_list_it() {
    let server = Server::start().await;
    let switch = Switch::new(vec![admin(&server)]);
    let seams = Seams::real();
    let tasks = seams.tasks();
    switch.refuse_each(&[500; 100]);
    let informers = Informers::new(switch.client(), &seams, &tasks);
    let informer = informers.of::<ConfigMap>();
    assert_eq!(
        eventually("it fails", || async { informers.failing_resource() }).await,
        "configmaps"
    );
    switch.refuse_each(&[]);
    informer.synced().await;
    eventually("it has recovered", || async {
        informers.failing_resource().is_none().then_some(())
    })
    .await;
    tasks.shutdown().await;
}

/// The pause before an informer's tenth request, on a paused clock. The server answers request `n`
/// with a bookmark at `version(n)`, followed by `last_line`.
async fn tenth_pause(version: fn(u32) -> u32, last_line: &'static str) -> Duration {
    let (requests, mut times) = watch::channel(Vec::new());
    let server = tower::service_fn(move |_: http::Request<kube::client::Body>| {
        requests.send_modify(|times| times.push(tokio::time::Instant::now()));
        let metadata = json!({
            "resourceVersion": version(requests.borrow().len() as u32).to_string(),
            "annotations": {"k8s.io/initial-events-end": "true"},
        });
        let events = format!(
            "{{\"type\":\"BOOKMARK\",\"object\":{{\"metadata\":{metadata}}}}}\n{last_line}"
        );
        let body = kube::client::Body::from(events.into_bytes());
        std::future::ready(std::io::Result::Ok(http::Response::new(body)))
    });
    let seams = Seams::real();
    let tasks = seams.tasks();
    let informers = Informers::new(kube::Client::new(server, "default"), &seams, &tasks);
    informers.of::<ConfigMap>().synced().await;
    let times = times.wait_for(|it| it.len() >= 10).await.unwrap().clone();
    tasks.shutdown().await;
    times[9] - times[8]
}

#[tokio::test(start_paused = true)]
async fn short_watches_back_off_only_without_progress_or_before_a_relist() {
    const FAILED: &str = "{\"type\":\"ERROR\",\"object\":{\"code\":503}}\n";
    const EXPIRED: &str = "{\"type\":\"ERROR\",\"object\":{\"code\":410}}\n";
    let (short, long) = (Duration::from_millis(100), Duration::from_secs(10));
    assert!(tenth_pause(|n| n, "").await < short);
    assert!(tenth_pause(|n| n, FAILED).await < short);
    assert!(tenth_pause(|_| 1, "").await > long);
    assert!(tenth_pause(|n| n, EXPIRED).await > long);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_subscription_frees_its_handler_without_a_change() {
    let server = Server::start().await;
    let seams = Seams::real();
    let tasks = seams.tasks();
    let informer = Informers::new(client(&server), &seams, &tasks).of::<ConfigMap>();
    informer.synced().await;
    let state = Arc::new(Mutex::new(0));
    let captured = state.clone();
    drop(informer.on_change(move |_, _| *lock(&captured) += 1));
    assert_eq!(Arc::strong_count(&state), 1);
    tasks.shutdown().await;
}
