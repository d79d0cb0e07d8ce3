//! The NetworkPolicy stream, through the filter chain and over a real store.

use apiserver_protocol::user::{MASTERS, NODES, User};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Empty};
use network_policy::{Decoder, MODE_PATH, Mode, PATH, State};
use serde_json::{Value, json};
use tokio::time::timeout;
use tower::Service;

use crate::testing::{PATIENCE, Server};
use crate::tracking::Tracked;

const POLICIES: &str = "/apis/networking.k8s.io/v1/namespaces/a/networkpolicies";

async fn get(server: &Server, user: User, path: &str) -> Response<Tracked> {
    let request = Request::get(path).body(Empty::<Bytes>::new()).unwrap();
    server.service(user).call(request).await.unwrap()
}

fn node(name: &str) -> User {
    User::new(&format!("system:node:{name}"), &[NODES])
}

/// Retries while a loaded server is too slow to catch up.
async fn open(server: &Server, user: User) -> Response<Tracked> {
    seams::wait::eventually("the stream is served", || async {
        let response = get(server, user.clone(), &format!("{PATH}?node=n1")).await;
        (response.status() != 503).then_some(response)
    })
    .await
}

struct Stream {
    body: Tracked,
    decoder: Decoder,
    state: State,
}

impl Stream {
    async fn open(server: &Server) -> Self {
        let body = open(server, node("n1")).await.into_body();
        let mut stream = Self {
            body,
            decoder: Decoder::default(),
            state: State::default(),
        };
        stream.until(|state| state.revision > 0).await;
        stream
    }

    async fn until(&mut self, is_reached: impl Fn(&State) -> bool) {
        let reading = async {
            while !is_reached(&self.state) {
                let piece = self
                    .body
                    .frame()
                    .await
                    .unwrap()
                    .unwrap()
                    .into_data()
                    .unwrap();
                for batch in self.decoder.push(&piece).unwrap() {
                    self.state.apply(batch).unwrap();
                }
            }
        };
        let reached = timeout(PATIENCE, reading).await;
        assert!(reached.is_ok(), "{:?}", self.state);
    }

    async fn ends(self) {
        timeout(PATIENCE, self.body.collect())
            .await
            .unwrap()
            .unwrap();
    }
}

#[tokio::test]
async fn a_node_gets_policies_dns_and_substitutes_for_unreadable_policies() {
    let server = Server::start().await;
    server.namespace("a").await;
    let mut stream = Stream::open(&server).await;
    assert!(stream.state.empty);

    let pod = r#"{"metadata":{"name":"p"},"spec":{"nodeName":"n1","containers":[{"name":"c","image":"i"}]}}"#;
    server.create("/api/v1/namespaces/a/pods", pod).await.ok();
    let peer = json!({
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
        "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}},
    });
    let policy = json!({"metadata": {"name": "dns"}, "spec": {"egress": [{"to": [peer], "ports": [{"port": "dns-tcp"}]}]}});
    server.create(POLICIES, &policy.to_string()).await.ok();
    let service = r#"{"metadata":{"name":"kube-dns"},"spec":{"ports":[{"port":53}]}}"#;
    let service = server
        .create("/api/v1/namespaces/kube-system/services", service)
        .await
        .ok();
    stream
        .until(|state| !state.dns.is_empty() && state.sets.len() == 2)
        .await;
    let mut members: Vec<String> = stream
        .state
        .sets
        .values()
        .flatten()
        .map(|member| String::from(*member))
        .collect();
    members.sort();
    let address = service.root().text(&["spec", "clusterIP"]);
    assert_eq!(members, [address.to_string(), format!("{address}:53")]);

    server
        .put_raw("/registry/networkpolicies/a/dns", "damaged")
        .await;
    stream.until(|state| state.sets.is_empty()).await;
    assert_eq!(stream.state.namespaces["a"]["dns"].egress, Some(Vec::new()));
    for (user, name) in [
        (User::new("admin", &[MASTERS]), json!("dns")),
        (node("n1"), Value::Null),
    ] {
        let body = get(&server, user, MODE_PATH)
            .await
            .into_body()
            .collect()
            .await
            .unwrap();
        let report: Value = serde_json::from_slice(&body.to_bytes()).unwrap();
        assert_eq!(
            (&report["mode"], &report["errors"][0]["name"]),
            (&json!("audit"), &name)
        );
    }

    let off = server
        .another_with("two", |parts| parts.options.network_policy = Mode::Off)
        .await;
    let state = Stream::open(&off).await.state;
    assert_eq!((state.mode, state.empty), (Mode::Off, true));
}

#[tokio::test]
async fn only_the_node_and_those_who_may_list_everything_get_its_stream() {
    let server = Server::start().await;
    for (user, code) in [
        (node("n1"), 200),
        (node("n2"), 401),
        (User::new("system:node:n1", &[]), 401),
        (User::new("admin", &[MASTERS]), 200),
    ] {
        assert_eq!(open(&server, user).await.status().as_u16(), code);
    }
    let request = Request::get(format!("{PATH}?node=n1")).header("impersonate-user", "nobody");
    let mut admin = server.service(User::new("admin", &[MASTERS]));
    let response = admin.call(request.body(Empty::<Bytes>::new()).unwrap());
    assert_eq!(response.await.unwrap().status(), 401);
}

#[tokio::test]
async fn streams_end_with_the_cache_the_quorum_and_the_server() {
    let server = Server::start().await;
    let (other, losses) = server.another_with_losses("two").await;
    let stream = Stream::open(&other).await;
    losses.quarantine(true);
    stream.ends().await;
    losses.quarantine(false);

    let stream = Stream::open(&other).await;
    losses.cut_off(true);
    stream.ends().await;

    let stream = Stream::open(&server).await;
    server.api.tasks.cancel();
    stream.ends().await;
}
