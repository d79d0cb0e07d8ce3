//! The task of a master that follows the rings: it fetches missing keys, installs them, and acknowledges a phase once
//! the running servers act on it. It keeps nothing in memory that a restart would need.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, anyhow, bail, ensure};
use apiserver::instance::Api;
use apiserver_access::authentication::jwt::PublicKey;
use apiserver_access::service_account_tokens::SigningKey;
use apiserver_protocol::user::KEY_ROTATION;
use apiserver_storage::encryption::Encryption;
use client::errors::chain;
use deploy::config::ApiConfig;
use deploy::keys::KeyError;
use deploy::keys::encryption::{self, Found};
use deploy::keys::local::{Local, Position, managed_pki};
use deploy::keys::ring::{Kind, Phase, Report, Ring};
use futures::future::BoxFuture;
use kube::Client;
use raft_store::member::Member;
use seams::{Duty, RELOAD_INTERVAL};
use seams::{Seams, Tasks};
use tokio::time::{Instant, sleep};

use super::board::{self, Board};
use super::exchange::Exchange;
use super::{leader, publish};
use crate::coordinator::is_coordinator;
use crate::pacer::Pacer;
use crate::records::{is_witness, prefixed};
use crate::store_key::{local_read, watch};

/// Servers and clients poll their certificate files: after two intervals all have loaded a change.
const RELOAD_DELAY: Duration = RELOAD_INTERVAL.saturating_mul(2);
/// Between turns while a phase is open, while previous authorities are trusted, and otherwise. Changes in the store
/// end the wait.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);
const OVERLAP_INTERVAL: Duration = Duration::from_secs(10);
const IDLE_INTERVAL: Duration = Duration::from_secs(300);

/// A master that manages its keys.
#[derive(Clone)]
pub struct Master {
    local: Arc<Local>,
    pub(super) member: Member,
    pub(super) seams: Seams,
    tasks: Tasks,
}

/// The running API server of a master.
#[derive(Clone)]
pub struct Live {
    /// The server.
    pub api: Arc<Api>,
    /// Its encryption at rest.
    pub encryption: Option<Arc<Encryption>>,
    /// Its settings.
    pub config: Arc<ApiConfig>,
    /// Reads its token keys from their files; `None` if it issues no tokens.
    pub token_keys: fn(&ApiConfig, &Seams) -> Result<Option<TokenKeys>>,
}

/// The key that signs service account tokens, and those that verify them.
pub type TokenKeys = (SigningKey, Vec<PublicKey>);

struct Agent {
    master: Master,
    /// `None` until the API server runs.
    live: Option<Live>,
    exchanges: BTreeMap<Kind, Exchange>,
    /// When this process last changed a certificate file.
    changed: Option<Instant>,
    /// The revision of the last ring whose retirement has ended the API's sessions.
    retired: Option<i64>,
    /// The clients of previous keys, and when they were copied from the API server.
    clients: (Instant, BTreeMap<String, SystemTime>),
}

/// The result of one turn.
struct Turn {
    /// Whether the files are as the ring says.
    is_installed: bool,
    wait: Duration,
}

/// The encryption of a master that has no `encryption-provider-config`: none until `secrets enable`.
pub fn pending_encryption(
    config: &ApiConfig,
    seams: &Seams,
    tasks: &Tasks,
) -> Result<Option<Arc<Encryption>>> {
    let Some(pki) = managed_pki(config) else {
        return Ok(None);
    };
    let pending = Encryption::pending(pki.join(encryption::FILE), seams, tasks);
    // The master may have stopped between writing the file and the setting.
    if let Found::Managed(..) = encryption::find(pki, None)?
        && let Err(error) = pending.reload()
    {
        tracing::error!(error, "cannot load the encryption configuration");
    }
    Ok(Some(pending))
}

impl Live {
    /// A client of this server, with all rights.
    pub(super) fn client(&self) -> Client {
        crate::own_client(&self.api, KEY_ROTATION)
    }
}

impl Master {
    /// The agent for these files. It starts nothing yet.
    pub fn new(local: Local, member: &Member, seams: &Seams, tasks: &Tasks) -> Master {
        Master {
            local: Arc::new(local),
            member: member.clone(),
            seams: seams.clone(),
            tasks: tasks.clone(),
        }
    }

    /// Brings the keys of a master that has just joined up to date: its bundle may be older than a rotation. Until
    /// then it must not serve the API. Any other master is at most one phase behind, which is safe.
    pub fn catch_up(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut agent = Agent::new(self.clone(), None);
            let duty = Duty::new("keys", "get the cluster's keys, which the API waits for");
            let mut pacer = Pacer::new(self.tasks.declare(duty.quiet()), &self.seams);
            while let Err(error) = agent.catch_up().await {
                pacer.pause(Err(error)).await;
            }
        })
    }

    /// The authorities that verify nodes, as PEM, with which the API server must start; `None` if it has to rely on
    /// ConfigMaps. While the keys are unreadable there are none, and [`Master::follow`] logs why.
    pub async fn node_authorities(&self) -> Option<String> {
        let read = self.read_node_authorities().await;
        read.unwrap_or(Some(String::new()))
    }

    async fn read_node_authorities(&self) -> Result<Option<String>> {
        let keys = self.files(Local::api_ca_keys).await?;
        keys.as_deref()
            .map(publish::node_serving_bundle)
            .transpose()
    }

    /// Follows the rings until the tasks end.
    pub fn follow(self, live: Live) {
        // A turn may rewrite all Secrets.
        let duty = Duty::new("keys", "follow the rotation of keys")
            .timeout(Duration::from_secs(900))
            .quiet();
        self.tasks.clone().supervise(duty, move |owner, evidence| {
            let mut agent = Agent::new(self.clone(), Some(live.clone()));
            let pacer = Pacer::new(evidence, &self.seams);
            pacer.run(owner, async move |pacer| agent.round(pacer).await)
        });
    }

    /// Works on the master's files.
    pub(super) async fn files<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Local) -> Result<T, KeyError> + Send + 'static,
    ) -> Result<T> {
        let local = self.local.clone();
        Ok(self.tasks.blocking(move || work(&local)).await?)
    }
}

impl Agent {
    fn new(master: Master, live: Option<Live>) -> Agent {
        Agent {
            master,
            live,
            exchanges: BTreeMap::new(),
            changed: None,
            retired: None,
            clients: (Instant::now(), BTreeMap::new()),
        }
    }

    async fn catch_up(&mut self) -> Result<()> {
        let id = self.master.member.id();
        if self.master.files(move |local| local.is_synced(id)).await? {
            return Ok(());
        }
        // From here on no phase ends without this master.
        let members = self.master.member.members(true).await?;
        let is_counted = members.iter().any(|one| one.id == id && !is_witness(one));
        ensure!(
            is_counted,
            "this member has not published its client URLs yet"
        );
        for kind in Kind::ALL {
            let is_installed = self.turn(kind).await?.is_installed;
            ensure!(
                is_installed,
                "no other master has sent the keys ({}) yet",
                kind.name()
            );
        }
        self.master.files(move |local| local.set_synced(id)).await
    }

    /// One turn for each ring. Returns the wait for the next.
    async fn round(&mut self, pacer: &mut Pacer) -> Result<Duration> {
        let loaded = self.load_node_authorities().await;
        let member = self.master.member.clone();
        pacer.wake_on_change(watch(&member, prefixed(board::PREFIX)).await?);
        let mut bundle_changes = watch(&member, local_read(publish::STORE_KEY)).await?;
        let mut leader = member.leader_watch();
        leader.mark_unchanged();
        pacer.wake_on(async move { Ok(leader.changed().await?) });
        // A failure of one ring must not hold up the others.
        let backups = self.turn(Kind::BackupSecret).await;
        let secrets = self.turn(Kind::Secrets).await;
        let authorities = self.turn(Kind::Authorities).await;
        let wait = secrets?.wait.min(authorities?.wait).min(backups?.wait);
        if is_coordinator(&member) {
            pacer.wake_on(async move {
                bundle_changes.next().await?;
                // Bounds the repairs that a persistent writer causes.
                sleep(BUSY_INTERVAL).await;
                Ok(())
            });
        }
        loaded.map(|()| wait)
    }

    async fn turn(&mut self, kind: Kind) -> Result<Turn> {
        let member = self.master.member.clone();
        let board = Board::read(&member, kind, async { Ok(member.members(true).await?) }).await?;
        let Some(ring) = &board.ring else {
            if let Some(live) = self.live.as_ref().filter(|_| is_coordinator(&member)) {
                leader::resume(&self.master, live, &board).await?;
            }
            return Ok(Turn {
                is_installed: true,
                wait: IDLE_INTERVAL,
            });
        };
        let mut report = Report {
            name: member.name().into(),
            revision: board.revision,
            ..Report::default()
        };
        let mut result = self.follow(&board, ring, &mut report).await;
        let mut is_intact = true;
        if let (Ok(_), Some(live), true) = (&result, &self.live, is_coordinator(&member)) {
            let is_idle = ring.phase == Phase::Idle && ring.active.is_some();
            if kind == Kind::Authorities
                && is_idle
                && report.refusal.is_none()
                && matches!(result, Ok(true))
            {
                is_intact = leader::repair(&self.master, live, ring).await;
            }
            let led = leader::lead(&self.master, live, &board, ring).await;
            result = led.and(result);
        }
        report.problem = result.as_ref().err().map(|error| chain(error.as_ref()));
        board.reports.submit(&member, member.id(), &report).await?;
        let is_settled = report.acknowledged || report.refusal.is_some();
        let wait = match ring.phase {
            Phase::Idle if is_settled && kind == Kind::Authorities && ring.keys.len() > 1 => {
                OVERLAP_INTERVAL
            }
            Phase::Idle if !is_intact => OVERLAP_INTERVAL,
            Phase::Idle if is_settled => IDLE_INTERVAL,
            _ => BUSY_INTERVAL,
        };
        let is_installed = result?;
        Ok(Turn { is_installed, wait })
    }

    /// Fills in the report. Returns whether the files need no further change.
    async fn follow(&mut self, board: &Board, ring: &Ring, report: &mut Report) -> Result<bool> {
        let (master, kind, wanted) = (&self.master, board.kind, ring.clone());
        let mut held = match master
            .files(move |local| local.position(kind, &wanted))
            .await?
        {
            Position::Refuses(why) => {
                report.refusal = Some(why);
                return Ok(true);
            }
            Position::Holds { held, found } => {
                report.found = found;
                held
            }
        };
        let exchange = self.exchanges.entry(kind).or_default();
        let fetched = exchange.fetch(master, board, ring, &mut held).await;
        report.request = exchange.request();
        let held_of_ring = ring.keys.iter().filter(|id| held.keys.contains_key(id));
        report.held = held_of_ring.cloned().collect();
        fetched?;
        if !held.has_all(ring) {
            return Ok(false);
        }
        // Another master's trouble must not keep this one from starting.
        let offered = match self.live {
            Some(_) => exchange.offer(master, board, ring, &held).await,
            None => Ok(()),
        };
        report.envelopes = exchange.envelopes();
        let wanted = ring.clone();
        let installed = master
            .files(move |local| local.install(kind, &wanted))
            .await;
        // An install that failed may have changed some files.
        if kind == Kind::Authorities && !matches!(installed, Ok(false)) {
            self.changed = Some(Instant::now());
        }
        installed?;
        if let Some(live) = &self.live.clone() {
            if kind == Kind::Authorities {
                let active = ring
                    .active
                    .as_ref()
                    .and_then(|id| held.keys.get(id))
                    .cloned();
                let take = move |local: &Local| Ok(local.inventory(&variables(), active.as_ref()));
                report.inventory = Some(self.master.files(take).await?);
            }
            report.acknowledged = match kind {
                _ if ring.keys.is_empty() => true,
                // From now on the archive seals no keys with the previous secret.
                Kind::BackupSecret => true,
                Kind::Secrets => self.load_encryption(live, ring).await.map(|()| true)?,
                Kind::Authorities => self.load_authorities(live, ring, report).await?,
            };
        }
        offered.map(|()| true)
    }

    async fn load_encryption(&self, live: &Live, ring: &Ring) -> Result<()> {
        let encryption = live
            .encryption
            .clone()
            .context("this master cannot encrypt")?;
        let reload = move || {
            encryption
                .reload()
                .map(|()| encryption.prefixes("", "secrets"))
        };
        let loaded = self.master.tasks.blocking(reload).await;
        let loaded = loaded.map_err(anyhow::Error::msg);
        let loaded = loaded.context("cannot load the encryption configuration")?;
        let is_writing = loaded.first() == Some(&encryption::prefix(ring.active.as_ref()));
        let is_read = |id| loaded.contains(&encryption::prefix(Some(id)));
        if !is_writing || !ring.keys.iter().all(is_read) {
            bail!("the API server has not loaded the new encryption configuration");
        }
        Ok(())
    }

    /// Tells the API server which authorities verify nodes, so that it need not trust a ConfigMap.
    async fn load_node_authorities(&self) -> Result<()> {
        if let Some(live) = &self.live {
            let bundle = self.master.read_node_authorities().await?;
            live.api.backends.set_node_authorities(bundle);
        }
        Ok(())
    }

    /// Returns whether all servers use the files.
    async fn load_authorities(
        &mut self,
        live: &Live,
        ring: &Ring,
        report: &mut Report,
    ) -> Result<bool> {
        let (config, seams) = (live.config.clone(), self.master.seams.clone());
        let token_keys = live.token_keys;
        let read = move || token_keys(&config, &seams);
        let keys = self.master.tasks.blocking(read).await?;
        let (issuer, (signing, others)) = live
            .api
            .issuer
            .as_ref()
            .zip(keys)
            .ok_or_else(|| anyhow!("this master issues no tokens"))?;
        issuer.replace(signing, others);
        self.load_node_authorities().await?;
        if ring.phase == Phase::Idle && ring.keys.len() > 1 {
            // Every changed report wakes all masters, so a busy client must not change it more often.
            if self.clients.0.elapsed() >= OVERLAP_INTERVAL {
                self.clients = (
                    Instant::now(),
                    live.api.authenticator.clients_of_previous_keys(),
                );
            }
            let seen = self
                .clients
                .1
                .iter()
                .map(|(client, at)| (client.clone(), seconds(*at)));
            report.clients = seen.filter(|(_, at)| *at > ring.since).collect();
        }
        let is_loaded = self.changed.is_none_or(|at| at.elapsed() > RELOAD_DELAY);
        // Only once: the phase stays open while another master is down.
        if is_loaded && ring.phase == Phase::Drop && self.retired != Some(report.revision) {
            self.retired = Some(report.revision);
            live.api.authenticator.end_sessions();
        }
        Ok(is_loaded)
    }
}

/// The names of this process's variables.
fn variables() -> Vec<String> {
    let names = std::env::vars_os().map(|(name, _)| name.into_string());
    names.flatten().collect()
}

fn seconds(time: SystemTime) -> i64 {
    jiff::Timestamp::try_from(time).map_or(0, |time| time.as_second())
}
