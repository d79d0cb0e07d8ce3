//! Runs the operator's commands, and cuts the power between and inside them.

use std::mem;
use std::time::Duration;

use anyhow::{Context, Result};
use hosts::bed::has_power;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::Operator;
use crate::kubernetes::bed::events::Event;

/// How long the power stays off between steps, on average. Some nodes are fenced by then.
const OUTAGE: Duration = Duration::from_secs(15);

impl Operator<'_> {
    pub(super) fn powered_masters(&self) -> Vec<String> {
        Vec::from_iter(self.masters.iter().filter(|one| has_power(one)).cloned())
    }

    pub(super) fn any_master(&mut self) -> Result<String> {
        let masters = self.powered_masters();
        self.dice
            .pick(&masters)
            .cloned()
            .context("no master has power")
    }

    /// Runs a shell command once, and records its outcome. Its arguments are the flags for a node's settings.
    pub(super) async fn attempt(&self, host: &str, line: &str) -> Result<String> {
        let mut command = self.bed.site.command(host);
        command
            .args(["sh", "-ec", line, "sh"])
            .args(self.bed.site.plan.node_flags());
        let result = self.bed.site.succeed(&mut command).await;
        let error = result.as_ref().err().map(ToString::to_string);
        let outcome =
            json!({"host": host, "line": line, "output": result.as_ref().ok(), "error": error});
        self.bed.recorder.note("operator", "command", outcome);
        if let Some(error) = error {
            self.bed.record(&Event::CommandFailed(error));
        }
        result
    }

    /// Repeats a command until it succeeds.
    pub(super) async fn run(&self, host: &str, line: &str) -> Result<String> {
        let attempt = async || {
            // Fencing may turn a node off as it boots.
            self.bed.provider.power_on(host).await?;
            self.attempt(host, line).await
        };
        self.bed
            .until(&format!("`{line}` succeeds on {host}"), attempt)
            .await
    }

    /// Runs the main command of a step, which usually takes so many seconds. The step's power cut comes during it, or
    /// at its end.
    pub(super) async fn run_main(&mut self, host: &str, line: &str, seconds: u64) -> Result<()> {
        if !mem::take(&mut self.has_cut) {
            return self.run(host, line).await.map(drop);
        }
        let masters = self.powered_masters();
        let victims = match self.dice.below(4) {
            0 => masters,
            1 => vec![self.any_master()?],
            _ => vec![host.to_owned()],
        };
        let delay = self.dice.exponential(Duration::from_secs(seconds) / 2);
        self.lost.extend_from_slice(&victims);
        let mut command = std::pin::pin!(futures::future::maybe_done(self.attempt(host, line)));
        _ = timeout(delay, command.as_mut()).await;
        self.switch_off(&victims).await?;
        self.switch_on(&victims).await?;
        command.as_mut().await;
        if !matches!(command.take_output(), Some(Ok(_))) {
            self.run(host, line).await?;
        }
        Ok(())
    }

    /// One master, one node, or all masters and nodes.
    pub(super) async fn power_cut(&mut self) -> Result<()> {
        let victims = match self.dice.below(3) {
            0 => vec![self.any_master()?],
            1 => Vec::from_iter(self.dice.pick(&self.nodes).cloned()),
            _ => [&self.masters[..], &self.nodes].concat(),
        };
        self.cut(&victims).await?;
        sleep(self.dice.exponential(OUTAGE)).await;
        if self.powered_masters().len() > self.masters.len() / 2 {
            self.write_marker().await?;
            self.record_status().await?;
        }
        self.switch_on(&victims).await
    }

    /// Cuts the power of hosts.
    pub(super) async fn cut(&mut self, hosts: &[String]) -> Result<()> {
        self.lost.extend_from_slice(hosts);
        self.switch_off(hosts).await
    }

    async fn switch_off(&self, hosts: &[String]) -> Result<()> {
        self.bed.record_fault("power-off", hosts);
        for host in hosts {
            self.bed.record(&Event::Lost(host.clone()));
            self.bed.provider.power_off(host).await?;
        }
        Ok(())
    }

    pub(super) async fn switch_on(&self, hosts: &[String]) -> Result<()> {
        for host in hosts {
            self.bed.provider.power_on(host).await?;
        }
        self.bed.record_heal("power-off");
        Ok(())
    }
}
