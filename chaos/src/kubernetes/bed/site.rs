//! The hosts of the bed that this process runs in: their power, cables, commands and logs.

use std::io::Write;
use std::path::Path;
use std::process::{Output, Stdio};

use anyhow::{Context, Result, ensure};
use hosts::bed;
use tokio::process::Command;
use tokio::time::timeout;

use super::plan::Plan;
use crate::evidence::Trouble;
use crate::kubernetes::shell;

#[derive(Clone)]
pub(super) struct Site {
    pub(super) plan: Plan,
}

impl Site {
    /// Boots new hosts and installs the package. Two calls must not overlap.
    pub(super) async fn add(&self, hosts: &[String]) -> Result<()> {
        let added = self.succeed(self.script().arg("add").args(hosts)).await;
        added.map(drop).context("cannot add hosts")
    }

    pub(super) async fn power_on(&self, host: &str) -> Result<()> {
        self.succeed(self.script().args(["on", host]))
            .await
            .map(drop)
    }

    pub(super) async fn power_off(&self, host: &str) -> Result<()> {
        self.succeed(self.script().args(["off", host]))
            .await
            .map(drop)
    }

    /// Drops all packets of a host until it next boots.
    pub(super) async fn disconnect(&self, host: &str) -> Result<()> {
        let (bridge, port) = (bed::bridge()?, bed::port(host)?);
        Ok(tokio::task::spawn_blocking(move || bridge.cut(&port)).await??)
    }

    /// A command on a host, whose arguments are the program and its own.
    pub(super) fn command(&self, host: &str) -> Command {
        let mut command = self.script();
        command.args(["run", host]);
        command
    }

    /// Runs a shell command on a host, and returns its output.
    pub(super) async fn sh(&self, host: &str, line: &str) -> Result<String> {
        let output = self
            .succeed(self.command(host).args(["sh", "-ec", line]))
            .await;
        output.with_context(|| format!("`{line}` failed on {host}"))
    }

    /// Runs `trireme join` on a host, and waits until its node is ready.
    pub(super) async fn join_node(&self, host: &str, arguments: &[&str]) -> Result<()> {
        let mut command = self.command(host);
        command
            .args(["trireme", "join", "--start"])
            .args(arguments)
            .args(self.plan.node_flags());
        let joined = self.succeed(&mut command).await;
        joined
            .map(drop)
            .with_context(|| format!("{host} cannot join"))
    }

    /// Runs a command within the step timeout, and returns its output. The error holds its standard error.
    pub(super) async fn succeed(&self, command: &mut Command) -> Result<String> {
        let running = timeout(self.plan.step_timeout, command.kill_on_drop(true).output());
        let Output {
            status,
            stdout,
            stderr,
        } = running.await??;
        ensure!(
            status.success(),
            "{status}: {}",
            String::from_utf8_lossy(&stderr).trim()
        );
        Ok(String::from_utf8_lossy(&stdout).trim().to_owned())
    }

    /// Copies the hosts' journals into a run's directory, and returns the crashes in them.
    pub(super) async fn save_logs(&self, dir: &Path) -> Result<Vec<Trouble>> {
        let mut crashes = Vec::new();
        for host in bed::names()? {
            let mut journal = Command::from(bed::journal(&self.plan.script, &host));
            let text = self.succeed(&mut journal).await?;
            let file = match host.starts_with("master-") || host.starts_with("node-") {
                true => format!("{host}.log"),
                false => "pool.log".to_owned(),
            };
            writeln!(shell::log(dir, &file)?, "---- {host}\n{text}")?;
            crashes.extend(Trouble::of_log(&host, text.lines().map(str::to_owned)));
        }
        Ok(crashes)
    }

    fn script(&self) -> Command {
        let mut command = Command::new(&self.plan.script);
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }
}
