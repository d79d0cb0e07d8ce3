//! Masters and nodes join and leave, and the pool changes its size.

use std::slice;

use anyhow::{Result, ensure};
use hosts::bed;
use serde_json::json;

use super::Operator;
use crate::kubernetes::bed::events::Event;
use crate::kubernetes::bed::stories::pools::write_pool;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{self, CONFIG_MAPS, NODES};

const RESET: &str = "trireme reset --yes";
const POOL_SIZE_MAX: usize = 2;
/// The default, which outlasts a reboot or an upgrade.
const REPLACE_AFTER: &str = "10m";

impl Operator<'_> {
    pub(super) async fn join_master(&mut self) -> Result<()> {
        let host = self.join("master", "--master", "").await?;
        self.masters.push(host);
        Ok(())
    }

    pub(super) async fn join_node(&mut self) -> Result<()> {
        let host = self.join("node", "", r#""$@""#).await?;
        self.nodes.push(host);
        Ok(())
    }

    async fn join(&mut self, role: &str, token_flags: &str, flags: &str) -> Result<String> {
        let host = self.free_host(role).await?;
        let master = self.any_master()?;
        let line = self
            .run(&master, &format!("trireme token create {token_flags}"))
            .await?;
        let line = line.replace("ADDRESS", &bed::address(&host)?);
        self.run_main(&host, &format!("{line} --start {flags}"), 3)
            .await?;
        Ok(host)
    }

    /// A host that has left this role, or else a new one.
    pub(super) async fn free_host(&mut self, role: &str) -> Result<String> {
        if let Some(at) = self.departed.iter().position(|one| one.starts_with(role)) {
            return Ok(self.departed.remove(at));
        }
        let count = bed::names()?
            .iter()
            .filter(|one| one.starts_with(role))
            .count();
        let host = format!("{role}-{}", count + 1);
        self.bed.provider.add(&host).await?;
        Ok(host)
    }

    pub(super) async fn remove_master(&mut self) -> Result<()> {
        let host = self.any_master()?;
        self.remove_member(&host).await?;
        self.wipe(&host).await
    }

    pub(super) async fn reset_master(&mut self) -> Result<()> {
        let host = self.any_master()?;
        self.run_main(&host, RESET, 2).await?;
        self.depart(&host);
        Ok(())
    }

    /// A master dies. It boots with its old data once another has taken its place.
    pub(super) async fn replace_master(&mut self) -> Result<()> {
        let host = self.any_master()?;
        self.cut(slice::from_ref(&host)).await?;
        self.join_master().await?;
        self.record_status().await?;
        self.remove_member(&host).await?;
        self.wipe(&host).await
    }

    async fn remove_member(&mut self, host: &str) -> Result<()> {
        self.masters.retain(|one| one != host);
        let master = self.any_master()?;
        let line = format!(
            "trireme member list >members; ! grep -qw {host} members || trireme member remove {host}"
        );
        self.run_main(&master, &line, 1).await
    }

    /// Boots and resets a former master.
    pub(super) async fn wipe(&mut self, host: &str) -> Result<()> {
        self.run(host, &format!("{RESET} --force")).await?;
        self.depart(host);
        Ok(())
    }

    pub(super) async fn remove_node(&mut self) -> Result<()> {
        let host = self.nodes[1 + self.dice.below(self.nodes.len() - 1)].clone();
        let cordon = json!({"spec": {"unschedulable": true}});
        self.bed
            .api(Request::patch(NODES, "", &host, cordon))
            .await?;
        self.run_main(&host, RESET, 1).await?;
        self.depart(&host);
        self.bed.delete(NODES, "", &host).await
    }

    fn depart(&mut self, host: &str) {
        self.masters.retain(|one| one != host);
        self.nodes.retain(|one| one != host);
        self.departed.push(host.to_owned());
    }

    pub(super) async fn scale_pool(&mut self) -> Result<()> {
        let size = self.bed.provider.created().len() + 1 + self.dice.below(POOL_SIZE_MAX);
        let size = size % (POOL_SIZE_MAX + 1);
        write_pool(self.bed, size, REPLACE_AFTER).await?;
        // The masters do the work, and the power cut meets them at it.
        let master = self.any_master()?;
        self.run_main(&master, "sleep 4", 4).await?;
        self.until_pool_has(size).await
    }

    /// Deletes the machines that a restored pool does not know, and sets its size to the others, which it returns.
    pub(super) async fn correct_pool(&self) -> Result<usize> {
        let bed = self.bed;
        for name in bed.provider.created() {
            let record = format!("trireme-machine-{name}");
            if bed
                .find(CONFIG_MAPS, "kube-system", &record)
                .await?
                .is_none()
            {
                bed.record(&Event::Discarded(name.clone()));
                bed.provider.delete(&name).await?;
                bed.delete(NODES, "", &name).await?;
            }
        }
        let size = bed.provider.created().len();
        write_pool(self.bed, size, REPLACE_AFTER).await?;
        Ok(size)
    }

    /// Waits for so many ready machines in the pool, and until no Node is left of a machine that has gone.
    pub(super) async fn until_pool_has(&self, size: usize) -> Result<()> {
        let bed = self.bed;
        let has_converged = async || {
            let mut machines = bed.provider.created();
            ensure!(machines.len() == size, "it has {machines:?}");
            for name in &machines {
                bed.check_node(name).await?;
            }
            machines.extend(self.nodes.clone());
            let nodes = bed.api(Request::list(NODES, "")).await?;
            for name in resource::items(&nodes).iter().map(resource::name) {
                ensure!(machines.contains(name), "the Node {name} is left");
            }
            Ok(())
        };
        bed.until(
            &format!("the pool has the size {size}, and each Node a machine"),
            has_converged,
        )
        .await
    }
}
