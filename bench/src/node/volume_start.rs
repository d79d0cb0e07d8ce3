//! Start latency of a pod with a CSI volume, which is attached, staged and published for it. Both nodes run the
//! scripted driver, which answers at once. Pods start one at a time, and the nodes take turns.

use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use scripted::csi::{self, Attacher, Driver, Storage, objects};
use serde_json::Value;
use tokio::time::sleep;

use crate::http::{Request, insist};
use crate::latency::percentile_ms;
use crate::node::machine::Machine;
use crate::node::testbed::Testbed;
use crate::node::{Options, pods};
use crate::report::{Aim, Report};

const CSI_DRIVERS: &str = "/apis/storage.k8s.io/v1/csidrivers";
const VOLUMES: &str = "/api/v1/persistentvolumes";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const POLL: Duration = Duration::from_millis(100);
/// A kubelet reports its volumes with its status, at this interval.
const STATUS_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) async fn measure(testbed: &Testbed, options: &Options, report: &Report) -> Result<()> {
    let (dir, machines) = (testbed.cluster.dir(), testbed.machines());
    let storage = Storage::new(dir.join("volumes"));
    let _attacher = Attacher::start(&storage, &dir.join("kubeconfig"), Vec::new())?;
    create(testbed, CSI_DRIVERS, &objects::driver()).await?;
    let mut drivers = Vec::new();
    for machine in &machines {
        drivers.push(
            testbed
                .step("register the driver", register(&storage, machine))
                .await?,
        );
    }
    let mut latencies = vec![Vec::new(); machines.len()];
    for number in 0..options.volume_pods {
        // Without pauses, every start would fall on the same phase of that interval.
        sleep(STATUS_INTERVAL * number / options.volume_pods).await;
        let group = format!("volume-{number}");
        for (machine, latencies) in machines.iter().zip(&mut latencies) {
            let volume = format!("{group}-{}", machine.name);
            testbed
                .step("bind a claim", provision(testbed, &storage, &volume))
                .await?;
            let mut spec = pods::spec(machine);
            objects::mount(&mut spec, &volume);
            latencies.extend(pods::start_with(testbed, machine, &group, 1, &spec).await?);
        }
    }
    pods::delete_all(testbed).await?;
    let starts = latencies.iter().map(Vec::len).sum();
    testbed
        .step("release the volumes", verify(&storage, starts))
        .await?;
    drivers.iter().for_each(Driver::stop);
    for (name, share, aim) in [("p50", 0.5, Aim::MaxRatio(0.5)), ("p99", 0.99, Aim::None)] {
        let metric = format!("pod with a CSI volume starts, {name}");
        report.add_pair(&metric, percentile_ms(&mut latencies, share), "ms", aim);
    }
    Ok(())
}

async fn register(storage: &Storage, machine: &Machine) -> Result<Driver> {
    let driver = Driver::start(storage, machine.name, &machine.host()?)?;
    loop {
        if let Some(outcome) = driver.registration() {
            outcome.map_err(|error| anyhow!("{}: {error}", machine.name))?;
            return Ok(driver);
        }
        sleep(POLL).await;
    }
}

async fn provision(testbed: &Testbed, storage: &Storage, volume: &str) -> Result<()> {
    storage.create(volume)?;
    create(testbed, VOLUMES, &objects::volume(volume)).await?;
    create(testbed, CLAIMS, &objects::claim(volume)).await?;
    let get = Request::get(&format!("{CLAIMS}/{volume}"));
    loop {
        let claim: Value = serde_json::from_slice(&testbed.api().call(&get).await?.success()?)?;
        if claim["status"]["phase"] == "Bound" {
            return Ok(());
        }
        sleep(POLL).await;
    }
}

/// Waits until all volumes are released. A time counts only if the calls were complete and legal.
async fn verify(storage: &Storage, starts: usize) -> Result<()> {
    loop {
        let findings = csi::check(&storage.journal());
        ensure!(findings.violations.is_empty(), "{:?}", findings.violations);
        ensure!(
            findings.publishes as usize >= starts,
            "a pod started without its volume"
        );
        if findings.in_use.is_empty() {
            return Ok(());
        }
        sleep(POLL).await;
    }
}

async fn create(testbed: &Testbed, path: &str, object: &Value) -> Result<()> {
    insist(testbed.api(), &Request::post(path, object.to_string())).await
}
