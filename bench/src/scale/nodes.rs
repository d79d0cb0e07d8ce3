//! A generator process: hollow nodes with the real agent's client, and the rest of a real node's load on the masters.
//!
//! - `watch`: watches that are read but not decoded; `links`: tunnels and the NetworkPolicy stream
//! - `pods`: the requests for each pod

mod links;
mod pods;
mod watch;

use std::path::PathBuf;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};

use anyhow::Result;
use client::remote::Timings;
use client::{Identity, Remote, Transport};
use compact_watch::{ENDPOINT_SLICES, NODES, Projection, SERVICES};
use http::{Method, Request, StatusCode};
use kube::client::Body;
use nix::sys::socket::{Shutdown, SockaddrIn, getpeername, shutdown};
use node::hollow::{self, Agent, Voices};
use seams::{Seams, Tasks, lock};
use serde::{Deserialize, Serialize};
use tower::{ServiceExt, service_fn};

use crate::scale::api::{Api, CLIENT_GO_TIMINGS, Credentials, PORT};
use crate::scale::process::input_lines;
use crate::scale::stats::{Counters, Stats};

/// Besides the hollow agent's own watches, of its Node and its pods.
const SMALL_WATCHES: [&str; 3] = [
    "/apis/networking.k8s.io/v1/servicecidrs?",
    "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices?fieldSelector=metadata.name%3Dkubernetes&",
    "/api/v1/namespaces/kube-system/configmaps?fieldSelector=metadata.name%3Dtrireme-dns&",
];
const CLUSTER_WATCHES: [(&str, &Projection); 3] = [
    ("/api/v1/nodes?", &NODES),
    ("/api/v1/services?", &SERVICES),
    (
        "/apis/discovery.k8s.io/v1/endpointslices?",
        &ENDPOINT_SLICES,
    ),
];

static STATS: LazyLock<Mutex<Stats>> = LazyLock::new(Mutex::default);

/// A part of a real node's load.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, clap::ValueEnum)]
pub(crate) enum Load {
    /// The agent's frequent HTTP/2 pings; without them, client-go's
    Pings,
    /// The tunnels to the masters
    Tunnels,
    /// The NetworkPolicy stream
    Policies,
    /// A watch of kube-root-ca.crt for each namespace with a pod on the node
    ConfigMaps,
    /// A service account token for each pod
    Tokens,
    /// Three events for each pod
    Events,
}

/// The nodes of one process.
#[derive(Serialize, Deserialize)]
pub(crate) struct Shard {
    pub(crate) first: u32,
    pub(crate) count: u32,
    pub(crate) pki: PathBuf,
    pub(crate) servers: Vec<u8>,
    pub(crate) without: Vec<Load>,
    /// The nodes up to this number have the cluster-wide watches.
    pub(crate) cluster_watchers: u32,
}

impl Shard {
    fn has(&self, load: Load) -> bool {
        !self.without.contains(&load)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Read,
    Reset,
    /// Breaks all connections.
    Disconnect,
}

/// Runs the nodes until standard input ends.
pub(crate) async fn run(shard: Shard) -> Result<()> {
    let (shard, seams) = (Arc::new(shard), Seams::real());
    let tasks = seams.tasks();
    let mut config = hollow::Config {
        first: shard.first,
        count: shard.count,
        ..hollow::Config::default()
    };
    config.behaviour.stop_after = Some(Duration::ZERO);
    let (names, mut clients) = (Vec::from_iter(config.names()), Vec::new());
    for (name, number) in names.iter().zip(shard.first..) {
        clients.push(connect(&shard, name, number, &seams, &tasks)?);
        // In a burst of handshakes, the nodes would take this thread's delays for their distance to a master.
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let agent = Agent::new(config, Voices::Own(clients.clone()), &seams, &tasks);
    let each = agent.pods().zip(names.into_iter().zip(clients));
    let _subscriptions = Vec::from_iter(each.map(|(informer, (name, client))| {
        pods::follow(informer, name, Api(client), shard.clone(), tasks.clone())
    }));
    tokio::select! {
        () = agent.run(&tasks) => Ok(()),
        result = serve_commands() => result,
    }
}

fn connect(
    shard: &Shard,
    name: &str,
    number: u32,
    seams: &Seams,
    tasks: &Tasks,
) -> Result<kube::Client> {
    let credentials =
        Credentials::issue(&shard.pki, &format!("system:node:{name}"), "system:nodes")?;
    let timings = if shard.has(Load::Pings) {
        Timings::default()
    } else {
        CLIENT_GO_TIMINGS
    };
    let config = credentials.config(&shard.servers, timings);
    let remote = Remote::new(&config, seams, tasks)?;
    remote.set_node_name(name);
    let (access, _) = Remote::lasting_access("kubelet", &config, seams, tasks)?;
    let api = Api(measured(access.transport(&Identity::Component, None)));
    let wide = CLUSTER_WATCHES
        .into_iter()
        .filter(|_| number <= shard.cluster_watchers);
    for (path, projection) in wide {
        tasks.spawn(
            "watch",
            watch::follow(api.clone(), path.into(), Some(projection)),
        );
    }
    for path in SMALL_WATCHES {
        tasks.spawn("watch", watch::follow(api.clone(), path.into(), None));
    }
    if shard.has(Load::Policies) {
        tasks.spawn("policies", links::policy_stream(api.clone(), name.into()));
    }
    if shard.has(Load::Tunnels) {
        let tunnels = links::keep_tunnels(api.clone(), remote, config.servers, name.into());
        tasks.spawn("tunnels", tunnels);
    }
    Ok(api.0)
}

/// A client whose writes are timed, and whose lists are counted.
fn measured(transport: Transport) -> kube::Client {
    let service = service_fn(move |request: Request<Body>| {
        let query = request.uri().query().unwrap_or_default();
        let is_list = query.contains("sendInitialEvents") || query.contains("limit=");
        let write = (request.method() != Method::GET).then(|| Write {
            sent: Instant::now(),
            is_served: false,
        });
        let (uri, transport) = (request.uri().clone(), transport.clone());
        async move {
            let response = transport.oneshot(request).await;
            let status = response
                .as_ref()
                .map(|it| it.status())
                .map_err(ToString::to_string);
            if is_list && status == Ok(StatusCode::OK) {
                lock(&STATS).counters.lists += 1;
            }
            if let Some(mut write) = write {
                // The node authorizer may not know a new pod yet. Such a rejection is a timely response.
                write.is_served = status.as_ref().is_ok_and(|it| match it.as_u16() {
                    403 => !uri.path().contains("/leases"),
                    code => matches!(code, 200..300 | 404 | 409),
                });
                if !write.is_served {
                    note_error(format!(
                        "{uri}: {}",
                        status.map_or_else(|error| error, |it| it.to_string())
                    ));
                }
            }
            response
        }
    });
    kube::Client::new(client::transport::transport(service), "default")
}

/// Recorded when it is dropped, so that a write that its node gives up on counts as a failure.
struct Write {
    sent: Instant,
    is_served: bool,
}

impl Drop for Write {
    fn drop(&mut self) {
        lock(&STATS)
            .counters
            .writes
            .record(self.is_served.then(|| self.sent.elapsed()));
    }
}

/// Adds one to a gauge while it lives.
struct Counted(fn(&mut Stats) -> &mut u64);

impl Counted {
    fn new(gauge: fn(&mut Stats) -> &mut u64) -> Self {
        *gauge(&mut lock(&STATS)) += 1;
        Self(gauge)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        *(self.0)(&mut lock(&STATS)) -= 1;
    }
}

fn note_error(error: String) {
    lock(&STATS).counters.last_error = Some(error);
}

async fn serve_commands() -> Result<()> {
    let mut lines = input_lines();
    while let Some(line) = lines.recv().await {
        match serde_json::from_str(&line)? {
            Command::Read => {}
            Command::Reset => lock(&STATS).counters = Counters::default(),
            Command::Disconnect => disconnect()?,
        }
        println!("{}", serde_json::to_string(&*lock(&STATS))?);
    }
    Ok(())
}

/// Shuts down this process's sockets to the API. Their owners see the end of the stream, as do the servers.
fn disconnect() -> Result<()> {
    for entry in std::fs::read_dir("/proc/self/fd")? {
        let fd: i32 = entry?.file_name().to_string_lossy().parse()?;
        if getpeername::<SockaddrIn>(fd).is_ok_and(|peer| peer.port() == PORT) {
            // The server may have closed it meanwhile.
            let _ = shutdown(fd, Shutdown::Both);
        }
    }
    Ok(())
}
