//! A cluster on the bed, set up with the manual's commands.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use client::remote::Config;
use futures::future::try_join_all;
use hosts::bed;
use seams::{RealDisk, Seams, Tasks};
use tokio::task::JoinSet;

use super::plan::{Plan, Story};
use super::provider::{self, Provider};
use super::site::Site;
use crate::evidence::Trouble;
use crate::history::Recorder;
use crate::kubernetes::endpoints::Endpoints;

/// The master that runs `trireme init` and the operator's commands.
pub(super) const FOUNDER: &str = "master-1";
/// The namespace of the workloads and of the application.
pub(in crate::kubernetes) const NAMESPACE: &str = "chaos";

/// A running cluster. Its hosts end with the bed.
pub(in crate::kubernetes) struct Bed {
    pub(in crate::kubernetes) endpoints: Endpoints,
    pub(super) site: Site,
    pub(super) provider: Arc<Provider>,
    pub(super) recorder: Recorder,
    dir: PathBuf,
    _provider_task: JoinSet<()>,
}

impl Bed {
    pub(in crate::kubernetes) async fn start(
        plan: &Plan,
        dir: &Path,
        recorder: &Recorder,
        seams: &Seams,
        tasks: &Tasks,
    ) -> Result<Bed> {
        let site = Site { plan: plan.clone() };
        let mut provider_task = JoinSet::new();
        let provider = Provider::start(&site, recorder, &mut provider_task).await?;
        site.add(&plan.host_names()).await?;
        if let Err(error) = install(&site).await {
            site.save_logs(dir).await?;
            return Err(error);
        }
        let kubeconfig = copy_kubeconfig(&site, FOUNDER).await?;
        let urls: Vec<_> = plan
            .master_names()
            .iter()
            .map(|one| api_url(one))
            .collect::<Result<_>>()?;
        Ok(Bed {
            endpoints: Endpoints::new(&kubeconfig, None, &urls, seams, tasks)?,
            site,
            provider,
            recorder: recorder.clone(),
            dir: dir.to_owned(),
            _provider_task: provider_task,
        })
    }

    /// Sends further requests to these masters, with the first one's present credentials.
    pub(super) async fn reconnect(&self, masters: &[String]) -> Result<()> {
        let path =
            copy_kubeconfig(&self.site, masters.first().context("there is no master")?).await?;
        let mut config = Config::kubeconfig(&path, None, &RealDisk)?;
        let servers = &self.endpoints.servers;
        for (server, master) in (0..servers.count()).zip(masters.iter().cycle()) {
            config.servers = vec![api_url(master)?];
            servers.reconfigure(server, &config)?;
        }
        Ok(())
    }

    /// Saves the logs, and returns the crashes in them and the failures of the bed itself.
    pub(in crate::kubernetes) async fn close(self) -> Vec<Trouble> {
        let mut failures = self.provider.failures();
        let mut troubles = self
            .site
            .save_logs(&self.dir)
            .await
            .unwrap_or_else(|error| {
                failures.push(format!("cannot save the logs: {error:#}"));
                Vec::new()
            });
        troubles.extend(failures.into_iter().map(Trouble::of_tool));
        troubles
    }
}

pub(super) fn api_url(master: &str) -> Result<String> {
    Ok(format!("https://{}:6443", bed::address(master)?))
}

async fn copy_kubeconfig(site: &Site, master: &str) -> Result<PathBuf> {
    let path = Path::new(bed::SHARED).join("admin.kubeconfig");
    fs::write(
        &path,
        site.sh(master, "cat /etc/trireme/admin.kubeconfig").await?,
    )?;
    Ok(path)
}

async fn install(site: &Site) -> Result<()> {
    let plan = &site.plan;
    let mut init = site.command(FOUNDER);
    init.args([
        "trireme",
        "init",
        "--start",
        "--address",
        &bed::address(FOUNDER)?,
    ]);
    if matches!(
        plan.story,
        Story::Fencing | Story::NodePools | Story::Operations
    ) {
        init.arg(format!(
            "--set=machine-provider-config={}",
            provider::config_path()
        ));
    }
    if matches!(plan.story, Story::Fencing | Story::Operations) {
        init.arg("--set=fencing=true");
    }
    init.args(
        plan.settings
            .iter()
            .map(|(key, value)| format!("--set={key}={value}")),
    );
    site.succeed(&mut init)
        .await
        .context("`trireme init` failed")?;

    for master in plan.master_names().iter().skip(1) {
        let line = site.sh(FOUNDER, "trireme token create --master").await?;
        let line = line.replace("ADDRESS", &bed::address(master)?);
        site.sh(master, &format!("{line} --start")).await?;
    }

    let line = site.sh(FOUNDER, "trireme token create").await?;
    let words = line
        .split_whitespace()
        .filter(|word| !["trireme", "join", "\\"].contains(word));
    let words = &Vec::from_iter(words);
    let nodes = plan.node_names().into_iter().zip(plan.story.regions());
    let joins = nodes.map(|(node, region)| async move {
        site.join_node(&node, &[&words[..], &["--region", region]].concat())
            .await
    });
    try_join_all(joins).await.map(drop)
}
