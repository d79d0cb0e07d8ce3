//! The task of a master that registers it as a possible voter, and swaps voters while its member leads.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result};
use deploy::config::{ServerConfig, SparesConfig};
use jiff::Timestamp;
use raft_store::Error;
use raft_store::member::Member;
use raft_store::pb::etcdserverpb::Member as Listed;
use seams::{Duty, Tasks};
use tokio::time::Instant;

use super::liveness::{Liveness, State};
use super::policy::{Peer, Regions, Role, plan, regions};
use super::record::{KEY, Named, Record, Swap};
use crate::pacer::Pacer;
use crate::records::is_witness;
use crate::store_key;

/// A turn reads only local state, unless it has something to do.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs the agent until the tasks end.
pub fn start(config: &ServerConfig, member: &Member, tasks: &Tasks) {
    let (member, is_read_replica) = (member.clone(), config.store.learner);
    let config = config.spares.clone();
    let duty = Duty::new("spare-masters", "manage the spare masters").quiet();
    tasks.supervise(duty, move |tasks, evidence| {
        let mut agent = Agent {
            member: member.clone(),
            config: config.clone(),
            is_read_replica,
            liveness: Liveness::default(),
            sampled: Instant::now(),
        };
        let pacer = Pacer::new(evidence, member.seams());
        pacer.run(tasks, async move |_| {
            agent.turn().await?;
            Ok(agent.member.seams().clock.until_tick(INTERVAL))
        })
    });
}

struct Agent {
    member: Member,
    config: SparesConfig,
    is_read_replica: bool,
    liveness: Liveness,
    sampled: Instant,
}

impl Agent {
    async fn turn(&mut self) -> Result<()> {
        let member = self.member.clone();
        let leads = member.is_leader() && !self.is_read_replica;
        if !leads {
            self.liveness = Liveness::default();
        }
        if member.leader().is_none() || member.is_joining() || member.is_quarantined() {
            return Ok(());
        }
        let range = member.mvcc().range(&store_key::local_read(KEY))?;
        let revision = range.kvs.first().map_or(0, |pair| pair.mod_revision);
        if revision == 0 && !self.config.spare {
            return Ok(());
        }
        let stored = Record::decode(&range, member.cluster_id())?;
        let mut record = stored.clone();
        match self.is_read_replica {
            true => record.masters.remove(&member.id()),
            false => record
                .masters
                .insert(member.id(), self.config.dead_voter_timeout.0.as_secs()),
        };
        let mut swap = None;
        if leads && let Some(members) = self.settled_members(record.pending.is_some()).await? {
            record.reconcile(&members);
            let peers = self.observe(&members, &record);
            let present = regions(&peers);
            let home = record.home(&present);
            swap = self.decide(peers, home.as_ref()).await?;
            if let Some(swap) = &swap {
                record.begin(swap, home.unwrap_or(present));
            }
        }
        if record == stored {
            return Ok(());
        }
        let value = record.encode(member.cluster_id())?;
        let written = store_key::swap(&member, KEY, revision, Some(value)).await;
        let is_new = !self.is_read_replica && !stored.masters.contains_key(&member.id());
        if is_new && matches!(written, Ok(Some(_))) {
            tracing::info!("registered for voter swaps");
        }
        match (written, swap) {
            // A full store still changes its membership. Only the history lacks the swap.
            (Ok(Some(_)) | Err(Error::NoSpace), Some(swap)) => self.apply(&swap).await,
            (written, _) => written.map(drop).context("cannot store their record"),
        }
    }

    /// The applied membership; `None` while a change of the voters is in progress.
    async fn settled_members(&self, linearizable: bool) -> Result<Option<Vec<Listed>>> {
        let members = self.member.members(linearizable).await?;
        let newest = self.member.topology().members;
        let is_applied = members
            .iter()
            .map(|one| !one.is_learner)
            .eq(newest.iter().map(|one| one.voter));
        Ok((is_applied && !self.member.standing().is_joint).then_some(members))
    }

    fn observe(&mut self, members: &[Listed], record: &Record) -> Vec<Peer> {
        let member = &self.member;
        let elapsed = std::mem::replace(&mut self.sampled, Instant::now()).elapsed();
        let sample = members
            .iter()
            .map(|one| (one.id, member.is_responding(one.id)));
        self.liveness.sample(member.term(), elapsed, sample);
        let topology = member.topology().members;
        // They regain their own votes, and must not take those of others.
        let displaced = member.takeover_status().displaced;
        let peer = |one: &Listed| {
            let id = format!("{:016x}", one.id);
            let placement = topology
                .iter()
                .find(|entry| entry.id == id)?
                .placement
                .clone();
            Some(Peer {
                id: one.id,
                name: one.name.clone(),
                role: match one.is_learner {
                    true => Role::Learner,
                    false if one.id == member.id() => Role::Leader,
                    false if placement.witness || is_witness(one) => Role::Witness,
                    false => Role::Follower,
                },
                placement,
                state: self.liveness.of(one.id)?,
                is_registered: record.masters.contains_key(&one.id)
                    && !displaced.contains(&one.name),
                is_healthy: true,
                was_swapped: record.was_swapped(one.id),
            })
        };
        members.iter().filter_map(peer).collect()
    }

    /// Probes the peers' health only if a swap would be due with all of them healthy.
    async fn decide(&self, mut peers: Vec<Peer>, home: Option<&Regions>) -> Result<Option<Swap>> {
        let timeout = self.config.dead_voter_timeout.0;
        if plan(&peers, home, timeout).is_none() {
            return Ok(None);
        }
        let up: BTreeSet<u64> = peers
            .iter()
            .filter(|peer| matches!(peer.state, State::Up(_)))
            .map(|peer| peer.id)
            .collect();
        let healthy = self.member.healthy_peers(&up).await;
        for peer in &mut peers {
            peer.is_healthy = peer.role == Role::Leader || healthy.contains(&peer.id);
        }
        let Some(plan) = plan(&peers, home, timeout) else {
            return Ok(None);
        };
        // A leader cannot demote itself. Its successor makes the swap, once it has observed the spare for long enough.
        if plan.voter.role == Role::Leader {
            if let Some(successor) = plan.successor(&peers) {
                tracing::info!(to = %successor.name, "transferring leadership to return this master's vote");
                let moved = self.member.move_leader(successor.id).await;
                moved.context("cannot transfer leadership")?;
            }
            return Ok(None);
        }
        let now = Timestamp::try_from(self.member.seams().clock.wall())?;
        let named = |peer: &Peer| Named {
            id: peer.id,
            name: peer.name.clone(),
        };
        Ok(Some(Swap {
            time: format!("{now:.0}"),
            promoted: named(plan.spare),
            demoted: named(plan.voter),
            reason: plan.reason,
        }))
    }

    async fn apply(&self, swap: &Swap) -> Result<()> {
        let (voter, spare) = (&swap.demoted.name, &swap.promoted.name);
        tracing::warn!(%voter, %spare, reason = ?swap.reason, "replacing a voter with a spare");
        let swapped = self
            .member
            .swap_voter(swap.demoted.id, swap.promoted.id)
            .await;
        swapped.with_context(|| format!("cannot replace the voter {voter} with {spare}"))?;
        tracing::info!(%voter, %spare, "replaced the voter");
        Ok(())
    }
}
