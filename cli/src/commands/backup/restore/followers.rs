//! Finds the members that can follow a restore in place at once, and waits for them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use deploy::config::values::Url;
use futures::future::join_all;
use http::Request;
use raft_store::Store;
use raft_store::pb::etcdserverpb::Member;
use seams::Backoff;
use services::spares::Record;
use tokio::time::{Instant, sleep, timeout};

use super::original::accepts_connections;
use crate::base::client::Client;
use crate::base::this_master::ThisMaster;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// For this master to drain and restart, and for the others to join.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(120);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

pub(crate) struct Followers {
    /// The peer URLs that accept connections.
    pub(crate) running: Vec<String>,
    /// The peer URLs of the voters before the restore, if this master knows them.
    voters: Vec<String>,
}

impl Followers {
    pub(crate) async fn find(peer_urls: &[String], client: &Client) -> Followers {
        let probes = peer_urls.iter().map(async |url| {
            let address = url.parse::<Url>().ok()?.authority();
            accepts_connections(&address, PROBE_TIMEOUT)
                .await
                .then(|| url.clone())
        });
        let (running, list) = tokio::join!(join_all(probes), client.store.members(false));
        let members = list.map(|list| list.members).unwrap_or_default();
        let voters = members.into_iter().filter(|member| !member.is_learner);
        Followers {
            running: running.into_iter().flatten().collect(),
            voters: voters.flat_map(|member| member.peer_ur_ls).collect(),
        }
    }

    /// Waits until this master serves the API of the new cluster, and the running members have their roles in it.
    pub(crate) async fn wait(
        &self,
        master: &ThisMaster,
        client: &Client,
        cluster_id: u64,
    ) -> Result<()> {
        let (deadline, mut backoff) = (Instant::now() + FOLLOW_TIMEOUT, BACKOFF);
        while let Some(problem) = self.problem(master, client, cluster_id).await {
            ensure!(
                Instant::now() < deadline,
                "the restore is committed, but {problem}. See the logs and `trireme status`"
            );
            sleep(backoff.next_exact()).await;
        }
        Ok(())
    }

    async fn problem(
        &self,
        master: &ThisMaster,
        client: &Client,
        cluster_id: u64,
    ) -> Option<String> {
        let list = client.store.members(false).await.unwrap_or_default();
        if list
            .header
            .is_none_or(|header| header.cluster_id != cluster_id)
        {
            return Some(
                "this master does not run with it. Restart the master if it has not done so itself"
                    .into(),
            );
        }
        let mut missing = self.running.clone();
        missing.retain(|url| {
            !list
                .members
                .iter()
                .any(|member| self.has_followed(url, member))
        });
        if !missing.is_empty() {
            return Some(format!(
                "these members have not followed yet: {}",
                missing.join(", ")
            ));
        }
        let error = check_api(master).await.err()?;
        Some(format!("this master's API is not ready ({error})"))
    }

    fn has_followed(&self, url: &String, member: &Member) -> bool {
        let awaits_promotion = member.is_learner && self.voters.contains(url);
        member.peer_ur_ls.contains(url) && !member.name.is_empty() && !awaits_promotion
    }
}

/// A master that accepts connections gets the full timeout, since a restore often happens under overload.
pub(super) async fn is_running_spare(master: &ThisMaster) -> Result<bool> {
    let Some(url) = master.config.store.advertise_client_urls.first() else {
        return Ok(false);
    };
    if !accepts_connections(&url.authority(), PROBE_TIMEOUT).await {
        return Ok(false);
    }
    let client = Client::new(&master.connection())?;
    let status = client
        .store
        .status()
        .await
        .context("cannot read its role")?;
    let id = status.header.map_or(0, |header| header.member_id);
    Ok(status.is_learner && Record::read(&client.store).await?.masters.contains_key(&id))
}

async fn check_api(master: &ThisMaster) -> Result<()> {
    let cluster = master.cluster().await?;
    let own = master.config.api.advertise_api_urls.first();
    let url = own.map_or_else(|| cluster.server().to_string(), ToString::to_string);
    let client = cluster.of_one(&url, PROBE_TIMEOUT)?;
    let request = Request::get("/readyz").body(Vec::new())?;
    timeout(PROBE_TIMEOUT, client.request_text(request)).await??;
    Ok(())
}
