//! Pauses the controllers and the scheduler of a cluster that is about to be restored in place, by taking their Leases.
//!
//! That fences their writes, so no pod starts, moves or is counted after the restore has read the cluster. The restored
//! data has no such Leases. If the command dies, they expire.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use client::election::uuid;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use raft_store::Store;
use seams::{Seams, Tasks};
use services::restore::Record;
use services::store_key;
use tokio::time::{sleep, timeout};

use crate::base::client::Client;
use crate::base::output::complain;
use crate::base::this_master::ThisMaster;

const LEASES: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];
/// It must outlast this master's restart, during which other masters still serve the old data.
const LEASE_SECONDS: i32 = 60;
const RENEW_INTERVAL: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause of one restore. The default has not begun.
#[derive(Default)]
pub(super) struct Pause(Option<(Holder, Tasks)>);

impl Pause {
    /// Begins the pause, if this master runs. A restore must also work without a quorum or the API.
    pub(super) async fn begin(&mut self, master: &ThisMaster, client: &Client) {
        let taken = match client.store.status().await {
            Err(_) => return,
            Ok(status) if status.leader == 0 => Err(anyhow!("this master has no quorum")),
            Ok(_) => within_timeout(self.take_leases(master, client)).await,
        };
        if let Err(error) = taken {
            complain(&format!(
                "warning: cannot pause the controllers, so Jobs may repeat what they do until the restart: {error:#}"
            ));
            self.end().await;
        }
    }

    async fn take_leases(&mut self, master: &ThisMaster, client: &Client) -> Result<()> {
        let seams = Seams::real();
        let holder = Holder {
            leases: Api::namespaced(master.cluster().await?.client()?, "kube-system"),
            identity: format!("trireme-restore_{}", uuid(&*seams.rng)),
        };
        let (holder, tasks) = self.0.insert((holder, seams.tasks()));
        for name in LEASES {
            holder.take(name).await?;
        }
        let renewing = tasks
            .token()
            .run_until_cancelled_owned(holder.clone().keep_renewing());
        tasks.spawn("restore leases", async move { _ = renewing.await });
        // After a consistent read, this master's data has all that the former leaders wrote.
        store_key::read(&client.store, Record::KEY).await?;
        Ok(())
    }

    /// Fails if the pause has lapsed, as it does during a long loss of the quorum.
    pub(super) async fn check(&self) -> Result<()> {
        let Some((holder, _)) = &self.0 else {
            return Ok(());
        };
        for name in LEASES {
            // If the Lease is out of reach, so it is for the controllers on this side of any partition.
            if let Ok(lease) = within_timeout(holder.own(name)).await {
                ensure!(
                    lease.is_some(),
                    "{name} has resumed since the plan. Nothing was changed: run the command again"
                );
            }
        }
        Ok(())
    }

    /// Lets the controllers go on, unless the restore has replaced their Leases.
    pub(super) async fn end(&mut self) {
        let Some((holder, tasks)) = self.0.take() else {
            return;
        };
        tasks.shutdown().await;
        if let Err(error) = within_timeout(holder.pass_to("")).await {
            complain(&format!(
                "warning: the controllers stay paused for up to {LEASE_SECONDS} s: {error:#}"
            ));
        }
    }
}

#[derive(Clone)]
struct Holder {
    leases: Api<Lease>,
    identity: String,
}

impl Holder {
    /// Takes a Lease from its present holder.
    async fn take(&self, name: &str) -> Result<()> {
        let lease = Lease {
            spec: Some(held_by(&self.identity)),
            ..Lease::default()
        };
        let mut applied = serde_json::to_value(lease)?;
        applied["metadata"]["name"] = name.into();
        let options = PatchParams::apply("trireme-restore").force();
        self.leases
            .patch(name, &options, &Patch::Apply(applied))
            .await?;
        Ok(())
    }

    async fn own(&self, name: &str) -> Result<Option<Lease>> {
        let lease = self.leases.get_opt(name).await?;
        Ok(lease.filter(|lease| {
            let spec = lease.spec.as_ref();
            spec.and_then(|spec| spec.holder_identity.as_ref()) == Some(&self.identity)
        }))
    }

    /// Writes only the Leases that are still its own, and so none of the restored cluster.
    async fn pass_to(&self, identity: &str) -> Result<()> {
        for name in LEASES {
            if let Some(mut lease) = self.own(name).await? {
                lease.spec = Some(held_by(identity));
                self.leases
                    .replace(name, &PostParams::default(), &lease)
                    .await?;
            }
        }
        Ok(())
    }

    async fn keep_renewing(self) {
        loop {
            sleep(RENEW_INTERVAL).await;
            // `Pause::check` reports a lapse.
            _ = within_timeout(self.pass_to(&self.identity)).await;
        }
    }
}

fn held_by(identity: &str) -> LeaseSpec {
    LeaseSpec {
        holder_identity: Some(identity.into()),
        lease_duration_seconds: Some(LEASE_SECONDS),
        renew_time: Some(MicroTime(client::clock::now(&*Seams::real().clock))),
        ..LeaseSpec::default()
    }
}

async fn within_timeout<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    let response = timeout(REQUEST_TIMEOUT, request).await;
    response.context("the API did not respond")?
}
