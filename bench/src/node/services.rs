//! The time from an EndpointSlice write until a connection from the node to the cluster IP reaches
//! the new endpoint. The endpoints are two addresses of the benchmark's own network namespace.
//!
//! The agent's time is split into the write, the watch and the rules. Its DNS server shares the
//! proxy's informers, so a new DNS answer marks the arrival of the watch event.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RData, RecordType};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};
use tokio::time::{sleep, timeout};

use crate::http::{Request, insist, send_all};
use crate::latency::percentile_ms;
use crate::network::ip;
use crate::node::Options;
use crate::node::machine::Machine;
use crate::node::testbed::{CLUSTER_DNS, Testbed};
use crate::report::{Aim, Report};
use crate::tasks;

const SERVICES: &str = "/api/v1/namespaces/default/services";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";

/// The hostname of the endpoint that changes.
const HOSTNAME: &str = "backend";
const PORT: u16 = 8080;
const BACKENDS: [Ipv4Addr; 2] = [Ipv4Addr::new(192, 0, 2, 1), Ipv4Addr::new(192, 0, 2, 2)];
/// The endpoints of the other Services follow this address. Nothing connects to them.
const UNUSED_ENDPOINTS: Ipv4Addr = Ipv4Addr::new(10, 128, 0, 1);

const IN_FLIGHT: usize = 64;
const AIM: Aim = Aim::Max(200.0);

/// Longer than kube-proxy's `minSyncPeriod`, so that its rate limit is not measured.
const CHANGE_PAUSE: Duration = Duration::from_millis(1200);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(250);
/// The pause between connections is this fraction of the time waited so far, and at least 1 ms.
const POLL_DIVISOR: u32 = 100;

const PHASES: [&str; 3] = ["write", "watch", "rules"];

/// The durations of the [`PHASES`] of one change. For kube-proxy, the last includes the watch.
type Phases = [Duration; 3];

pub(crate) async fn measure(
    testbed: &mut Testbed,
    options: &Options,
    report: &Report,
) -> Result<()> {
    for address in BACKENDS {
        ip(&format!("address add {address}/32 dev lo"))?;
    }
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)).await?;
    let _server = tasks::spawn(serve(listener));
    let mut counts = options.services.clone();
    counts.sort_unstable();
    counts.dedup();
    let mut existing = 0;
    for count in counts {
        // kube-proxy's load of many Services would take the CPU from the agent.
        if let Some(stock) = &mut testbed.stock {
            stock.stop_proxy();
        }
        let create = create_services(testbed, existing, count, options.endpoints);
        let mut probe = testbed.step("create the Services", create).await?;
        existing = count;
        let ours = probe.time(testbed, &testbed.ours, options.changes).await?;
        let mut latencies = vec![totals(&ours)];
        let mut stock_result = Ok(());
        if let Some(stock) = &mut testbed.stock
            && count <= options.stock_max_services
        {
            stock.start_proxy()?;
            let machine = testbed.machines()[1];
            let timed = probe.time(testbed, machine, options.changes).await;
            stock_result = timed.map(|timed| latencies.push(totals(&timed)));
        }
        for (name, share, aim) in [("p50", 0.5, Aim::None), ("max", 1.0, AIM)] {
            let metric = format!("Service change {name}, {count} Services");
            report.add_pair(&metric, percentile_ms(&mut latencies, share), "ms", aim);
            for (index, phase) in PHASES.iter().enumerate() {
                let times = Vec::from_iter(ours.iter().map(|phases| phases[index]));
                let values = percentile_ms(&mut [times], share);
                report.add_pair(
                    &format!("  {phase} {name}, {count} Services"),
                    values,
                    "ms",
                    Aim::None,
                );
            }
        }
        stock_result?;
    }
    Ok(())
}

fn totals(changes: &[Phases]) -> Vec<Duration> {
    changes.iter().map(|phases| phases.iter().sum()).collect()
}

/// Answers each connection with the address that it reached.
async fn serve(listener: TcpListener) {
    while let Ok((mut stream, _)) = listener.accept().await {
        if let Ok(SocketAddr::V4(local)) = stream.local_addr() {
            // The client may have timed out.
            let _ = stream.write_u32(local.ip().to_bits()).await;
        }
    }
}

/// Creates Services until there are `count`. The last one is the probe, so a proxy that serves it
/// has received all others.
async fn create_services(
    testbed: &Testbed,
    existing: u32,
    count: u32,
    endpoints: u32,
) -> Result<Probe> {
    let requests = (existing..count - 1).flat_map(|number| {
        let name = format!("service-{number}");
        let first = UNUSED_ENDPOINTS.to_bits() + number * endpoints;
        let addresses = (first..first + endpoints).map(Ipv4Addr::from_bits);
        [
            Request::post(SERVICES, service(&name)),
            Request::post(SLICES, slice(&name, addresses)),
        ]
    });
    send_all(&testbed.connections, IN_FLIGHT, requests).await?;

    let (api, name) = (testbed.api(), format!("probe-{count}"));
    insist(api, &Request::post(SLICES, slice(&name, [BACKENDS[0]]))).await?;
    let created = api.call(&Request::post(SERVICES, service(&name))).await?;
    let created: Value = serde_json::from_slice(&created.success()?)?;
    let cluster_ip = created["spec"]["clusterIP"].as_str();
    Ok(Probe {
        name,
        cluster_ip: cluster_ip.context("no clusterIP")?.parse()?,
        backend: 0,
    })
}

/// The Service whose endpoint changes.
struct Probe {
    name: String,
    cluster_ip: IpAddr,
    /// The index of its endpoint in [`BACKENDS`].
    backend: usize,
}

impl Probe {
    /// Waits until a node's proxy has loaded all Services, then times `changes` changes.
    async fn time(
        &mut self,
        testbed: &Testbed,
        machine: &Machine,
        changes: u16,
    ) -> Result<Vec<Phases>> {
        // A change, since the rules of a stopped proxy are still in effect.
        let action = format!("load the Services on {}", machine.name);
        let phases = testbed.step(&action, self.change(testbed, machine)).await?;
        eprintln!("  {action}: {} took {phases:.1?}", PHASES.join(", "));
        let action = format!("change an endpoint on {}", machine.name);
        let mut latencies = Vec::new();
        for _ in 0..changes {
            sleep(CHANGE_PAUSE).await;
            latencies.push(testbed.step(&action, self.change(testbed, machine)).await?);
        }
        Ok(latencies)
    }

    /// Switches to the other backend and connects until it answers.
    async fn change(&mut self, testbed: &Testbed, machine: &Machine) -> Result<Phases> {
        self.backend = 1 - self.backend;
        let backend = BACKENDS[self.backend];
        let path = format!("{SLICES}/{}", self.name);
        let patch = Request::patch(&path, slice(&self.name, [backend]));
        let started = Instant::now();
        insist(testbed.api(), &patch).await?;
        let written = started.elapsed();
        let pause = || sleep((started.elapsed() / POLL_DIVISOR).max(Duration::from_millis(1)));
        while machine.name == testbed.ours.name && !self.resolves_to(machine, backend).await? {
            pause().await;
        }
        let seen = started.elapsed();
        while self.connect(machine.socket()?).await != Some(backend) {
            pause().await;
        }
        Ok([written, seen - written, started.elapsed() - seen])
    }

    /// Whether the node's DNS server has `backend` as the endpoint.
    async fn resolves_to(&self, machine: &Machine, backend: Ipv4Addr) -> Result<bool> {
        let name = format!("{HOSTNAME}.{}.default.svc.cluster.local.", self.name);
        let mut request = Message::query();
        request.add_query(Query::query(Name::from_ascii(name)?, RecordType::A));
        let socket = machine.udp_socket()?;
        socket
            .send_to(&request.to_vec()?, (CLUSTER_DNS, 53))
            .await?;
        let mut buffer = [0; 512];
        let Ok(length) = timeout(CONNECT_TIMEOUT, socket.recv(&mut buffer)).await else {
            return Ok(false);
        };
        let records = Message::from_vec(&buffer[..length?])?.answers;
        let wanted = RData::from(IpAddr::V4(backend));
        Ok(records.iter().any(|record| record.data == wanted))
    }

    /// The backend that answers a new connection, if any.
    async fn connect(&self, socket: TcpSocket) -> Option<Ipv4Addr> {
        let exchange = async {
            let mut stream = socket.connect((self.cluster_ip, PORT).into()).await?;
            stream.read_u32().await
        };
        let address = timeout(CONNECT_TIMEOUT, exchange).await.ok()?.ok()?;
        Some(Ipv4Addr::from_bits(address))
    }
}

/// A Service without a selector, whose EndpointSlice no controller manages.
fn service(name: &str) -> String {
    let service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": { "name": name },
        "spec": { "ports": [{ "port": PORT }] },
    });
    service.to_string()
}

fn slice(service: &str, addresses: impl IntoIterator<Item = Ipv4Addr>) -> String {
    let endpoint = |address: Ipv4Addr| {
        let hostname = BACKENDS.contains(&address).then_some(HOSTNAME);
        json!({ "addresses": [address], "hostname": hostname, "conditions": { "ready": true } })
    };
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": { "name": service, "labels": { "kubernetes.io/service-name": service } },
        "addressType": "IPv4",
        "ports": [{ "name": "", "port": PORT, "protocol": "TCP" }],
        "endpoints": addresses.into_iter().map(endpoint).collect::<Value>(),
    });
    slice.to_string()
}
