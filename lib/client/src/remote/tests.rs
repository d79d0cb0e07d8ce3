//! Failover between real API servers over HTTPS, in a network with holes.

mod kubeconfig;

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use apiserver::testing::{ADMIN_TOKEN, PATIENCE, Server, until};
use async_trait::async_trait;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use kube::Api;
use kube::api::{ListParams, Patch, PatchParams};
use seams::wait::eventually;
use seams::{BoxedStream, Listener, Net, RealNet};
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, timeout};

use super::*;
use crate::errors;
use crate::informer::Informers;
use crate::testing::client;

/// Where the servers say that they are. Loopback addresses cannot be advertised.
const ADVERTISED: [&str; 2] = ["192.0.2.1:6443", "192.0.2.2:6443"];

/// A network in which everything to an address may vanish, as if the machine there lost its power.
#[derive(Clone, Default)]
struct Holes {
    gone: Arc<Mutex<HashMap<String, Arc<AtomicBool>>>>,
    /// Where the advertised addresses lead.
    advertised: Vec<SocketAddr>,
}

impl Holes {
    fn of(&self, address: &str) -> Arc<AtomicBool> {
        self.gone
            .lock()
            .unwrap()
            .entry(address.to_string())
            .or_default()
            .clone()
    }
}

#[async_trait]
impl Net for Holes {
    async fn connect(&self, address: &str) -> io::Result<BoxedStream> {
        let advertised = ADVERTISED.iter().position(|known| *known == address);
        let address = advertised.map_or(address.into(), |at| self.advertised[at].to_string());
        let is_gone = self.of(&address);
        if is_gone.load(Ordering::SeqCst) {
            std::future::pending::<()>().await;
        }
        let inner = RealNet.connect(&address).await?;
        Ok(Box::new(Pipe { inner, is_gone }))
    }

    async fn resolve(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        RealNet.resolve(host).await
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        RealNet.listen(address).await
    }
}

struct Pipe {
    inner: BoxedStream,
    is_gone: Arc<AtomicBool>,
}

impl AsyncRead for Pipe {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.is_gone.load(Ordering::SeqCst) {
            true => Poll::Pending,
            false => Pin::new(&mut self.inner).poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.is_gone.load(Ordering::SeqCst) {
            true => Poll::Ready(Ok(bytes.len())),
            false => Pin::new(&mut self.inner).poll_write(cx, bytes),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

/// Two servers over one store, and a client of both.
struct World {
    servers: [Server; 2],
    addresses: [SocketAddr; 2],
    config: Config,
    holes: Holes,
    seams: Seams,
    tasks: Tasks,
    dir: TempDir,
}

impl World {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (ca, cert, key) = certificates(&dir);
        let one = Server::start().await;
        let two = one.another_at("two", ADVERTISED[1]).await;
        let addresses = [one.listen(&cert, &key).await, two.listen(&cert, &key).await];
        let holes = Holes {
            advertised: addresses.to_vec(),
            ..Holes::default()
        };
        let seams = Seams {
            net: Arc::new(holes.clone()),
            ..Seams::real()
        };
        let config = Config {
            servers: addresses.iter().map(|at| format!("https://{at}")).collect(),
            ca: Some(Source::File(ca)),
            token: Some(Source::Bytes(ADMIN_TOKEN.into())),
            ..Config::default()
        };
        Self {
            servers: [one, two],
            addresses,
            config,
            holes,
            tasks: seams.tasks(),
            seams,
            dir,
        }
    }

    fn remote(&self) -> Remote {
        Remote::new(&self.config, &self.seams, &self.tasks).unwrap()
    }

    /// The server that a transport uses now.
    fn current(&self, remote: &Remote) -> usize {
        let (server, _) = remote.inner.server();
        let at = server.authority().as_str();
        let mut servers = self.config.servers.iter();
        servers.position(|url| url.ends_with(at)).unwrap()
    }

    fn lose(&self, at: usize, is_gone: bool) {
        let hole = self.holes.of(&self.addresses[at].to_string());
        hole.store(is_gone, Ordering::SeqCst);
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

fn certificates(dir: &TempDir) -> (PathBuf, PathBuf, PathBuf) {
    let names = vec!["127.0.0.1".to_string()];
    let made = rcgen::generate_simple_self_signed(names).unwrap();
    let write = |name: &str, pem: String| {
        let path = dir.path().join(name);
        Seams::real()
            .disk
            .write_atomic(&path, pem.as_bytes())
            .unwrap();
        path
    };
    let cert = write("cert", made.cert.pem());
    let key = write("key", made.signing_key.serialize_pem());
    (cert.clone(), cert, key)
}

fn maps(client: &kube::Client) -> Api<ConfigMap> {
    Api::namespaced(client.clone(), "default")
}

async fn put(client: &kube::Client, name: &str, x: &str) {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"x": x}});
    let options = PatchParams::apply("test").force();
    maps(client)
        .patch(name, &options, &Patch::Apply(map))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_connection_to_another_server_is_closed() {
    let world = World::start().await;
    let remote = world.remote();
    // On a busy machine either server may seem nearer.
    let servers = remote.inner.ring().servers.clone();
    for server in servers {
        drop(server.place().await.unwrap());
    }
    // Each open connection has a reference.
    let references =
        |at: usize| Arc::strong_count(&world.holes.of(&world.addresses[at].to_string()));
    let before = [0, 1].map(references);
    nearest::follow([remote.clone(), remote.clone()], &world.tasks);
    until("it is closed", || async {
        let other = 1 - world.current(&remote);
        references(other) < before[other]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_abandoned_request_replaces_the_silent_connection_to_a_balancer() {
    let mut world = World::start().await;
    world.config.servers.truncate(1);
    let remote = world.remote();
    let maps = maps(&kube::Client::new(transport(remote.clone()), "default"));
    let all = ListParams::default();
    remote.assume_slack(api::slack::MAX);
    maps.list(&all).await.unwrap();
    // Only the existing connection is lost.
    world.lose(0, true);
    world.holes.gone.lock().unwrap().clear();
    let limit = Duration::from_secs(6);
    assert!(timeout(limit, maps.list(&all)).await.is_err());
    timeout(limit, maps.list(&all)).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_vanishes_is_left_at_the_first_missed_ping() {
    let mut world = World::start().await;
    let timings = &mut world.config.timings;
    assert!(timings.ping_interval + timings.ping_timeout < Duration::from_secs(2));
    // A request that dials the lost server never ends.
    timings.connect = 10 * PATIENCE;
    let remote = world.remote();
    let client_of_both = kube::Client::new(transport(remote.clone()), "default");
    let informers = Informers::new(client_of_both.clone(), &world.seams, &world.tasks);
    let informer = informers.of::<ConfigMap>();
    informer.synced().await;
    let x = |name: &str| {
        let map = informer.get("default", name)?;
        map.data.as_ref()?.get("x").cloned()
    };
    for round in ["1", "2"] {
        let lost = world.current(&remote);
        let other = client(&world.servers[1 - lost]);
        put(&other, "m", round).await;
        eventually("it is seen", || async { (x("m")? == round).then_some(()) }).await;
        world.lose(lost, true);
        put(&other, "after", round).await;
        // One asks, one watches.
        let read = timeout(PATIENCE, maps(&client_of_both).get("after")).await;
        read.expect("the lost server was dialed").unwrap();
        eventually("it is seen elsewhere", || async {
            (x("after")? == round).then_some(())
        })
        .await;
        assert_ne!(world.current(&remote), lost);
        world.lose(lost, false);
    }
}

/// It still answers pings and whatever it can answer by itself, such as watches.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_is_cut_off_from_its_store_is_left() {
    let mut world = World::start().await;
    let (apart, losses) = world.servers[0].another_with_losses("three").await;
    let file = |name: &str| world.dir.path().join(name);
    let address = apart.listen(&file("cert"), &file("key")).await;
    world.config.servers[0] = format!("https://{address}");
    let mut remote = world.remote();
    while world.current(&remote) != 0 {
        remote = world.remote();
    }
    let client = &kube::Client::new(transport(remote.clone()), "default");
    put(client, "m", "0").await;
    let informers = Informers::new(client.clone(), &world.seams, &world.tasks);
    let informer = informers.of::<ConfigMap>();
    informer.synced().await;
    losses.cut_off(true);
    let start = Instant::now();
    let read = async {
        let map = maps(client).get("m").await.unwrap();
        (map, start.elapsed())
    };
    // The first server tells at last that it was not done.
    let ((map, took), ()) = tokio::join!(read, put(client, "n", "1"));
    assert_eq!(map.data.unwrap()["x"], "0");
    assert!(took < Duration::from_secs(6), "{took:?}");
    assert_ne!(world.current(&remote), 0);
    eventually("the watch goes on elsewhere", || async {
        informer.get("default", "n")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn masters_that_came_later_are_asked_when_the_first_one_vanishes() {
    let mut world = World::start().await;
    let all = ADVERTISED.map(|address| format!("https://{address}"));
    world.config.servers = vec![all[0].clone()];
    world.config.server_name = Some("127.0.0.1".into());
    let admin = &client(&world.servers[0]);
    until("both are published", || async {
        masters::look(admin, &all[..1]).await.unwrap() == all
    })
    .await;
    let (seams, tasks) = (&world.seams, &world.tasks);
    let lasting = Remote::lasting_access("kube-test", &world.config, seams, tasks);
    let (access, mut known) = lasting.unwrap();
    let told = timeout(PATIENCE, known.wait_for(|known| *known == all)).await;
    drop(told.unwrap().unwrap());
    let own = access.client(&Identity::Component, None);
    put(&own, "m", "1").await;
    world.lose(0, true);
    let read = maps(&own).get("m").await.unwrap();
    assert_eq!(read.data.unwrap()["x"], "1");
    put(&own, "m", "2").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn known_masters_are_given_up_only_for_one_that_responds() {
    let world = World::start().await;
    let remotes = [world.remote()];
    let client = kube::Client::new(transport(remotes[0].clone()), "default");
    let known = &world.config.servers;
    let nobody = ["https://127.0.0.1:1".to_string()];
    assert!(!masters::adopt(&remotes, &client, known, &nobody).await);
    put(&client, "m", "1").await;
    assert!(masters::adopt(&remotes, &client, known, &known[1..]).await);
    assert_eq!(world.current(&remotes[0]), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_that_are_not_there_are_passed_over() {
    let mut world = World::start().await;
    let nobody = "https://127.0.0.1:1".to_string();
    world.config.servers = [nobody.clone(), nobody, world.config.servers[0].clone()].into();
    for _ in 0..4 {
        let client = kube::Client::new(transport(world.remote()), "default");
        let start = Instant::now();
        put(&client, "m", "1").await;
        assert!(start.elapsed() < Duration::from_secs(3));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_leaves_is_left_without_an_error() {
    let world = World::start().await;
    let remote = world.remote();
    let client = kube::Client::new(transport(remote.clone()), "default");
    put(&client, "m", "0").await;
    let at = world.current(&remote);
    world.servers[at].tasks.cancel();
    for round in 1..20 {
        put(&client, "m", &round.to_string()).await;
    }
    assert_ne!(world.current(&remote), at);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn service_accounts_act_by_tokens_in_their_names() {
    let world = World::start().await;
    let config = &world.config;
    let access = Remote::access("kube-test", config, &world.seams, &world.tasks).unwrap();
    let own = access.client(&Identity::Component, None);
    let namespaces: Api<Namespace> = Api::all(own.clone());
    assert!(
        namespaces
            .list(&ListParams::default())
            .await
            .unwrap()
            .items
            .len()
            >= 2
    );
    let identity = Identity::system("deployment-controller");
    let client = access.client(&identity, None);
    let refused = maps(&client)
        .list(&ListParams::default())
        .await
        .unwrap_err();
    assert!(errors::is_forbidden(&refused), "{refused}");
    let message = &errors::status(&refused).unwrap().message;
    let name = "User \"system:serviceaccount:kube-system:deployment-controller\"";
    assert!(message.contains(name), "{message}");
    // Whoever shows nothing is nobody, and a certificate nobody signed is refused.
    let nobody = Remote::new(&config.without_credentials(), &world.seams, &world.tasks).unwrap();
    let nobody = kube::Client::new(transport(nobody), "default");
    let refused = maps(&nobody)
        .list(&ListParams::default())
        .await
        .unwrap_err();
    assert!(errors::is_forbidden(&refused), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_clients_with_slack_wait_for_a_starting_server() {
    let world = World::start().await;
    let (starting, losses) = world.servers[0].another_cut_off("three");
    let file = |name: &str| world.dir.path().join(name);
    let url = format!(
        "https://{}",
        starting.listen(&file("cert"), &file("key")).await
    );
    let remote = world.remote();
    let ping = async || remote.get_at(&url, "/livez/ping").await.is_ok();
    assert!(ping().await);
    remote.assume_slack(Duration::from_millis(100));
    assert!(!ping().await);
    losses.cut_off(false);
    until("the cache is filled", ping).await;
}

#[test]
fn only_https_is_spoken() {
    assert_eq!(authority("https://a:6443").unwrap().as_str(), "a:6443");
    assert_eq!(authority("https://u:p@a:1").unwrap().as_str(), "a:1");
    assert_eq!(
        authority("https://[::1]:6443/").unwrap().as_str(),
        "[::1]:6443"
    );
    for wrong in ["", "a:6443", "http://a:6443", "https://a:6443/path"] {
        assert!(authority(wrong).is_err(), "{wrong}");
    }
}
