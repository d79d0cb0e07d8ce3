//! The task of a store member: it advances the rollout, and takes its orders from the store alone.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use apiserver::instance::Api;
use client::remote::{Config, Remote, Source};
use deploy::config::{PublicKeys, ServerConfig, StoreConfig};
use deploy::keys::local::managed_pki;
use deploy::master::change::rollout::Peer;
use deploy::pki::Pair;
use raft_store::member::Member;
use seams::{Duty, Tasks};
use upgrader::{
    Action, Agent, Machine, Order, Phase, Report, Role, Rollout, View, plan, restart_blocker,
};

use super::board::{self, Board, Cache};
use super::download::Download;
use super::handler::Handler;
use super::protocol::BUSY_INTERVAL;
use crate::pacer::Pacer;
use crate::records::peer;

/// Between reads of the member's own copy of the record.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

/// Lets a master take part in upgrades and serve the other machines, until its member stops.
pub fn follow_as_master(config: &ServerConfig, api: &Api, member: &Member) {
    let handler = Handler {
        member: member.clone(),
        cache: Cache::new(config.store.upgrade_public_keys.clone()),
    };
    api.upgrade.get_or_init(|| Box::new(handler));
    let pki = managed_pki(&config.api).map(PathBuf::from);
    follow(Role::Server, pki, &config.store, member);
}

/// Lets a witness or a standalone member take part in upgrades, until it stops.
pub fn follow_as_store(config: &StoreConfig, member: &Member) {
    follow(Role::Store, None, config, member);
}

fn follow(role: Role, pki: Option<PathBuf>, config: &StoreConfig, member: &Member) {
    let keys = config.upgrade_public_keys.clone();
    let own = member.clone();
    // A turn may download the release.
    let duty = Duty::new("upgrade", "follow the cluster's upgrade")
        .timeout(Duration::from_secs(900))
        .quiet();
    member.tasks().supervise(duty, move |tasks, evidence| {
        let mut follower = Follower {
            machine: Machine::Member(own.name().into()),
            member: own.clone(),
            pki: pki.clone(),
            keys: keys.clone(),
            agent: Agent::new(role),
            cache: Cache::new(keys.clone()),
            download: None,
            tasks: tasks.clone(),
        };
        let pacer = Pacer::new(evidence, own.seams());
        pacer.run(tasks, async move |pacer| follower.turn(pacer).await)
    });
}

struct Follower {
    machine: Machine,
    member: Member,
    /// A master's certificates. Other members download anonymously.
    pki: Option<PathBuf>,
    keys: PublicKeys,
    agent: Agent,
    cache: Cache,
    /// With the ID of its rollout.
    download: Option<(u64, Download)>,
    tasks: Tasks,
}

impl Follower {
    /// Returns the time until the next turn.
    async fn turn(&mut self, pacer: &mut Pacer) -> Result<Duration> {
        let local = self.cache.get(&self.member)?;
        match &local.record.rollout {
            Some(rollout) if rollout.is_open() => {
                return self.take_part(pacer).await.map(|()| BUSY_INTERVAL);
            }
            Some(rollout) => _ = self.follow(rollout, &rollout.order(&self.machine)).await?,
            None => {}
        }
        Ok(self.member.seams().clock.until_tick(IDLE_INTERVAL))
    }

    async fn take_part(&mut self, pacer: &mut Pacer) -> Result<()> {
        let Board { record, states } = Board::read(&self.member).await?;
        let Some(rollout) = record.open() else {
            return Ok(());
        };
        let unchanged = pacer.unchanged_for(record.revision);
        let plan_with = |peers: &[Peer]| {
            let view = View {
                states: &states,
                peers,
                unchanged,
            };
            plan(rollout, view)
        };
        // The check costs a log entry, so it waits until a step would be due with all members healthy.
        let mut next = plan_with(&peers(&self.member, |_| true).await?);
        if next.is_some() && rollout.phase == Phase::Installing {
            next = plan_with(&checked_peers(&self.member).await?);
        }
        if let Some(next) = next {
            if record.replace(&self.member, &next).await? && next.phase != rollout.phase {
                tracing::info!(phase = ?next.phase, reason = next.reason, "the upgrade has a new phase");
            }
            return Ok(());
        }
        let admission = record.admit(&self.keys);
        let mut order = admission.order(rollout, &self.machine);
        // Another member may have failed since this one got its turn.
        if order.action == Action::Install {
            let peers = checked_peers(&self.member).await?;
            if restart_blocker(&self.machine, &peers).is_some() {
                order.action = Action::Prepare;
            }
        }
        match self.follow(rollout, &order).await? {
            Some(report) => {
                board::submit(&self.member, &self.machine, &admission.report(report)).await
            }
            None => Ok(()),
        }
    }

    async fn follow(&mut self, rollout: &Rollout, order: &Order) -> Result<Option<Report>> {
        let download = match self.download.take() {
            Some((id, download)) if id == rollout.id => download,
            _ => self.connect(rollout)?,
        };
        let (_, download) = self.download.insert((rollout.id, download));
        Ok(self.agent.follow(order, download).await)
    }

    fn connect(&self, rollout: &Rollout) -> Result<Download> {
        let pair = self.pki.as_ref().map(|pki| Pair::at(pki, "api-admin"));
        let config = Config {
            servers: rollout.servers.clone(),
            ca: Some(Source::Bytes(rollout.authority.clone().into_bytes())),
            certificate: pair.map(|pair| (Source::File(pair.cert), Source::File(pair.key))),
            ..Config::default()
        };
        let remote = Remote::new(&config, self.member.seams(), &self.tasks)?;
        Ok(Download {
            remote,
            servers: config.servers,
        })
    }
}

/// The members, as they acknowledge entries now.
async fn checked_peers(member: &Member) -> Result<Vec<Peer>> {
    let acknowledging = member.acknowledging().await?;
    peers(member, move |id| acknowledging.contains(&id)).await
}

async fn peers(member: &Member, is_acknowledging: impl Fn(u64) -> bool) -> Result<Vec<Peer>> {
    let members = member.members(true).await?;
    let peers = members
        .iter()
        .map(|one| peer(one, is_acknowledging(one.id)));
    Ok(peers.collect())
}
