//! How long connections to a Service fail after the loss of a node with one of its two endpoints.
//! Each loss gets a new cluster, so that no timer or backoff of an earlier one is still running.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use hosts::programs::output;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use crate::http::{Connection, Request, insist};
use crate::latency::percentile_ms;
use crate::masters::{self, Cluster};
use crate::node::machine::Machine;
use crate::node::stock::{self, Stock};
use crate::node::testbed::{SERVICE_RANGE, remove_agent};
use crate::node::{Options, pods};
use crate::report::{Aim, Report};
use crate::tasks;

const NAMESPACE: &str = "/api/v1/namespaces/default";
/// The client runs on the first, and the second is lost.
const NODES: [&str; 2] = ["node-1", "node-2"];
/// The controllers that take a lost node's pods out of a Service.
const CONTROLLERS: &str = "node-lifecycle-controller,endpointslice-controller";
const PORT: u16 = 8080;
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);
/// Shorter than TCP's first retransmission, so that each lost SYN is a failure.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(900);
/// This many successes in a row end an outage.
const STEADY_REQUESTS: usize = 250;
const POD_POLL: Duration = Duration::from_millis(200);
/// A fifteenth.
const AIM: Aim = Aim::MaxRatio(0.066);

pub(crate) async fn measure(options: &Options, report: &Report) -> Result<()> {
    let mut sides = vec![outages(options, false).await?];
    match options.kube_controller_manager {
        Some(_) => sides.push(outages(options, true).await.context("the stock side")?),
        None => eprintln!("  no peer without --kube-controller-manager"),
    }
    for (name, share, aim) in [("p50", 0.5, AIM), ("max", 1.0, Aim::Max(3000.0))] {
        let metric = format!("failures after a node loss, {name}");
        report.add_pair(&metric, percentile_ms(&mut sides, share), "ms", aim);
    }
    Ok(())
}

async fn outages(options: &Options, is_stock: bool) -> Result<Vec<Duration>> {
    let mut outages = Vec::new();
    for _ in 0..options.rounds {
        let outage = on_new_cluster(options, is_stock).await?;
        eprintln!("  requests failed for {outage:.2?}");
        outages.push(outage);
    }
    Ok(outages)
}

async fn on_new_cluster(options: &Options, is_stock: bool) -> Result<Duration> {
    let controllers = match is_stock {
        true => format!("controllers=*,-{}", CONTROLLERS.replace(',', ",-")),
        false => "controllers=*".into(),
    };
    let cluster = Cluster::start(&masters::Options {
        masters: options.masters,
        nodes: 2,
        settings: &[
            &format!("service-cluster-ip-range={SERVICE_RANGE}"),
            &controllers,
        ],
        ..masters::Options::new(&options.trireme)
    })?;
    eprintln!("cluster: {}", cluster.dir().display());
    let api = &Connection::open_all(&cluster.targets()?).await?[0];
    let (mut _manager, mut pairs) = (None, Vec::new());
    if is_stock
        && let (Some(manager), Some(kubelet), Some(proxy)) = (
            &options.kube_controller_manager,
            &options.kubelet,
            &options.kube_proxy,
        )
    {
        _manager = Some(stock::controller_manager(&cluster, manager, CONTROLLERS)?);
        for name in NODES {
            let machine = Machine::open(&cluster, name)?;
            remove_agent(&cluster, &machine, api).await?;
            pairs.push(Stock::start(&cluster, machine, kubelet, proxy)?);
        }
    }
    let deadline = Duration::from_secs(options.deadline_seconds);
    let (client, victim) = (
        Machine::open(&cluster, NODES[0])?,
        Machine::open(&cluster, NODES[1])?,
    );
    let start =
        async { tokio::try_join!(start_server(api, &client, 0), start_server(api, &victim, 1)) };
    let _servers = timeout(deadline, start).await.context("start the pods")??;
    let service = create_service(api).await?;
    let round = timeout(deadline * 2, outage(&client, &victim, service));
    round.await.context("the Service did not settle")?
}

/// The time from the loss until the start of the last request that failed.
async fn outage(client: &Machine, victim: &Machine, service: SocketAddr) -> Result<Duration> {
    while request(client.socket()?, service).await != Some(1) {
        sleep(REQUEST_INTERVAL).await;
    }
    last_failure(client, service).await?;
    let chain =
        |hook| format!("chain {hook} {{ type filter hook {hook} priority -400; policy drop; }}");
    let table = format!(
        "table inet lost {{ {}; {}; }}",
        chain("prerouting"),
        chain("postrouting")
    );
    output(victim.command("nft").arg(table))?;
    let outage = last_failure(client, service).await?;
    ensure!(!outage.is_zero(), "no request failed");
    Ok(outage)
}

/// Sends requests at a fixed rate until they succeed steadily.
async fn last_failure(client: &Machine, service: SocketAddr) -> Result<Duration> {
    let (started, mut ticks) = (Instant::now(), interval(REQUEST_INTERVAL));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let (mut requests, mut last, mut successes) = (FuturesOrdered::new(), Duration::ZERO, 0);
    while successes < STEADY_REQUESTS {
        tokio::select! {
            _ = ticks.tick() => {
                let socket = client.socket()?;
                requests.push_back(async move { (started.elapsed(), request(socket, service).await) });
            }
            Some((sent, reply)) = requests.next() => match reply {
                Some(_) => successes += 1,
                None => (last, successes) = (sent, 0),
            },
        }
    }
    Ok(last)
}

/// The number of the server that answers.
async fn request(socket: TcpSocket, service: SocketAddr) -> Option<u8> {
    let exchange = async { socket.connect(service).await?.read_u8().await };
    timeout(REQUEST_TIMEOUT, exchange).await.ok()?.ok()
}

/// Starts a pod, and answers with `number` in its network namespace.
async fn start_server(api: &Connection, machine: &Machine, number: u8) -> Result<tasks::Guard> {
    let metadata = json!({ "name": machine.name, "labels": { "app": "web" } });
    let pod = json!({ "metadata": metadata, "spec": pods::spec(machine) });
    insist(
        api,
        &Request::post(&format!("{NAMESPACE}/pods"), pod.to_string()),
    )
    .await?;
    let get = Request::get(&format!("{NAMESPACE}/pods/{}", machine.name));
    let address: IpAddr = loop {
        let pod: Value = serde_json::from_slice(&api.call(&get).await?.success()?)?;
        match pod["status"]["podIP"].as_str() {
            Some(address) if pod["status"]["phase"] == "Running" => break address.parse()?,
            _ => sleep(POD_POLL).await,
        }
    };
    let listener = machine.within_pod(address, || std::net::TcpListener::bind((address, PORT)))?;
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;
    Ok(tasks::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            // The client may have timed out.
            let _ = stream.write_u8(number).await;
        }
    }))
}

async fn create_service(api: &Connection) -> Result<SocketAddr> {
    let spec = json!({ "selector": { "app": "web" }, "ports": [{ "port": PORT }] });
    let service = json!({ "metadata": { "name": "web" }, "spec": spec });
    let post = Request::post(&format!("{NAMESPACE}/services"), service.to_string());
    let created: Value = serde_json::from_slice(&api.call(&post).await?.success()?)?;
    let address = created["spec"]["clusterIP"]
        .as_str()
        .context("no clusterIP")?;
    Ok(SocketAddr::new(address.parse()?, PORT))
}
