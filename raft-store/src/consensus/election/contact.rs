//! Contact with the leader. One that has lost the majority goes on sending heartbeats, because it may yet find
//! it again; it says so in them, and then does not count as heard.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// A stalled call counts for this long: enough for the next heartbeat and the next poll of the watchdog.
const STALL_MEMORY: Duration = Duration::from_millis(500);

/// What a member knows about its leader, which may be itself.
#[derive(Debug, Clone)]
pub(crate) struct Contact(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    heard: Instant,
    alone: bool,
    muted: bool,
    /// Until when a congested link explains the leader's silence.
    congested_until: Instant,
    /// When a follower's call to the leader last stalled or failed.
    call_stalled: Option<Instant>,
    /// Since when entries wait, or no leader is heard, and nothing commits.
    stalled_since: Option<Instant>,
    /// The highest commit index in a heartbeat.
    leader_commit: u64,
    silent: watch::Sender<BTreeSet<String>>,
}

impl Contact {
    /// As if a leader had just been heard.
    pub(in crate::consensus) fn new() -> Contact {
        Contact(Arc::new(Mutex::new(State {
            heard: Instant::now(),
            alone: false,
            muted: false,
            congested_until: Instant::now(),
            call_stalled: None,
            stalled_since: None,
            leader_commit: 0,
            silent: watch::Sender::default(),
        })))
    }

    /// Notes whether the leader has lost the majority.
    pub(crate) fn note_alone(&self, alone: bool) {
        self.with(|state| state.alone = alone);
    }

    /// Whether the leader has lost the majority, as far as it was told.
    pub(in crate::consensus) fn is_alone(&self) -> bool {
        self.with(|state| state.alone)
    }

    /// Suspends or resumes this member's heartbeats; see `pace`.
    pub(in crate::consensus) fn set_muted(&self, muted: bool) {
        self.with(|state| state.muted = muted);
    }

    pub(in crate::consensus) fn is_muted(&self) -> bool {
        self.with(|state| state.muted)
    }

    /// Records the names of the members that the leader has not heard of lately.
    pub(crate) fn note_silent(&self, names: Vec<String>) {
        let names = BTreeSet::from_iter(names);
        self.with(|state| {
            if *state.silent.borrow() != names {
                state.silent.send_replace(names);
            }
        });
    }

    /// Those names, for the next heartbeat.
    pub(in crate::consensus) fn silent(&self) -> Vec<String> {
        self.with(|state| state.silent.borrow().iter().cloned().collect())
    }

    pub(crate) fn watch_silent(&self) -> watch::Receiver<BTreeSet<String>> {
        self.with(|state| state.silent.subscribe())
    }

    /// Notes that the leader was heard.
    pub(in crate::consensus) fn hear(&self) {
        self.with(|state| {
            if !state.alone {
                state.heard = Instant::now();
            }
        });
    }

    /// For how long no leader with a majority was heard; counted from the start at first.
    pub(crate) fn silence(&self) -> Duration {
        self.with(|state| state.heard.elapsed())
    }

    /// Notes that heartbeats may be queued behind appends for so long.
    pub(in crate::consensus) fn note_congestion(&self, span: Duration) {
        self.with(|state| state.congested_until = state.congested_until.max(Instant::now() + span));
    }

    /// What remains of that time.
    pub(in crate::consensus) fn congested_for(&self) -> Duration {
        self.with(|state| {
            state
                .congested_until
                .saturating_duration_since(Instant::now())
        })
    }

    /// Notes that a follower hears the leader, but gets no response to a call. Both of them note it.
    pub(in crate::consensus) fn note_stalled_call(&self) {
        self.with(|state| state.call_stalled = Some(Instant::now()));
    }

    pub(crate) fn has_stalled_calls(&self) -> bool {
        self.with(|state| {
            state
                .call_stalled
                .is_some_and(|at| at.elapsed() < STALL_MEMORY)
        })
    }

    /// For how long nothing has committed, although something should; see `leading`.
    pub(crate) fn stall(&self) -> Duration {
        self.with(|state| {
            state
                .stalled_since
                .map_or(Duration::ZERO, |at| at.elapsed())
        })
    }

    /// Begins a stall, unless one is under way.
    pub(super) fn note_waiting(&self) {
        self.with(|state| _ = state.stalled_since.get_or_insert_with(Instant::now));
    }

    /// Takes the leader's stall. Zero ends it.
    pub(in crate::consensus) fn set_stall(&self, stall: Duration) {
        let since = Instant::now()
            .checked_sub(stall)
            .filter(|_| !stall.is_zero());
        self.with(|state| state.stalled_since = since);
    }

    pub(in crate::consensus) fn note_leader_commit(&self, index: u64) {
        self.with(|state| state.leader_commit = state.leader_commit.max(index));
    }

    /// The highest commit index in a heartbeat, which this member's log may not have reached.
    pub(crate) fn leader_commit(&self) -> u64 {
        self.with(|state| state.leader_commit)
    }

    fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        act(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
