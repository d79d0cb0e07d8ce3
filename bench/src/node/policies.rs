//! NetworkPolicy between two pods of one node: the time from a policy's write until a packet passes, and the cost of
//! policies for a TCP stream. The benchmark opens its own sockets in the pods' network namespaces.

use std::collections::HashSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use hosts::programs::output;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, UdpSocket};
use tokio::time::{sleep, timeout};

use crate::http::{Request, insist, send_all};
use crate::latency::percentile_ms;
use crate::node::testbed::Testbed;
use crate::node::{Options, pods};
use crate::report::{Aim, Report};

const POLICIES: &str = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies";
/// The peers are Pod objects with an address and no node.
const PEERS: &str = "/api/v1/namespaces/kube-public/pods";
const FIRST_PEER: Ipv4Addr = Ipv4Addr::new(10, 128, 0, 1);
/// The numbers of policies and of addresses in the baseline.
const FEW: u32 = 10;
const IN_FLIGHT: usize = 64;

const STREAM_PORT: u16 = 8080;
const BLOCK_BYTES: usize = 64 << 10;
const STREAM_TIME: Duration = Duration::from_millis(500);
const STREAM_ROUNDS: usize = 15;
const FIRST_PROBE_PORT: u16 = 10_000;
const PROBE_INTERVAL: Duration = Duration::from_millis(1);
/// The port must stay closed for this long before a change.
const CHANGE_PAUSE: Duration = Duration::from_millis(400);

pub(crate) async fn measure(testbed: &Testbed, options: &Options, report: &Report) -> Result<()> {
    let (policies, addresses) = (options.policies, options.policy_addresses);
    let mut pair = Pair::start(testbed).await?;
    let mut latencies = Vec::new();
    for (count, peers) in [(FEW, 0..FEW), (policies, FEW..addresses)] {
        let total = peers.end;
        let created = peers.clone().map(|number| peer(number, policies));
        testbed
            .step(
                "create the peers",
                send_all(&testbed.connections, IN_FLIGHT, created),
            )
            .await?;
        testbed
            .step(
                "assign their addresses",
                send_all(&testbed.connections, IN_FLIGHT, peers.map(peer_status)),
            )
            .await?;
        testbed
            .step("load the policies", pair.isolate(count))
            .await?;
        check_loaded(testbed, total)?;
        let mut times = Vec::new();
        for _ in 0..options.changes {
            times.push(testbed.step("change a policy", pair.change()).await?);
        }
        latencies.insert(0, times);
        testbed.step("delete the policies", pair.open()).await?;
    }
    for (name, share, aim) in [("p50", 0.5, Aim::MaxRatio(2.0)), ("max", 1.0, Aim::None)] {
        report.add_pair(
            &format!("Policy change {name}, {policies}/{FEW} policies"),
            percentile_ms(&mut latencies, share),
            "ms",
            aim,
        );
    }
    let (mut with, mut without) = (Vec::new(), Vec::new());
    for _ in 0..STREAM_ROUNDS {
        testbed
            .step("load the policies", pair.isolate(policies))
            .await?;
        with.push(testbed.step("stream", pair.time_per_gib()).await?);
        testbed.step("delete the policies", pair.open()).await?;
        without.push(testbed.step("stream", pair.time_per_gib()).await?);
    }
    report.add_pair(
        "Pod stream, with/without policies",
        percentile_ms(&mut [with, without], 0.5),
        "ms/GiB",
        Aim::MaxRatio(1.05),
    );
    pods::delete_all(testbed).await
}

/// A client pod and a server pod.
struct Pair<'t> {
    testbed: &'t Testbed,
    client: IpAddr,
    server: IpAddr,
    /// Each probe has a new port, so that it finds no conntrack entry.
    port: u16,
}

impl<'t> Pair<'t> {
    async fn start(testbed: &'t Testbed) -> Result<Self> {
        let mut spec = pods::spec(&testbed.ours);
        spec["enableServiceLinks"] = false.into();
        pods::start_with(testbed, &testbed.ours, "pair", 2, &spec).await?;
        let address = async |number: u8| -> Result<IpAddr> {
            let path = format!(
                "/api/v1/namespaces/default/pods/pair-{}-{number}",
                testbed.ours.name
            );
            let pod: Value = serde_json::from_slice(
                &testbed.api().call(&Request::get(&path)).await?.success()?,
            )?;
            Ok(pod["status"]["podIP"]
                .as_str()
                .context("no podIP")?
                .parse()?)
        };
        Ok(Self {
            testbed,
            client: address(0).await?,
            server: address(1).await?,
            port: FIRST_PROBE_PORT,
        })
    }

    /// Creates policies that all select both pods, and waits until the last is in effect.
    async fn isolate(&mut self, count: u32) -> Result<()> {
        let requests = (1..count).map(|number| Request::post(POLICIES, policy(number, None)));
        send_all(&self.testbed.connections, IN_FLIGHT, requests).await?;
        while self.probe()?.passes_within(CHANGE_PAUSE / 4).await? {
            sleep(CHANGE_PAUSE / 4).await;
        }
        let probe = self.probe()?;
        insist(
            self.testbed.api(),
            &Request::post(POLICIES, policy(0, Some(self.port))),
        )
        .await?;
        probe.until_passed().await
    }

    /// Deletes all policies and waits for the effect.
    async fn open(&mut self) -> Result<()> {
        insist(self.testbed.api(), &Request::delete(POLICIES)).await?;
        self.probe()?.until_passed().await
    }

    /// Moves the allowed port to a closed one.
    async fn change(&mut self) -> Result<Duration> {
        let probe = self.probe()?;
        ensure!(
            !probe.passes_within(CHANGE_PAUSE).await?,
            "the policies are not enforced"
        );
        let patch = Request::patch(&format!("{POLICIES}/policy-0"), policy(0, Some(self.port)));
        let started = Instant::now();
        insist(self.testbed.api(), &patch).await?;
        probe.until_passed().await?;
        Ok(started.elapsed())
    }

    fn probe(&mut self) -> Result<Probe> {
        self.port = self.port.checked_add(1).context("too many probes")?;
        let bind = |address: IpAddr| -> Result<std::net::UdpSocket> {
            self.testbed
                .ours
                .within_pod(address, || std::net::UdpSocket::bind((address, self.port)))
        };
        let (sender, receiver) = (bind(self.client)?, bind(self.server)?);
        sender.connect((self.server, self.port))?;
        receiver.set_nonblocking(true)?;
        Ok(Probe {
            sender,
            receiver: UdpSocket::from_std(receiver)?,
        })
    }

    /// Both ends run on one thread, so the time is the CPU cost of the whole path. The median MiB leaves out preemption.
    async fn time_per_gib(&self) -> Result<Duration> {
        sleep(CHANGE_PAUSE).await;
        let socket = |address| self.testbed.ours.within_pod(address, TcpSocket::new_v4);
        let (server, address) = (socket(self.server)?, (self.server, STREAM_PORT).into());
        server.set_reuseaddr(true)?;
        server.bind(address)?;
        let listener = server.listen(1)?;
        let mut sender = socket(self.client)?.connect(address).await?;
        sender.set_nodelay(true)?;
        let (mut receiver, _) = listener.accept().await?;
        let (block, mut buffer) = (vec![1_u8; BLOCK_BYTES], vec![0_u8; BLOCK_BYTES]);
        let (end, mut times) = (Instant::now() + STREAM_TIME, Vec::new());
        while times.is_empty() || Instant::now() < end {
            let started = Instant::now();
            for _ in 0..(1 << 20) / BLOCK_BYTES {
                tokio::try_join!(sender.write_all(&block), receiver.read_exact(&mut buffer))?;
            }
            times.push(started.elapsed());
        }
        times.sort_unstable();
        Ok(times[times.len() / 2] * 1024)
    }
}

/// Datagrams from the client to one port of the server.
struct Probe {
    sender: std::net::UdpSocket,
    receiver: UdpSocket,
}

impl Probe {
    async fn passes_within(&self, limit: Duration) -> Result<bool> {
        self.sender.send(&[0])?;
        let received = timeout(limit, self.receiver.recv(&mut [0_u8; 1])).await;
        Ok(received.ok().transpose()?.is_some())
    }

    async fn until_passed(&self) -> Result<()> {
        while !self.passes_within(PROBE_INTERVAL).await? {}
        Ok(())
    }
}

/// Fails unless the kernel holds the addresses of all peers.
fn check_loaded(testbed: &Testbed, count: u32) -> Result<()> {
    let mut nft = testbed.ours.command("nft");
    let table = output(nft.args(["list", "table", "inet", "trireme-policy"]))?;
    let words = table.split([' ', ',', '\t', '\n']);
    let loaded: HashSet<Ipv4Addr> = words.filter_map(|word| word.parse().ok()).collect();
    let missing = (0..count)
        .filter(|number| !loaded.contains(&peer_address(*number)))
        .count();
    ensure!(
        missing == 0,
        "{missing} of {count} addresses are not in the kernel's sets"
    );
    Ok(())
}

/// Admits one group of peers. With a port, it also admits the probe and the stream in both directions.
fn policy(number: u32, probe_port: Option<u16>) -> String {
    let group = json!({"namespaceSelector": {}, "podSelector": {"matchLabels": {"group": number.to_string()}}});
    let (mut ingress, mut egress) = (
        vec![json!({"from": [group], "ports": [{"port": STREAM_PORT}]})],
        Vec::new(),
    );
    if let Some(port) = probe_port {
        let ports = json!([{"port": STREAM_PORT}, {"port": port, "protocol": "UDP"}]);
        ingress.push(json!({"from": [{"podSelector": {}}], "ports": ports}));
        egress.push(json!({"to": [{"podSelector": {}}], "ports": ports}));
    }
    let spec = json!({"podSelector": {}, "ingress": ingress, "egress": egress});
    json!({"metadata": {"name": format!("policy-{number}")}, "spec": spec}).to_string()
}

fn peer(number: u32, groups: u32) -> Request {
    let pod = json!({
        "metadata": {"name": format!("peer-{number}"), "labels": {"group": (number % groups).to_string()}},
        "spec": {"schedulerName": "none", "automountServiceAccountToken": false, "containers": [{"name": "c", "image": "none"}]},
    });
    Request::post(PEERS, pod.to_string())
}

fn peer_status(number: u32) -> Request {
    let address = peer_address(number);
    let patch = json!({"status": {"podIP": address, "podIPs": [{"ip": address}]}});
    Request::patch(&format!("{PEERS}/peer-{number}/status"), patch.to_string())
}

fn peer_address(number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(FIRST_PEER.to_bits() + number)
}
