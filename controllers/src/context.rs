//! What a controller gets: a client in its name, informers, a recorder, the outside world.

use std::sync::Arc;

use client::{Informers, Recorder, SweepBudget, clock};
use jiff::Timestamp;
use seams::{Evidence, Seams, Tasks};

use crate::retained::Retained;
use crate::settings::Settings;
use crate::steady_clock::SteadyClock;

/// What a controller has for one term.
#[derive(Clone)]
pub struct Context {
    /// The controller's name.
    pub name: &'static str,
    /// The revision at which the term began; 0 where there are no terms. Informers know all that had
    /// happened by then before the first sync.
    pub since: i64,
    /// A client in the controller's name, whose writes are refused once the term is over.
    pub client: kube::Client,
    /// Informers, shared with all other controllers. Those that are asked for here have their objects
    /// before the first sync.
    pub informers: Informers,
    /// The informers' client, for a consistent read of something that they cache. It is not fenced: never write with it.
    pub(crate) reader: kube::Client,
    /// State that is kept across terms.
    pub(crate) retained: Retained,
    /// Shared by the sweeps of all controllers.
    pub(crate) sweep_budget: SweepBudget,
    /// Records events; see [`Self::recorder`].
    pub events: Recorder,
    /// Clock, randomness and the rest of the world.
    pub seams: Seams,
    /// Owns what runs in this term.
    pub tasks: Tasks,
    /// Whether the controller keeps up with its keys.
    pub(crate) evidence: Evidence,
    /// How controllers are set up.
    pub settings: Arc<Settings>,
}

impl Context {
    /// A recorder of events with a source, such as `deployment-controller`.
    pub fn recorder(&self, component: &str) -> Recorder {
        self.events.named(component)
    }

    /// Starts a clock for durations that are measured in this process.
    pub(crate) fn steady_clock(&self) -> SteadyClock {
        SteadyClock::start(&self.seams.clock)
    }

    /// The wall clock, for times that are stored in objects or compared with those. It can step.
    pub fn now(&self) -> Timestamp {
        clock::now(&*self.seams.clock)
    }
}
