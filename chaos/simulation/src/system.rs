//! The interface between the runner and what runs on top of the members: the store's clients, or whole masters.

use std::cell::Cell;
use std::time::Duration;

use anyhow::Result;
use futures::future::LocalBoxFuture;
use raft_store::member::Member;
use raft_store::member::config::Config;
use tokio::sync::SetOnce;

use crate::cluster::Shared;
use crate::invariants::Invariants;
use crate::links::Links;
use crate::situations::Situations;
use crate::swarm::{Action, Faults, Hosts};

/// Gracefully stops what runs on top of a member.
pub type Drain = LocalBoxFuture<'static, ()>;

#[tonic::async_trait(?Send)]
pub trait System {
    /// Changes a member's settings, at each of its starts.
    fn configure(&self, _config: &mut Config) {}

    /// Starts the rest of a member's process.
    async fn start(&self, _host: usize, _member: &Member) -> turmoil::Result<Option<Drain>> {
        Ok(None)
    }

    /// For the clients to prepare their workload, and to finish it.
    fn phase_timeout(&self) -> Duration;

    /// Runs the workload and its final reads, on a host of its own.
    async fn run_clients(&self, stage: &Stage) -> Result<()>;

    /// Runs on a member's host once its store has served. It is repeated until it succeeds.
    async fn probe(&self, _host: usize, _member: &Member, _probe: Probe) -> Result<()> {
        Ok(())
    }

    /// Runs on a master's host: fills the store, empties it again, and returns once it accepts writes.
    async fn fill_and_empty(&self, _host: usize, _member: &Member) -> Result<()> {
        anyhow::bail!("only whole masters have objects")
    }

    /// Called with the faults that are on after an action.
    fn observe(&self, _action: Action, _faults: &Faults) {}

    /// Checks the history, and returns the problems. `hosts` have a member at the end.
    fn check(
        &self,
        invariants: &Invariants,
        hosts: &Hosts,
        situations: &mut Situations,
    ) -> Vec<String>;
}

#[derive(Clone, Copy)]
pub struct Probe {
    /// The start of the check, which all its attempts share.
    pub started: Duration,
    /// Whether all faults have ended.
    pub is_healed: bool,
}

/// What the runner shares with the clients.
pub struct Stage {
    pub hosts: Shared,
    pub links: Links,
    /// Set by the clients when the faults may begin.
    pub is_loaded: Cell<bool>,
    /// Set by the runner after the last fault: the hosts that have a member.
    pub survivors: SetOnce<Hosts>,
}
