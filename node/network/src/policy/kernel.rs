//! NetworkPolicy in the kernel: the nftables table, and the connections that it has accepted.
//!
//! - pure: `layout` has the fixed rules; `rules` compiles a policy and `namespace` attaches it to
//!   pods; `peers` has the address sets; `ruleset` turns their changes into a transaction
//! - `flows` ends connections, in the phases of `revocation`; `denials` reads drops
//! - `audit` finds the connections that enforcement would end

mod audit;
mod denials;
mod flows;
mod layout;
mod namespace;
mod peers;
mod revocation;
mod rules;
mod ruleset;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use network_policy::{Changes, Endpoint, State};
use seams::Tasks;
use tokio::time::{Instant, sleep_until};

pub(crate) use self::audit::{AuditedRules, OpenFlows};
pub(crate) use self::denials::{Denial, denials};
use self::flows::Revoker;
pub(crate) use self::flows::delete_flows;
use self::layout::{Settings, TABLE};
use self::ruleset::{Input, Ruleset};
pub(crate) use crate::network::link_of;
use crate::network::nft::{Loaded, Transaction, Watched};

/// The kernel may have rejected a namespace's rules only for a passing lack of memory.
const REJECTION_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// A pod with a sandbox on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LocalPod {
    pub(crate) pod: Endpoint,
    /// The name of the node's end of its veth pair.
    pub(crate) link: String,
}

/// The parts of the pod network that the rules depend on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Network {
    /// This node's. Addresses in them that no [`LocalPod`] has are denied.
    pub(crate) pod_ranges: Vec<IpNet>,
    /// The addresses of all nodes, this one included. While it is empty, VXLAN is not filtered.
    pub(crate) nodes: BTreeSet<IpAddr>,
    pub(crate) has_vxlan: bool,
}

/// The owner of the table. The table stays when it is dropped.
pub(crate) struct Kernel {
    tasks: Tasks,
    /// Shared only during a check of the flows.
    ruleset: Arc<Ruleset>,
    /// `None` unless the kernel has `ruleset`.
    table: Option<Watched>,
    has_unchecked_flows: bool,
    revoker: Revoker,
    /// Set while the kernel rejects the rules of a namespace.
    retry_at: Option<Instant>,
}

pub(crate) async fn exists(tasks: &Tasks) -> io::Result<bool> {
    TABLE.exists(tasks).await
}

pub(crate) async fn remove(tasks: &Tasks) -> io::Result<()> {
    revocation::TABLE.remove(tasks).await?;
    TABLE.remove(tasks).await
}

impl Kernel {
    pub(crate) fn new(tasks: Tasks) -> Self {
        Self {
            tasks,
            ruleset: Arc::default(),
            table: None,
            has_unchecked_flows: false,
            revoker: Revoker::default(),
            retry_at: None,
        }
    }

    /// Takes the result of each [`State::apply`], so that large sets need no comparison.
    pub(crate) fn note(&mut self, changes: &Changes) {
        Arc::make_mut(&mut self.ruleset).peers.note(changes);
    }

    /// Brings the table up to date in one transaction. After an error, the old rules still hold.
    /// Do not cancel it: its commit could land after a newer one.
    pub(crate) async fn apply(
        &mut self,
        state: &State,
        pods: &[LocalPod],
        network: &Network,
        is_audit: bool,
    ) -> io::Result<()> {
        let settings = Settings::new(network, pods, is_audit);
        let input = Input::new(state, pods, &network.nodes);
        if let Some(mut table) = self.table.take()
            && settings == self.ruleset.settings
            && self.retry_at.is_none_or(|time| Instant::now() < time)
            && !table.check(&self.tasks).await
        {
            let mut transaction = Transaction::new(TABLE);
            self.has_unchecked_flows |=
                Arc::make_mut(&mut self.ruleset).update(&input, &mut transaction);
            self.has_unchecked_flows |= !transaction.is_empty() && !self.revoker.revoked.is_empty();
            match table.commit(&self.tasks, transaction).await {
                Ok(()) => {
                    self.watch(table);
                    return Ok(());
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot update the NetworkPolicy rules; reloading them")
                }
            }
        }
        let loaded = self.reload(settings, input).await?;
        tracing::info!(table = %TABLE, is_audit, "loaded the NetworkPolicy rules");
        self.has_unchecked_flows = true;
        self.watch(Watched::new(loaded));
        Ok(())
    }

    /// The namespaces whose pods are isolated because their rules cannot be loaded, with the cause.
    pub(crate) fn rejected(&self) -> BTreeMap<String, String> {
        self.ruleset.rejected()
    }

    /// Returns once the table needs [`Self::apply`] although its inputs are the same, above all
    /// after another program has changed it. It is cancel-safe.
    pub(crate) async fn damaged(&mut self) {
        let Some(table) = &mut self.table else {
            return std::future::pending().await;
        };
        let retry_at = self.retry_at;
        tokio::select! {
            () = table.damaged(&self.tasks) => {}
            () = sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => {}
        }
    }

    /// The time at which [`Self::recheck_flows`] is due.
    pub(crate) fn next_flow_check(&self, earliest: Instant) -> Option<Instant> {
        self.table.as_ref()?;
        match self.has_unchecked_flows {
            true => Some(earliest),
            false => Some(self.revoker.revoked.next_deadline()?.max(earliest)),
        }
    }

    /// Pauses the open connections that the rules deny, resumes those that they allow again, and ends those whose pause
    /// is over.
    pub(crate) async fn recheck_flows(&mut self, now: Instant) -> io::Result<()> {
        let result = match self.ruleset.settings.is_audit {
            true => self.revoker.clear(&self.tasks).await,
            false => {
                self.revoker
                    .check(&self.tasks, self.ruleset.clone(), now)
                    .await
            }
        };
        self.has_unchecked_flows = result.is_err();
        result
    }

    /// Starts the pause of the denied connections anew.
    pub(crate) fn postpone_resets(&mut self, now: Instant) {
        self.revoker.revoked.postpone(now);
    }

    /// `None` unless the table is loaded in audit mode.
    pub(crate) fn audited(&self) -> Option<AuditedRules> {
        (self.table.is_some() && self.ruleset.settings.is_audit)
            .then(|| AuditedRules::new(&self.ruleset))
    }

    fn watch(&mut self, mut table: Watched) {
        table.use_notifications(self.ruleset.isolates());
        self.table = Some(table);
    }

    async fn reload(&mut self, settings: Settings, mut input: Input<'_>) -> io::Result<Loaded> {
        (self.ruleset, self.retry_at) = (Arc::default(), None);
        let base = layout::base(&settings);
        let in_place = move || Transaction::replacing_in_place(TABLE, &base);
        let transaction = self.tasks.blocking(in_place).await?;
        match self.load(&settings, &input, transaction).await {
            Ok(loaded) => return Ok(loaded),
            // Older kernels cannot delete a map and the chains that it names in one transaction.
            Err(error) => tracing::debug!(%error, "cannot reload the NetworkPolicy rules in place"),
        }
        input.rejected = self.find_rejected(&settings, &input).await?;
        if !input.rejected.is_empty() {
            self.retry_at = Some(Instant::now() + REJECTION_RETRY_INTERVAL);
        }
        self.load(&settings, &input, Transaction::replacing(TABLE))
            .await
    }

    async fn load(
        &mut self,
        settings: &Settings,
        input: &Input<'_>,
        mut transaction: Transaction<'static>,
    ) -> io::Result<Loaded> {
        self.ruleset = Arc::new(Ruleset::load(settings, input, &mut transaction));
        Loaded::load(&self.tasks, transaction).await
    }

    /// Offers the kernel one namespace at a time. It fails if even the fixed rules are rejected.
    async fn find_rejected(
        &self,
        settings: &Settings,
        input: &Input<'_>,
    ) -> io::Result<BTreeMap<String, String>> {
        let dry_run = |namespace: Option<&str>| {
            let mut transaction = Transaction::replacing(TABLE);
            Ruleset::load(settings, &input.only(namespace), &mut transaction);
            self.tasks.blocking(move || transaction.dry_run())
        };
        dry_run(None).await?;
        let mut rejected = BTreeMap::new();
        for namespace in input.namespaces_with_policies() {
            if let Err(error) = dry_run(Some(&namespace)).await {
                rejected.insert(namespace, error.to_string());
            }
        }
        Ok(rejected)
    }
}

#[cfg(test)]
mod needs_netns;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
