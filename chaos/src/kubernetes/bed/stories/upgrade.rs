//! `trireme upgrade apply` with a broken and then a good package, under requests to a Service and to the API.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::json;
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use crate::history::Outcome;
use crate::kubernetes::bed::events::{Event, Required, Upgrade};
use crate::kubernetes::bed::service::Service;
use crate::kubernetes::bed::setup::{Bed, FOUNDER, NAMESPACE};
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::CONFIG_MAPS;
use crate::kubernetes::workloads::objects;

const WRITE_INTERVAL: Duration = Duration::from_millis(200);
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn run(bed: &Bed) -> Result<()> {
    let service = Service::create(bed, bed.site.plan.node_names().len()).await?;
    let (broken, good) = (package(bed, "crashes").await?, package(bed, "newer").await?);
    let original = bed.site.sh(FOUNDER, "trireme --version").await?;
    let steps = async {
        service.require(
            "upgrades",
            Required::Steady(service.until_all_serve().await?),
        );
        apply(bed, &broken, true, &original).await?;
        apply(bed, &good, false, "(newer").await?;
        service.until_stable().await
    };
    tokio::select! {
        result = service.load_during(steps) => result,
        never = keep_writing(bed) => match never {},
    }
}

/// Builds a package from the binary under test, and returns its path.
pub(super) async fn package(bed: &Bed, kind: &str) -> Result<String> {
    let plan = &bed.site.plan;
    let mut command = Command::new(plan.script.with_file_name("test-package.sh"));
    command
        .arg(&plan.binary)
        .args([kind, &format!("{}/{kind}", hosts::bed::SHARED)]);
    bed.site
        .succeed(&mut command)
        .await
        .context("cannot build a package")
}

async fn apply(bed: &Bed, package: &str, is_broken: bool, expected: &str) -> Result<()> {
    let fault = if is_broken {
        "broken-upgrade"
    } else {
        "upgrade"
    };
    let (plan, mut command) = (&bed.site.plan, bed.site.command(FOUNDER));
    let hosts = plan.host_names();
    bed.record_fault(fault, &hosts);
    command.args(["trireme", "upgrade", "apply", package]);
    let ended = timeout(
        plan.step_timeout * u32::try_from(hosts.len())?,
        command.output(),
    )
    .await;
    let ended = ended.map_err(|error| bed.stuck("the upgrade ends", &error.into()))??;
    bed.record_heal(fault);
    let mut versions = BTreeMap::new();
    for host in hosts {
        let role = if plan.master_names().contains(&host) {
            "server"
        } else {
            "node"
        };
        let running =
            format!("/proc/$(systemctl show --value --property=MainPID trireme-{role})/exe");
        let both = [
            version(bed, &host, "trireme").await,
            version(bed, &host, &running).await,
        ];
        versions.insert(host, both);
    }
    bed.record(&Event::Upgraded(Upgrade {
        is_broken,
        exit_code: ended.status.code(),
        output: String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned(),
        expected: expected.to_owned(),
        versions,
    }));
    Ok(())
}

/// The version of a program, or why it has none.
async fn version(bed: &Bed, host: &str, program: &str) -> String {
    let version = bed.site.sh(host, &format!("{program} --version")).await;
    version.unwrap_or_else(|error| format!("{error:#}"))
}

/// Writes through each master in turn. Only a request that was never sent goes to the next one.
async fn keep_writing(bed: &Bed) -> Infallible {
    let (servers, name, mut number) = (&bed.endpoints.servers, "upgrade", 0);
    loop {
        number += 1;
        let data = json!({"data": {"number": format!("{number}")}});
        let object = objects::object((CONFIG_MAPS, "ConfigMap"), name, name, data);
        let write =
            Request::apply(CONFIG_MAPS, NAMESPACE, name, "chaos", object).timeout(WRITE_TIMEOUT);
        let mut error = None;
        for server in (number..).take(servers.count()) {
            let reply = servers.send(server % servers.count(), &write).await;
            error = reply.error;
            if reply.outcome != Outcome::Fail || reply.code.is_some() {
                break;
            }
        }
        bed.record(&Event::ApiWrite { error });
        sleep(WRITE_INTERVAL).await;
    }
}
