//! The agent's views from compact watches against those from plain watches, on real API servers.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use api::values::ip::CLUSTER_CIDR_ANNOTATION;
use apiserver::testing::{Server, until};
use apiserver_protocol::user::{MASTERS, User};
use apiserver_storage::collection::Update;
use bytes::Bytes;
use client::announcement::{ANNOUNCED_BY, FORWARDS_FOR};
use client::pod_encryption::{
    ENDPOINT_ANNOTATION, KEY_ANNOTATION, MODE_ANNOTATION, PROBLEM_ANNOTATION,
};
use client::transport::{Transport, transport};
use client::{Informer, Informers, View};
use compact_watch::{Block, Blocks, Kind, MEDIA_TYPE, NODES};
use futures::{StreamExt, TryStreamExt};
use http::Request;
use http::header::{ACCEPT, CONTENT_TYPE};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::client::Body;
use node_network::network::watches::ClusterWatches;
use node_network::network::{NodeView, SliceView};
use seams::{Rng, Seams, SeededRng};
use serde_json::{Value, json};
use tokio::sync::watch;
use tower::{BoxError, ServiceExt, service_fn};

/// Metadata that no node reads: an annotation, and the labels of the Service `kubernetes`.
const UNREAD: [&str; 3] = ["unread", "component", "provider"];

/// The prefix in the store, the path, and a generator of objects.
type Resource = (&'static str, &'static str, fn(&SeededRng) -> Value);
const RESOURCES: [Resource; 3] = [
    ("minions", "/api/v1/nodes", node),
    (
        "services/specs/default",
        "/api/v1/namespaces/default/services",
        service,
    ),
    (
        "endpointslices/default",
        "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices",
        slice,
    ),
];

/// Mostly the first choice, so that successive versions differ in few fields.
fn pick(rng: &SeededRng, choices: Value) -> Value {
    let choices = choices.as_array().unwrap();
    let bound = if rng.below(3) == 0 { choices.len() } else { 1 };
    choices[rng.below(bound as u64) as usize].clone()
}

fn node(rng: &SeededRng) -> Value {
    let metadata = json!({
        "creationTimestamp": "2026-01-01T00:00:00Z",
        "deletionTimestamp": pick(rng, json!([null, "2026-01-02T00:00:00Z"])),
        "labels": {
            "topology.kubernetes.io/zone": pick(rng, json!(["a", "b"])),
            "topology.kubernetes.io/region": "r",
        },
        "annotations": {
            CLUSTER_CIDR_ANNOTATION: "10.0.0.0/8",
            "trireme.io/private-address": "192.168.0.1",
            MODE_ANNOTATION: "all",
            KEY_ANNOTATION: "AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyA=",
            ENDPOINT_ANNOTATION: "192.0.2.1:51820",
            PROBLEM_ANNOTATION: pick(rng, json!(["", "a\t\"b\",\nü"])),
        },
    });
    let taint = pick(rng, json!(["other", "ToBeDeletedByClusterAutoscaler"]));
    let spec = json!({
        "podCIDR": "10.1.0.0/24",
        "podCIDRs": pick(rng, json!([["10.1.0.0/24", "fd00::/64"], null])),
        "taints": [{"key": taint, "effect": "NoSchedule"}],
    });
    let status = json!({
        "addresses": [{"type": "InternalIP", "address": pick(rng, json!(["192.0.2.1", "bad"]))}],
        "conditions": [
            {"type": "DiskPressure", "status": "False"},
            {"type": "Ready", "status": pick(rng, json!(["True", "Unknown"]))},
        ],
        "nodeInfo": {"containerRuntimeVersion": pick(rng, json!(["hollow://1", "containerd://2"]))},
    });
    json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "spec": spec, "status": status})
}

fn service(rng: &SeededRng) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            "namespace": "default",
            "creationTimestamp": "2026-01-01T00:00:00Z",
            "labels": {
                "service.kubernetes.io/headless": "",
                "service.kubernetes.io/service-proxy-name": "p",
            },
            "annotations": {
                ANNOUNCED_BY: pick(rng, json!(["n1", "n2"])),
                FORWARDS_FOR: "s",
                "unread": pick(rng, json!(["1", "2"])),
            },
        },
        "spec": {"clusterIP": "None", "selector": {"app": pick(rng, json!(["a", "b"]))}},
        "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.9"}]}},
    })
}

fn slice(rng: &SeededRng) -> Value {
    let flag = || pick(rng, json!([true, false, null]));
    let hints = json!({"forZones": [{"name": "a"}], "forNodes": [{"name": "n"}]});
    let endpoint = |host| {
        json!({
            "addresses": [pick(rng, json!([format!("10.1.0.{host}"), "bad"]))],
            "conditions": {"ready": flag(), "serving": flag(), "terminating": flag()},
            "hostname": pick(rng, json!([null, "h"])),
            "hints": pick(rng, json!([null, hints])),
            "nodeName": format!("n{}", host % 3),
            "targetRef": {"kind": "Pod", "name": rng.next_u64().to_string()},
        })
    };
    let owner = "kubernetes.io/service-name";
    let time = format!("2026-01-01T00:00:0{}Z", rng.below(3));
    json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {
            "namespace": "default",
            "labels": pick(rng, json!([{owner: "a"}, {owner: "b", "service.kubernetes.io/headless": ""}, {}])),
            "annotations": {"endpoints.kubernetes.io/last-change-trigger-time": time},
        },
        "addressType": pick(rng, json!(["IPv4", "FQDN"])),
        "endpoints": Vec::from_iter((rng.below(8)..rng.below(60)).map(endpoint)),
        "ports": [{"name": "p", "port": pick(rng, json!([80, 81])), "protocol": "UDP"}],
    })
}

fn fields<V: View<Meta = ObjectMeta> + Debug>(view: &V) -> String {
    let mut bare = view.clone();
    *bare.meta_mut() = ObjectMeta::default();
    format!("{} {} {bare:?}", view.name(), view.uid())
}

/// All views, without their resourceVersions. A new field of a view needs its inputs in the generators.
fn describe(
    nodes: &Informer<NodeView>,
    services: &Informer<Service>,
    slices: &Informer<SliceView>,
) -> Vec<String> {
    let mut all = Vec::from_iter(nodes.list().iter().map(|it| fields(&**it)));
    all.extend(slices.list().iter().map(|it| fields(&**it)));
    for service in services.list() {
        let mut service = Service::clone(&service);
        service.metadata.resource_version = None;
        for map in [
            &mut service.metadata.labels,
            &mut service.metadata.annotations,
        ] {
            let map = map.get_or_insert_default();
            map.retain(|key, _| !UNREAD.contains(&key.as_str()));
        }
        all.push(format!("{service:?}"));
    }
    all
}

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Compact,
    /// The server does not know the projection.
    Unsupported,
    /// A planted fault: only bookmarks arrive.
    Lossy,
}

fn admin(server: &Server) -> Transport {
    transport(server.service(User::new("admin", &[MASTERS])))
}

fn only_bookmarks(data: &[u8]) -> Bytes {
    let mut blocks = Blocks::default();
    blocks.add(data);
    while let Some(block) = blocks.next_block().unwrap() {
        if block.kind == Kind::Bookmark {
            return Block::encode(block.kind, block.revision, "").into();
        }
    }
    Bytes::new()
}

/// The server that the agent reaches, if any. A change ends its watches.
type Route = Option<(Transport, Mode)>;

fn routed(route: watch::Receiver<Route>, lists: Arc<AtomicUsize>) -> Transport {
    transport(service_fn(move |mut request: Request<Body>| {
        let mut route = route.clone();
        let is_list = !request.uri().to_string().contains("resourceVersion=");
        lists.fetch_add(usize::from(is_list), Ordering::Relaxed);
        async move {
            let (server, mode) = route.wait_for(Option::is_some).await?.clone().unwrap();
            if mode == Mode::Unsupported {
                let accept = "application/json;projection=future.v9".parse().unwrap();
                request.headers_mut().insert(ACCEPT, accept);
            }
            let response = server.oneshot(request).await?;
            Ok::<_, BoxError>(response.map(|body| {
                let frames = body.into_data_stream().map_ok(move |data| match mode {
                    Mode::Lossy => Frame::data(only_bookmarks(&data)),
                    _ => Frame::data(data),
                });
                StreamBody::new(frames.take_until(async move { route.changed().await }))
            }))
        }
    }))
}

struct Cluster {
    servers: [Server; 2],
    route: watch::Sender<Route>,
    lists: Arc<AtomicUsize>,
    agent: Informers,
    plain: Informers,
    rng: SeededRng,
}

impl Cluster {
    async fn start(seed: u64, mode: Mode) -> Self {
        let first = Server::start().await;
        let second = first.another("two").await;
        let route = watch::Sender::new(Some((admin(&first), mode)));
        let lists = Arc::<AtomicUsize>::default();
        let informers = |transport: Transport| {
            Informers::new(
                kube::Client::new(transport, "default"),
                &Seams::real(),
                &first.tasks,
            )
        };
        let cluster = Self {
            agent: informers(routed(route.subscribe(), lists.clone())),
            plain: informers(admin(&first)),
            servers: [first, second],
            route,
            lists,
            rng: SeededRng::new(seed),
        };
        cluster.views();
        cluster.agent.synced().await;
        cluster
    }

    fn connect(&self, server: u64, mode: Mode) {
        self.route
            .send_replace(Some((admin(&self.servers[server as usize]), mode)));
    }

    async fn put(&self, (prefix, _, generate): Resource, name: &str) {
        let mut object = generate(&self.rng);
        object["metadata"]["name"] = name.into();
        object["metadata"]["uid"] = pick(&self.rng, json!(["1", "2"]));
        self.servers[0]
            .put_raw(&format!("/registry/{prefix}/{name}"), &object.to_string())
            .await;
    }

    async fn churn(&self) {
        for resource in RESOURCES.repeat(4) {
            let name = format!("o{}", self.rng.below(4));
            match self.rng.below(6) {
                0 => {
                    _ = self.servers[1]
                        .ask("DELETE", &format!("{}/{name}", resource.1), "")
                        .await
                }
                _ => self.put(resource, &name).await,
            }
        }
    }

    async fn catch_up(&self, informers: &Informers) {
        informers
            .caught_up(self.servers[0].store().progress().await.unwrap())
            .await;
    }

    /// Those of the agent, and those of plain watches.
    fn views(&self) -> [Vec<String>; 2] {
        let Self { agent, plain, .. } = self;
        [
            describe(&agent.nodes(), &agent.services(), &agent.slices()),
            describe(&plain.of(), &plain.of(), &plain.of()),
        ]
    }

    async fn converge(&self) {
        self.catch_up(&self.plain).await;
        until("the views are equal", || async {
            let [agent, plain] = self.views();
            agent == plain
        })
        .await;
        assert!(self.agent.unreadable().is_empty());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn views_equal_those_of_plain_watches_across_servers_without_a_relist() {
    for seed in 0..3 {
        let cluster = Cluster::start(seed, Mode::Compact).await;
        for _ in 0..10 {
            cluster.churn().await;
            if cluster.rng.below(3) > 0 {
                cluster.route.send_replace(None);
                cluster.churn().await;
                cluster.connect(cluster.rng.below(2), Mode::Compact);
            }
            cluster.converge().await;
        }
        // A new server has all of its history in one batch, which repeats what the agent knows.
        cluster.route.send_replace(None);
        cluster.churn().await;
        let third = cluster.servers[0].another("three").await;
        cluster
            .route
            .send_replace(Some((admin(&third), Mode::Compact)));
        cluster.converge().await;
        assert_eq!(cluster.lists.load(Ordering::Relaxed), 3, "seed {seed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_moves_between_servers_with_and_without_the_projection() {
    let cluster = Cluster::start(3, Mode::Unsupported).await;
    for mode in [Mode::Unsupported, Mode::Compact].repeat(3) {
        cluster.connect(cluster.rng.below(2), mode);
        for _ in 0..3 {
            cluster.churn().await;
            cluster.converge().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_object_is_an_error_and_keeps_its_last_view() {
    let cluster = Cluster::start(4, Mode::Compact).await;
    let is_failing = || cluster.agent.failing_resource().is_some();
    for resource in RESOURCES {
        cluster.put(resource, "bad").await;
        cluster.converge().await;
        let before = cluster.views();
        cluster.servers[0]
            .put_raw(&format!("/registry/{}/bad", resource.0), "garbage")
            .await;
        until("the informer fails", || async { is_failing() }).await;
        assert_eq!(cluster.views(), before);
        cluster.put(resource, "bad").await;
        until("the informer recovers", || async { !is_failing() }).await;
        cluster.churn().await;
        cluster.converge().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn views_follow_a_cache_that_is_refilled_at_an_earlier_revision() {
    let cluster = Cluster::start(7, Mode::Compact).await;
    cluster.put(RESOURCES[0], "restored").await;
    cluster.churn().await;
    cluster.converge().await;
    let (server, store) = cluster.servers[0].another_with_losses("three").await;
    cluster
        .route
        .send_replace(Some((admin(&server), Mode::Compact)));
    // A deletion that only the replaced data has.
    let revision = server.api.storage.cache.applied() + 1000;
    let nodes = server.api.storage.cache.find("/registry/minions/").unwrap();
    nodes.apply([Update {
        revision,
        key: "restored",
        now: None,
    }]);
    until("the agent sees the deletion", || async {
        cluster.agent.nodes().get("", "restored").is_none()
    })
    .await;

    store.quarantine(true);
    until("a watch expires", || async {
        cluster.lists.load(Ordering::Relaxed) > 3
    })
    .await;
    store.quarantine(false);
    for _ in 0..3 {
        cluster.churn().await;
        cluster.converge().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pauses_lose_no_change_and_no_bookmark_overtakes_one() {
    let cluster = Cluster::start(8, Mode::Compact).await;
    let mut other_watches = Vec::new();
    for (path, projection) in [
        ("/api/v1/nodes", &NODES),
        ("/api/v1/services", &compact_watch::SERVICES),
        (
            "/apis/discovery.k8s.io/v1/endpointslices",
            &compact_watch::ENDPOINT_SLICES,
        ),
    ] {
        // Enough for pauses that span several writes.
        for _ in 0..250 {
            let request = Request::get(format!("{path}?watch=true&allowWatchBookmarks=true"));
            let request = request
                .header(ACCEPT, projection.accept())
                .body(Body::empty())
                .unwrap();
            let response = admin(&cluster.servers[0]).oneshot(request).await.unwrap();
            assert_eq!(response.headers()[CONTENT_TYPE], MEDIA_TYPE);
            other_watches.push(response);
        }
    }
    for _ in 0..5 {
        cluster.churn().await;
        cluster.converge().await;
        cluster.churn().await;
        // This restarts the watches, and so requests bookmarks.
        cluster.catch_up(&cluster.agent).await;
        let [agent, _] = cluster.views();
        cluster.catch_up(&cluster.plain).await;
        assert_eq!(agent, cluster.views()[1]);
    }
    assert_eq!(cluster.lists.load(Ordering::Relaxed), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_comparison_detects_lost_records() {
    let cluster = Cluster::start(5, Mode::Compact).await;
    cluster.converge().await;
    cluster.connect(0, Mode::Lossy);
    cluster.churn().await;
    cluster.catch_up(&cluster.agent).await;
    cluster.catch_up(&cluster.plain).await;
    let [agent, plain] = cluster.views();
    assert_ne!(agent, plain);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_fields_cause_no_event_and_no_relist() {
    let cluster = Cluster::start(6, Mode::Compact).await;
    let server = &cluster.servers[0];
    server
        .create("/api/v1/nodes", r#"{"metadata":{"name":"n"}}"#)
        .await
        .ok();
    cluster.converge().await;
    let version = || cluster.agent.nodes().get("", "n").unwrap().version();
    let before = version();
    cluster.route.send_replace(None);
    // More than the watch cache's history holds.
    for round in 10..40 {
        let patch = json!({"metadata": {"annotations": {"a": round.to_string().repeat(100_000)}}});
        server
            .ask("PATCH", "/api/v1/nodes/n", &patch.to_string())
            .await
            .ok();
    }
    let plain = format!("/api/v1/nodes?watch=true&resourceVersion={before}");
    server.watch_until(&plain, "too old").await;
    cluster.connect(1, Mode::Compact);
    cluster.put(RESOURCES[0], "later").await;
    cluster.converge().await;
    assert_eq!(version(), before);
    assert_eq!(cluster.lists.load(Ordering::Relaxed), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_authorized_watch_of_the_whole_resource_is_compact() {
    let server = Server::start().await;
    let services = &compact_watch::SERVICES;
    let plain = "application/json";
    for (group, path, projection, code, media_type) in [
        (MASTERS, "nodes?", &NODES, 200, MEDIA_TYPE),
        ("nobody", "nodes?", &NODES, 403, plain),
        (MASTERS, "services?", &NODES, 200, plain),
        (MASTERS, "nodes?labelSelector=a&", &NODES, 200, plain),
        (
            MASTERS,
            "nodes?fieldSelector=metadata.name%3Da&",
            &NODES,
            200,
            plain,
        ),
        (MASTERS, "watch/nodes/a?", &NODES, 200, plain),
        (
            MASTERS,
            "namespaces/default/services?",
            services,
            200,
            plain,
        ),
    ] {
        let request = Request::get(format!("/api/v1/{path}watch=true&allowWatchBookmarks=true"));
        let request = request
            .header(ACCEPT, projection.accept())
            .body(Body::empty())
            .unwrap();
        let user = transport(server.service(User::new("user", &[group])));
        let response = user.oneshot(request).await.unwrap();
        assert_eq!(response.status().as_u16(), code, "{path}");
        assert_eq!(response.headers()[CONTENT_TYPE], media_type, "{path}");
    }
}
