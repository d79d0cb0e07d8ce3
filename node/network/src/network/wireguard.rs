//! Encryption of pod traffic between nodes. The kernel carries it, so it outlasts the agent.
//!
//! - `peers`: from Nodes to peers; `state`: the device's peers, and the changes that they need
//! - `device`: the link, configured through `wg`; `saved`: the private key and the last mode
//! - `guard`: the routes and rules that keep this traffic off all other links
//! - `publish`: the public key and problems, on the Node

mod device;
mod guard;
pub(super) mod peers;
pub(super) mod publish;
mod saved;
mod state;

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use client::EventType;
use client::pod_encryption::Mode;
use node_base::config::Config;
use node_base::context::{Context, publish};
use node_base::protected::Protected;
use seams::Tasks;
use tokio::sync::watch;
use tokio::time::Instant;

pub use self::device::{WireGuardError, check_wireguard};
pub(super) use self::guard::Ranges;
use self::peers::{Key, Peer};
use self::publish::Status;
use self::saved::Saved;
use super::nft::{Loaded, Watched};
use super::plan::Plan;

pub(super) const DEVICE: &str = "trireme-wg";
/// One above the usual port, which a machine's own VPN may have.
pub(super) const PORT: u16 = 51821;

/// Several handshake attempts fit in, which are 5 s apart.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);
/// A problem names this many nodes.
const NAMED_MAX: usize = 3;

/// The device, once it is safe to route over.
#[derive(Debug, Clone, Copy)]
pub(super) struct Link {
    pub(super) index: u32,
    pub(super) mtu: u32,
}

/// The encryption of one node.
pub(super) struct WireGuard {
    ctx: Context,
    /// `None` while encryption is off.
    saved: Option<Saved>,
    /// The contents of the file, as far as they are known.
    on_disk: Option<Saved>,
    table: Option<Loaded>,
    watched: Option<Watched>,
    link: Option<Link>,
    public_key: Option<Key>,
    /// The peers of the last successful pass.
    configured: BTreeMap<Key, Peer>,
    /// The nodes without a session, and since when.
    silent: BTreeMap<String, Instant>,
    status: watch::Sender<Option<Status>>,
}

impl WireGuard {
    /// Loads the last mode and guards its ranges, without the API. After an error no pod may start
    /// until a plan is applied.
    pub(super) async fn restore(ctx: &Context) -> (Self, io::Result<()>) {
        let loaded = saved::load(&ctx.config, &ctx.tasks).await;
        let (saved, result) = match loaded {
            Ok(Some(saved)) => {
                let result = guard::restore(&ctx.tasks, &saved.ranges).await;
                (Some(saved), result)
            }
            Ok(None) => {
                let was_on = guard::TABLE.exists(&ctx.tasks).await.unwrap_or_default();
                (was_on.then(|| Saved::new(&ctx.config)), Ok(()))
            }
            Err(error) => (Some(Saved::new(&ctx.config)), Err(error)),
        };
        let wireguard = Self {
            ctx: ctx.clone(),
            on_disk: saved.clone(),
            saved,
            table: None,
            watched: None,
            link: None,
            public_key: None,
            configured: BTreeMap::new(),
            silent: BTreeMap::new(),
            status: watch::Sender::new(None),
        };
        (wireguard, result)
    }

    /// It applies while the Node names no mode.
    pub(super) fn last_mode(&self) -> Mode {
        self.saved.as_ref().map_or(Mode::Off, |saved| saved.mode)
    }

    /// Takes the ranges that cover a master out of the guard of an earlier run.
    pub(super) async fn release(&self, protected: &Protected) -> io::Result<()> {
        let Some(saved) = &self.saved else {
            return Ok(());
        };
        let mut ranges = saved.ranges.clone();
        ranges.protected.retain(|it| !protected.is_covered_by(it));
        ranges.cluster.retain(|it| !protected.is_covered_by(it));
        if ranges == saved.ranges {
            return Ok(());
        }
        guard::apply(&self.ctx.tasks, &mut None, saved.mode, &ranges).await
    }

    pub(super) fn link(&self) -> Option<Link> {
        self.link
    }

    pub(super) fn status(&self) -> watch::Receiver<Option<Status>> {
        self.status.subscribe()
    }

    /// Whether a handshake is outstanding. No event announces one.
    pub(super) fn has_silent_peers(&self) -> bool {
        !self.silent.is_empty()
    }

    /// Returns once another program has changed the guard's table. It is cancel-safe.
    pub(super) async fn guard_damaged(&mut self) {
        match &mut self.watched {
            Some(table) => table.damaged(&self.ctx.tasks).await,
            None => std::future::pending().await,
        }
    }

    /// Loads the last guard again. It needs no plan, so it also works while the Node is deleted.
    pub(super) async fn repair_guard(&mut self) {
        self.table = None;
        if let Some(saved) = self.saved.clone()
            && let Err(error) = self.apply_guard(saved.mode, &saved.ranges).await
        {
            tracing::warn!(%error, "cannot restore the rules against unencrypted pod traffic");
        }
    }

    async fn apply_guard(&mut self, mode: Mode, ranges: &Ranges) -> io::Result<()> {
        self.watched = None;
        let result = guard::apply(&self.ctx.tasks, &mut self.table, mode, ranges).await;
        if let Some(table) = self.table {
            let watched = self.watched.insert(Watched::new(table));
            watched.use_notifications(true);
        }
        result
    }

    /// Configures everything but the routes of the plan. `is_up` tells whether a node should answer.
    pub(super) async fn apply(
        &mut self,
        plan: &Plan,
        ranges: Ranges,
        is_up: impl Fn(&str) -> bool,
    ) -> Result<(), WireGuardError> {
        let result = match plan.encryption.mode {
            Mode::Off => self.switch_off().await,
            _ => self.switch_on(plan, ranges).await,
        };
        self.silent.retain(|node, _| is_up(node));
        let problem = match &result {
            Ok(()) => plan.encryption.problem.as_ref().map(ToString::to_string),
            Err(error) => Some(error.to_string()),
        };
        let status = Status {
            key: self.public_key,
            keeps_key: self.saved.is_some(),
            problem: problem.or_else(|| self.handshake_problem()),
        };
        let reported = self
            .status
            .borrow()
            .as_ref()
            .and_then(|it| it.problem.clone());
        if let Some(cause) = status
            .problem
            .as_ref()
            .filter(|_| status.problem != reported)
        {
            tracing::warn!(cause, "pod encryption has a problem");
            self.ctx
                .node_event(EventType::Warning, "PodEncryptionFailed", cause.clone());
        }
        publish(&self.status, Some(status));
        result
    }

    /// Each step runs whatever became of the others: a missing device must not cost the guard, nor a
    /// full disk the traffic.
    async fn switch_on(&mut self, plan: &Plan, ranges: Ranges) -> Result<(), WireGuardError> {
        let (ctx, mode) = (self.ctx.clone(), plan.encryption.mode);
        let guarded = self.apply_guard(mode, &ranges).await;
        let mut saved = self.saved.take().unwrap_or_else(|| Saved::new(&ctx.config));
        (saved.mode, saved.ranges) = (mode, ranges);
        let configured = self.configure(plan, ctx.node_ips()[0], &mut saved).await;
        self.saved = Some(saved.clone());
        if self.on_disk != self.saved {
            saved::store(&ctx.config, &ctx.tasks, saved.clone()).await?;
            self.on_disk = Some(saved);
        }
        configured.and(guarded.map_err(WireGuardError::Guard))
    }

    async fn configure(
        &mut self,
        plan: &Plan,
        node_ip: IpAddr,
        saved: &mut Saved,
    ) -> Result<(), WireGuardError> {
        self.link = None;
        self.link = Some(device::ensure(plan, node_ip).await?);
        let private_key = match saved.private_key {
            Some(key) => key,
            None => *saved.private_key.insert(device::generate_key().await?),
        };
        let mut found = device::read().await?;
        if found.private_key != Some(private_key) || found.port != PORT {
            device::set_identity(private_key).await?;
            found = device::read().await?;
        }
        self.public_key = found.public_key;
        let (wanted, now) = (&plan.encryption.peers, self.ctx.now().as_second());
        device::change_peers(&found.changes(wanted, &self.configured, now)).await?;
        self.configured.clone_from(wanted);

        let silent = wanted
            .iter()
            .filter(|(key, _)| !found.has_session(key, now));
        let since = |node: &String| self.silent.get(node).copied().unwrap_or_else(Instant::now);
        self.silent = silent
            .map(|(_, peer)| (peer.node.clone(), since(&peer.node)))
            .collect();
        Ok(())
    }

    async fn switch_off(&mut self) -> Result<(), WireGuardError> {
        (self.table, self.watched) = (None, None);
        (self.link, self.public_key) = (None, None);
        self.configured.clear();
        self.silent.clear();
        if self.saved.is_some() {
            guard::remove(&self.ctx.tasks)
                .await
                .map_err(WireGuardError::Guard)?;
            device::release().await?;
            saved::remove(&self.ctx.config, &self.ctx.tasks).await?;
            (self.saved, self.on_disk) = (None, None);
            tracing::info!("switched pod encryption off");
        }
        Ok(())
    }

    fn handshake_problem(&self) -> Option<String> {
        let late = self
            .silent
            .iter()
            .filter(|(_, since)| since.elapsed() >= HANDSHAKE_TIMEOUT);
        let nodes = Vec::from_iter(late.map(|(node, _)| node.as_str()));
        let named = nodes.chunks(NAMED_MAX).next()?.join(", ");
        let more = if nodes.len() > NAMED_MAX {
            " and others"
        } else {
            ""
        };
        Some(format!(
            "no WireGuard handshake with {named}{more}: admit UDP port {PORT} between the nodes; if both are \
             behind NAT, forward that port to one and annotate its Node with {}=IP:PORT",
            client::pod_encryption::ENDPOINT_ANNOTATION
        ))
    }
}

/// Removes the device, the guard and the private key.
pub(super) async fn remove(config: &Config, tasks: &Tasks) -> io::Result<()> {
    device::remove().await?;
    guard::remove(tasks).await?;
    saved::remove(config, tasks).await
}

#[cfg(test)]
mod tests;
