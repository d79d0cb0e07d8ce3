//! Rotations, changes of settings, and upgrades.

use anyhow::{Result, ensure};
use hosts::bed::SHARED;
use serde_json::Value;

use super::Operator;
use crate::kubernetes::bed::stories::upgrade::package;

impl Operator<'_> {
    pub(super) async fn rotate_certs(&mut self) -> Result<()> {
        self.change_authorities("trireme certs rotate").await?;
        self.has_previous_authorities = true;
        Ok(())
    }

    /// It needs `--force` only because this program has used the previous credentials.
    pub(super) async fn retire_certs(&mut self) -> Result<()> {
        self.until_nodes_have_the_authorities().await?;
        self.change_authorities("trireme certs retire --force")
            .await?;
        self.has_previous_authorities = false;
        Ok(())
    }

    async fn change_authorities(&mut self, line: &str) -> Result<()> {
        for backup in &mut self.backups {
            backup.has_current_authorities = false;
        }
        let master = self.any_master()?;
        self.run_main(&master, line, 10).await
    }

    pub(super) async fn until_nodes_have_the_authorities(&mut self) -> Result<()> {
        let master = self.any_master()?;
        let have_confirmed = async || {
            let status: Value = self
                .bed
                .site
                .sh(&master, "trireme certs status -o json")
                .await?
                .parse()?;
            let locked_out = status["retirement"]["lockedOut"].to_string();
            for node in self.nodes.iter().chain(&self.bed.provider.created()) {
                ensure!(
                    !locked_out.contains(&format!("node {node}:")),
                    "{locked_out}"
                );
            }
            Ok(())
        };
        self.bed
            .until("the nodes confirm the new authorities", have_confirmed)
            .await
    }

    pub(super) async fn rotate_secrets(&mut self) -> Result<()> {
        let master = self.any_master()?;
        self.run_main(
            &master,
            "trireme secrets rotate; trireme secrets retire",
            10,
        )
        .await
    }

    pub(super) async fn set(&mut self) -> Result<()> {
        let master = self.any_master()?;
        let line = format!(
            "trireme config set event-ttl={}m",
            61 + self.dice.below(1000)
        );
        self.run_main(&master, &line, 15).await
    }

    /// Every second one returns to the first package.
    pub(super) async fn upgrade(&mut self) -> Result<()> {
        let path = match self.is_upgraded {
            true => format!("{SHARED}/trireme_*.deb"),
            false => package(self.bed, "newer").await?,
        };
        self.is_upgraded = !self.is_upgraded;
        let master = self.any_master()?;
        self.run_main(&master, &format!("trireme upgrade apply {path}"), 80)
            .await
    }
}
