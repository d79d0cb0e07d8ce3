//! Backups, each kind of restore, and the confirmation.

use std::{fs, mem, slice};

use anyhow::{Context, Result};
use hosts::bed::{self, HOSTS, SHARED};
use tokio::process::Command;

use super::Operator;
use super::application::NAMESPACE;
use crate::kubernetes::bed::events::Event;
use crate::kubernetes::bed::setup::api_url;
use crate::kubernetes::resource::NODES;

const IN_PLACE: &str = "trireme backup restore --in-place --yes";
const CONFIRM: &str = "trireme backup confirm";
const TARGET: &str = "/var/lib/trireme/store-backups";

/// A state in a file, and in the archive of the master that saved it.
#[derive(Clone)]
pub(super) struct Backup {
    /// Otherwise a new master that is restored from it locks the nodes out, as documented.
    pub(super) has_current_authorities: bool,
    file: String,
    master: String,
    revision: i64,
    marker: u64,
}

impl Operator<'_> {
    /// The application moves on at once, so every backup is out of date.
    pub(super) async fn back_up(&mut self) -> Result<()> {
        // Held StatefulSets would not replace the databases' pods.
        if self.is_unconfirmed {
            self.confirm().await?;
        }
        let number = self.backups.len();
        let master = self.any_master()?;
        let is_archived = "trireme backup get secret marker -n chaos >/dev/null";
        self.run(&master, is_archived).await?;
        let work = self.application.begin_work(number).await?;
        let revision = self.write_marker().await?;
        let file = format!("{SHARED}/{number}.backup");
        let line = format!(
            "rm -f {file}; trireme backup save {file}; trireme backup secret >{file}.secret"
        );
        self.run_main(&master, &line, 1).await?;
        self.until_in_service().await?;
        let marker = self.marker;
        self.write_marker().await?;
        self.application.finish_work(work, &mut self.dice).await?;
        self.application.move_database(&self.nodes).await?;
        self.run(&master, &format!("{is_archived} --at {revision}"))
            .await?;
        self.backups.push(Backup {
            has_current_authorities: true,
            file,
            master,
            revision,
            marker,
        });
        Ok(())
    }

    /// Chooses a backup. Returns it with the arguments for its file, or for its point in a copy of the archive.
    async fn choose(&mut self, is_usable: fn(&Backup) -> bool) -> Result<(Backup, String)> {
        let usable = Vec::from_iter(self.backups.iter().filter(|one| is_usable(one)).cloned());
        let backup = self
            .dice
            .pick(&usable)
            .context("there is no backup")?
            .clone();
        let mut source = backup.file.clone();
        if self.dice.chance(50) {
            let copy = format!("{SHARED}/target-{}", self.marker);
            let mut command = Command::new("cp");
            command.args([
                "-aT",
                &format!("{HOSTS}/{}/root{TARGET}", backup.master),
                &copy,
            ]);
            // A temporary file may vanish meanwhile. The restore reports anything else that is missing.
            _ = self.bed.site.succeed(&mut command).await;
            source = format!("{copy} --at {}", backup.revision);
        }
        let arguments = format!("{source} --secret-file {}.secret", backup.file);
        Ok((backup, arguments))
    }

    pub(super) async fn restore_in_place(&mut self) -> Result<()> {
        let (backup, source) = self.choose(|_| true).await?;
        let master = self.any_master()?;
        self.marker = backup.marker;
        self.may_miss_departures = mem::replace(&mut self.is_unconfirmed, true);
        self.run_main(&master, &format!("{IN_PLACE} {source}"), 6)
            .await
    }

    /// A master is off, and only the first node has an agent.
    pub(super) async fn restore_without_master(&mut self) -> Result<()> {
        let absent = [self.any_master()?];
        self.cut(&absent).await?;
        for node in &self.nodes[1..] {
            self.run(node, "systemctl stop trireme-node").await?;
        }
        self.restore_in_place().await?;
        self.application.until_writing().await?;
        self.record_status().await?;
        for node in &self.nodes[1..] {
            self.run(node, "systemctl start trireme-node").await?;
        }
        self.switch_on(&absent).await
    }

    /// All masters are lost, and one at another address takes their place.
    pub(super) async fn restore_elsewhere(&mut self) -> Result<()> {
        let host = self.free_host("master").await?;
        let former = mem::replace(&mut self.masters, vec![host.clone()]);
        self.cut(&former).await?;
        let (backup, source) = self.choose(|one| one.has_current_authorities).await?;
        self.marker = backup.marker;
        self.may_miss_departures = true;
        let line = format!(
            "trireme reset --yes --force; trireme backup restore {source} --address {}; \
             systemctl enable --now /etc/trireme/trireme-server.service",
            bed::address(&host)?
        );
        self.run_main(&host, &line, 4).await?;
        self.rejoin(&host, &former).await
    }

    /// All masters but one are lost.
    pub(super) async fn recover(&mut self) -> Result<()> {
        let host = self.any_master()?;
        let mut former = mem::replace(&mut self.masters, vec![host.clone()]);
        former.retain(|one| *one != host);
        self.cut(&former).await?;
        self.run(&host, "systemctl stop trireme-server").await?;
        let line = "systemctl stop trireme-server; trireme recover --yes /var/lib/trireme/store; systemctl start trireme-server";
        self.run_main(&host, line, 2).await?;
        self.rejoin(&host, &former).await
    }

    /// Builds the cluster up around its only master. The former ones boot one at a time, so they form no quorum.
    async fn rejoin(&mut self, master: &String, former: &[String]) -> Result<()> {
        self.is_unconfirmed = true;
        self.bed.reconnect(slice::from_ref(master)).await?;
        let line = format!(
            "trireme reconnect {}; systemctl restart trireme-node",
            api_url(master)?
        );
        for node in self.nodes.iter().chain(&self.bed.provider.created()) {
            self.run(node, &line).await?;
        }
        for host in former {
            self.wipe(host).await?;
        }
        self.bed.record_heal("power-off");
        while self.masters.len() < self.bed.site.plan.masters {
            self.record_status().await?;
            self.join_master().await?;
        }
        Ok(())
    }

    pub(super) async fn restore_namespace(&mut self) -> Result<()> {
        self.application.delete_namespace(&self.nodes).await?;
        let (_, source) = self.choose(|_| true).await?;
        let master = self.any_master()?;
        let line = format!("trireme backup restore {source} --namespace {NAMESPACE} --yes");
        self.run_main(&master, &line, 2).await
    }

    /// The inspection afterwards shows whether anything has changed.
    pub(super) async fn bad_restore(&mut self) -> Result<()> {
        let (backup, _) = self.choose(|_| true).await?;
        let mut bytes = fs::read(&backup.file)?;
        let at = self.dice.below(bytes.len());
        bytes[at] ^= 1;
        fs::write(format!("{SHARED}/flipped"), &bytes)?;
        fs::write(format!("{SHARED}/truncated"), &bytes[..at])?;
        let master = self.any_master()?;
        let files = ["flipped", "truncated", "missing"].map(|name| format!("{SHARED}/{name}"));
        let times = ["2001-01-01T00:00:00Z", "2999-01-01T00:00:00Z", "noon"]
            .map(|time| format!("--at {time}"));
        for source in files.iter().chain(&times) {
            let command = format!("{IN_PLACE} {source}");
            let error = self
                .attempt(&master, &command)
                .await
                .err()
                .map(|error| error.to_string());
            self.bed.record(&Event::BadInput { command, error });
        }
        Ok(())
    }

    /// The operator acts only on what the cluster has marked or announced, as the manual says.
    pub(super) async fn confirm(&mut self) -> Result<()> {
        let master = self.any_master()?;
        if self.has_previous_authorities {
            self.until_nodes_have_the_authorities().await?;
        }
        self.application.review_held().await?;
        let size = self.correct_pool().await?;
        let plan = self.run(&master, &format!("{CONFIRM} | grep .")).await?;
        for host in self.departed.iter().filter(|_| self.may_miss_departures) {
            if plan
                .lines()
                .any(|line| line.contains("POWER OFF") && line.ends_with(host))
            {
                self.bed.delete(NODES, "", host).await?;
            }
        }
        self.run_main(&master, &format!("{CONFIRM} --yes"), 1)
            .await?;
        self.is_unconfirmed = false;
        self.until_pool_has(size).await
    }
}
