//! Readiness and leaders of the cluster under test.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Error, Result, ensure};
use futures::future::{join_all, select_ok};
use seams::Backoff;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{Cluster, Host, Role};
use crate::client::{Client, Target, Tls};
use crate::cluster::{CLIENT_PORT, PEER_PORT};
use crate::faults::damage::Scrubs;
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::{LEASES, NODES};

/// Repairs run while other faults take the quorum away, possibly on an overloaded machine.
const RETRY_DEADLINE: Duration = Duration::from_secs(180);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
const STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// The names of the hosts that lead; `None` where no leader is known.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Leaders {
    /// The Raft leader.
    pub store: Option<String>,
    /// Its term.
    #[serde(skip)]
    pub store_term: u64,
    /// The holder of the controllers' lease.
    pub controllers: Option<String>,
    /// The holder of the scheduler's lease.
    pub scheduler: Option<String>,
}

/// Repeats `attempt` with backoff until it succeeds. After the deadline it returns the last error.
pub(in crate::kubernetes) async fn retry<T, F: Future<Output = Result<T>>>(
    goal: &str,
    attempt: impl Fn() -> F,
) -> Result<T> {
    let (deadline, mut backoff) = (Instant::now() + RETRY_DEADLINE, RETRY_BACKOFF);
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(backoff.next_exact()).await,
            result => return result.with_context(|| format!("timed out waiting for {goal}")),
        }
    }
}

impl Cluster {
    /// The current leaders. It takes at most two seconds.
    pub async fn leaders(&self) -> Leaders {
        let (store, controllers, scheduler) = tokio::join!(
            self.store_leader(),
            self.lease_holder("kube-controller-manager"),
            self.lease_holder("kube-scheduler"),
        );
        let (store, term) = store.unzip();
        Leaders {
            store,
            store_term: term.unwrap_or_default(),
            controllers,
            scheduler,
        }
    }

    async fn store_leader(&self) -> Option<(String, u64)> {
        let statuses = self.masters().into_iter().map(|host| async move {
            let status = store_client(host, LEADER_TIMEOUT).status().await.ok()?;
            Some((host, status))
        });
        let statuses: Vec<_> = join_all(statuses).await.into_iter().flatten().collect();
        let known = statuses.iter().filter(|(_, status)| status.leader != 0);
        let (term, leader) = known
            .map(|(_, status)| (status.term, status.leader))
            .max()?;
        match statuses.iter().find(|(_, status)| status.id == leader) {
            Some((host, _)) => Some((host.name.clone(), term)),
            // The witness has no client port.
            None if statuses.len() == self.plan.masters => {
                let witness = self.hosts_with(|role| role == Role::Witness).pop();
                witness.map(|host| (host.name.clone(), term))
            }
            None => None,
        }
    }

    async fn lease_holder(&self, lease: &str) -> Option<String> {
        let api = self.api().ok()?;
        let request = &Request::get(LEASES, "kube-system", lease).timeout(LEADER_TIMEOUT);
        let replies = (0..self.plan.masters)
            .map(|server| Box::pin(async move { api.send(server, request).await.into_result() }));
        let (lease, _) = select_ok(replies).await.ok()?;
        let (name, _) = lease["spec"]["holderIdentity"].as_str()?.rsplit_once('_')?;
        Some(name.to_owned())
    }

    /// Waits until all members vote, all masters are ready and all nodes are Ready.
    ///
    /// # Errors
    ///
    /// Names the first host that is not.
    pub async fn wait_healthy(&self) -> Result<()> {
        for host in self.members() {
            self.wait_member(host).await?;
        }
        for host in self.node_hosts() {
            self.wait_for(host, || self.check_node(host)).await?;
        }
        Ok(())
    }

    /// Waits until a member votes and, if it is a master, its API server is ready.
    pub(in crate::kubernetes) async fn wait_member(&self, host: &Host) -> Result<()> {
        self.wait_for(host, || self.check_member(host)).await
    }

    /// Waits until a master has scrubbed its files since its start, has repaired them, and is ready.
    pub(in crate::kubernetes) async fn wait_repaired(&self, master: &Host) -> Result<()> {
        self.wait_for(master, || async {
            let target = store_target(master);
            let state = tokio::time::timeout(STORE_TIMEOUT, Scrubs::read(&target)).await??;
            ensure!(state.is_whole, "it is damaged");
            ensure!(state.scrubs > 0.0, "it has not completed a scrub");
            self.check_member(master).await
        })
        .await
    }

    /// Retries `check`. A crash loop ends the wait.
    async fn wait_for<F: Future<Output = Result<()>>>(
        &self,
        host: &Host,
        check: impl Fn() -> F,
    ) -> Result<()> {
        let attempt = || async {
            match host.crash_loop() {
                Some(crash) => Ok(Err(Error::msg(crash))),
                None => check().await.map(Ok),
            }
        };
        retry(&format!("{} to be ready", host.name), attempt).await?
    }

    async fn check_member(&self, host: &Host) -> Result<()> {
        let is_master = host.role == Role::Master;
        if is_master {
            // A clock fault may overlap with the one that waits here.
            let ready = Request::raw("/readyz").query("exclude", "clock");
            self.api()?.send(host.index, &ready).await.into_result()?;
        }
        let via = if is_master { host } else { self.founder() };
        let is_voter = self.membership(via, host).await?;
        ensure!(is_voter.context("it is not a member")?, "it is a learner");
        ensure!(host.service().pid().is_some(), "it is not running");
        Ok(())
    }

    async fn check_node(&self, host: &Host) -> Result<()> {
        let request = Request::get(NODES, "", &host.name);
        let node = self.api()?.send(0, &request).await.into_result()?;
        let mut conditions = node["status"]["conditions"]
            .as_array()
            .into_iter()
            .flatten();
        let ready = conditions.find(|condition| condition["type"] == "Ready");
        let ready = ready.context("it has no Ready condition")?;
        ensure!(ready["status"] == "True", "{}", ready["message"]);
        Ok(())
    }

    /// Whether `host` votes, or `None` if it is no member. The read is linearizable, at the master `via`.
    pub(super) async fn membership(&self, via: &Host, host: &Host) -> Result<Option<bool>> {
        let members = store_client(via, STORE_TIMEOUT).member_list().await;
        let url = host.url(PEER_PORT);
        let mut members = members.map_err(Error::msg)?.into_iter();
        let member = members.find(|member| member.peer_ur_ls.contains(&url));
        Ok(member.map(|member| !member.is_learner))
    }

    /// A revision that `master` has applied, and that covers every write acknowledged before the call.
    pub(in crate::kubernetes) async fn applied_revision(&self, master: &Host) -> Result<i64> {
        let read = crate::ops::Call::get("probe");
        let answer = store_client(master, STORE_TIMEOUT).call(&read).await;
        let answer = answer.map_err(|failure| Error::msg(format!("{failure:?}")))?;
        answer.rev.context("the reply has no revision")
    }
}

fn store_client(master: &Host, timeout: Duration) -> Client {
    Client::new(store_target(master), timeout)
}

fn store_target(master: &Host) -> Target {
    let pki = master.etc().join("pki");
    Target {
        node: u32::try_from(master.index).unwrap_or(u32::MAX),
        address: format!("{}:{CLIENT_PORT}", master.address),
        tls: Some(Tls {
            ca: pki.join("ca.crt"),
            cert: pki.join("admin.crt"),
            key: pki.join("admin.key"),
        }),
        net: Arc::new(seams::RealNet),
    }
}
