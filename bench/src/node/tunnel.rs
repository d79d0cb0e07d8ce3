//! A webhook call through the node's tunnel against a direct one.
//!
//! One webhook on the node's address is behind two Services. Only one's endpoint names the node, so the other is
//! dialed directly. Writes take turns between them.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::json;

use crate::http::{Connection, Request, insist};
use crate::latency::percentile_ms;
use crate::node::Options;
use crate::node::testbed::Testbed;
use crate::report::{Aim, Report};
use crate::webhook::Webhook;

const CORE: &str = "/api/v1/namespaces/default";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
const CONFIGURATIONS: &str =
    "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
/// The names of the Services, in the order of the report's columns.
const ROUTES: [&str; 2] = ["tunnel", "direct"];
const CALL_SECONDS: &str = "apiserver_admission_webhook_admission_duration_seconds_sum";
const WARM_UP_CALLS: u32 = 50;
/// About the size of a pod.
const OBJECT_BYTES: usize = 2048;
const AIM: Aim = Aim::MaxRatio(1.3);

pub(crate) async fn measure(testbed: &Testbed, options: &Options, report: &Report) -> Result<()> {
    let (api, machine) = (testbed.api(), &testbed.ours);
    let ip = machine
        .config
        .node_ip
        .first()
        .context("the node has no node-ip")?;
    let socket = machine.socket()?;
    socket.bind(SocketAddr::new(*ip, 0))?;
    let address = socket.local_addr()?;
    let names = ROUTES.map(|route| format!("{route}.default.svc"));
    let webhook = Webhook::serve(socket.listen(128)?, names.into())?;
    for (route, node) in ROUTES.into_iter().zip([Some(machine.name), None]) {
        register(api, route, node, address, &webhook).await?;
    }
    let api = testbed.step("warm up", master_with_tunnel(testbed)).await?;

    let (before, calls) = (call_seconds(api).await?, options.calls);
    let mut writes = testbed.step("write", write(api, calls)).await?;
    let seconds = call_seconds(api).await?.into_iter().zip(before);
    let means = seconds.map(|(after, before)| (after - before) * 1e3 / f64::from(calls));
    report.add_pair(
        "Webhook call mean, tunnel/direct",
        means.collect(),
        "ms",
        AIM,
    );
    let medians = percentile_ms(&mut writes, 0.5);
    report.add_pair("Webhook write p50, tunnel/direct", medians, "ms", Aim::None);
    Ok(())
}

/// A local cluster's node has a tunnel to one master only, through which the others relay.
async fn master_with_tunnel(testbed: &Testbed) -> Result<&Connection> {
    for api in &testbed.connections {
        let dials = || {
            metric(
                api,
                "trireme_tunnel_dials_total",
                r#"route="tunnel",result="success""#,
            )
        };
        let before = dials().await?;
        write(api, WARM_UP_CALLS).await?;
        if dials().await? > before {
            return Ok(api);
        }
    }
    bail!("the webhook was not called through the tunnel")
}

async fn register(
    api: &Connection,
    route: &str,
    node: Option<&str>,
    address: SocketAddr,
    webhook: &Webhook,
) -> Result<()> {
    let service = json!({"metadata": {"name": route}, "spec": {"clusterIP": "None", "ports": [{"name": "https", "port": 443}]}});
    let slice = json!({
        "metadata": {"name": route, "labels": {"kubernetes.io/service-name": route}},
        "addressType": "IPv4",
        "ports": [{"name": "https", "port": address.port()}],
        "endpoints": [{"addresses": [address.ip()], "nodeName": node}],
    });
    let configuration = json!({"metadata": {"name": route}, "webhooks": [{
        "name": format!("{route}.example.com"),
        "clientConfig": {"service": {"namespace": "default", "name": route}, "caBundle": webhook.ca_bundle()},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["CREATE"]}],
        "objectSelector": {"matchLabels": {"route": route}},
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
    }]});
    let services = format!("{CORE}/services");
    for (path, object) in [
        (&*services, service),
        (SLICES, slice),
        (CONFIGURATIONS, configuration),
    ] {
        insist(api, &Request::post(path, object.to_string())).await?;
    }
    Ok(())
}

/// The latencies of `count` writes on each route.
async fn write(api: &Connection, count: u32) -> Result<[Vec<Duration>; 2]> {
    let mut latencies = [Vec::new(), Vec::new()];
    for _ in 0..count {
        for (route, latencies) in ROUTES.iter().zip(&mut latencies) {
            let metadata = json!({"generateName": "hook-", "labels": {"route": route}});
            let object = json!({"metadata": metadata, "data": {"a": "x".repeat(OBJECT_BYTES)}});
            let request = Request::post(&format!("{CORE}/configmaps"), object.to_string());
            let start = Instant::now();
            api.call(&request).await?.success()?;
            latencies.push(start.elapsed());
        }
    }
    Ok(latencies)
}

/// The time that the API server has spent in calls on each route.
async fn call_seconds(api: &Connection) -> Result<Vec<f64>> {
    let mut seconds = Vec::new();
    for route in ROUTES {
        let sum = metric(api, CALL_SECONDS, &format!("{route}.example.com")).await?;
        ensure!(sum > 0.0, "the webhook {route} was not called");
        seconds.push(sum);
    }
    Ok(seconds)
}

/// The sum of a metric's series whose labels contain a text.
async fn metric(api: &Connection, name: &str, labels: &str) -> Result<f64> {
    let page = api.call(&Request::get("/metrics")).await?.success()?;
    let mut sum = 0.0;
    for (series, value) in str::from_utf8(&page)?
        .lines()
        .filter_map(|line| line.rsplit_once(' '))
    {
        if series.starts_with(name) && series.contains(labels) {
            sum += value.parse::<f64>()?;
        }
    }
    Ok(sum)
}
