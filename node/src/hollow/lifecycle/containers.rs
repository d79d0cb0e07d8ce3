//! The containers of a pod: as they were reported, and as they are now.

use std::time::Duration;

use jiff::Timestamp;
use node_base::config::DEFAULT_MAX_BACKOFF;
use seams::Backoff;

use super::super::pod::{self, Container, ContainerStatus, Json, Pod};
use super::{Alarm, Situation, later};
use crate::restart::{self, INITIAL_BACKOFF, OnExit, RESTARTING_ALL, Role};

/// How long a pull that failed is retried before the container backs off.
const PULL_RETRY: Duration = Duration::from_secs(10);

/// A container can change several times in one moment: created, run to its end, waiting for a restart.
const CHANGES_MAX: usize = 4;

/// Of a container that had to be killed.
const KILLED: i32 = 137;

/// How a container ended.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct End {
    pub(super) code: i32,
    pub(super) reason: &'static str,
    pub(super) started: Option<Timestamp>,
    pub(super) finished: Option<Timestamp>,
}

/// The state of a container.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum State {
    /// Nothing was reported of it.
    New,
    Waiting(&'static str),
    Running(Timestamp),
    Ended(End),
}

/// A container, wanted and real.
#[derive(Debug)]
pub(super) struct Live<'a> {
    pub(super) spec: &'a Container,
    pub(super) kind: Role,
    /// What it is given.
    pub(super) resources: Option<&'a Json>,
    pub(super) state: State,
    /// How it ended the last time.
    pub(super) last: Option<End>,
    pub(super) restarts: i32,
    /// It runs, and its startup probe succeeded.
    pub(super) started: bool,
    pub(super) ready: bool,
    /// Whether it differs from what was reported.
    pub(super) changed: bool,
}

/// All containers of a pod.
#[derive(Debug)]
pub(super) struct Containers<'a> {
    /// Init containers and sidecars, in their order.
    pub(super) init: Vec<Live<'a>>,
    pub(super) main: Vec<Live<'a>>,
    pub(super) ephemeral: Vec<Live<'a>>,
}

impl<'a> Containers<'a> {
    /// As they were reported. If the node is short of something, they keep what they have.
    pub(super) fn observe(pod: &'a Pod, is_short: bool) -> Containers<'a> {
        let (spec, status) = (&pod.spec, &pod.status);
        let is_behind = pod.may_be_resized();
        let observe = |specs, statuses, kind: fn(&Container) -> Role| {
            observe(specs, statuses, kind, is_behind, is_short)
        };
        let init = |container: &Container| match container.is_sidecar() {
            true => Role::Sidecar,
            false => Role::Init,
        };
        let (specs, statuses) = (
            &spec.ephemeral_containers,
            &status.ephemeral_container_statuses,
        );
        Containers {
            init: observe(&spec.init_containers, &status.init_container_statuses, init),
            main: observe(&spec.containers, &status.container_statuses, |_| {
                Role::Regular
            }),
            ephemeral: observe(specs, statuses, |_| Role::Ephemeral),
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Live<'a>> {
        self.init.iter().chain(&self.main).chain(&self.ephemeral)
    }

    fn all_mut(&mut self) -> impl Iterator<Item = &mut Live<'a>> {
        let first = self.init.iter_mut().chain(&mut self.main);
        first.chain(&mut self.ephemeral)
    }

    pub(super) fn any_runs(&self) -> bool {
        self.all().any(Live::runs)
    }

    /// Whether a main container has ever been started, since all began anew if they did.
    pub(super) fn has_begun(&self) -> bool {
        let began = |one: &Live<'_>| match one.state {
            State::New | State::Waiting(RESTARTING_ALL) => false,
            State::Waiting(_) => one.last.is_some(),
            State::Running(_) | State::Ended(_) => true,
        };
        self.main.iter().any(began)
    }

    /// Lets time go on to now.
    pub(super) fn advance(&mut self, at: &Situation<'_>, alarm: &mut Alarm) {
        let start = later(later(at.known, at.behaviour.start_after(at.pod)), at.slow);
        let is_started = at.starts && alarm.due(Some(start));
        let begun = self.has_begun();
        let waits = match self.init.is_empty() {
            true => "ContainerCreating",
            false => "PodInitializing",
        };
        let mut is_next = is_started;
        for one in &mut self.init {
            if begun && one.kind == Role::Init {
                continue;
            }
            one.advance(at, alarm, is_next || begun, "PodInitializing");
            is_next &= one.is_passed();
        }
        for one in &mut self.main {
            one.advance(at, alarm, is_next || begun, waits);
        }
        for one in &mut self.ephemeral {
            one.advance(at, alarm, is_started, "ContainerCreating");
        }
        if at.pod.metadata.deletion_timestamp.is_none() {
            self.begin_anew(at.pod, at.now);
        }
        let is_failed = self.init.iter().any(|one| one.has_failed(at.pod));
        if is_failed || self.main.iter().all(|one| one.is_over(at.pod)) {
            // What goes on beside them ends with them.
            let rest = self.init.iter_mut().chain(&mut self.ephemeral);
            rest.for_each(|one| one.stop(0, "Completed", at.now));
        }
    }

    /// A container may end in a way that ends all others with it, after which they begin anew.
    fn begin_anew(&mut self, pod: &Pod, now: Timestamp) {
        let ends_all = |one: &Live<'_>| {
            one.end()
                .is_some_and(|end| one.on_exit(pod, end) == OnExit::RestartAll)
        };
        if self.init.iter().chain(&self.main).any(ends_all) {
            let all = self.init.iter_mut().chain(&mut self.main);
            all.for_each(|one| one.begin_anew(now));
        }
    }

    /// All that runs is killed now; what should run and does not is never found again.
    pub(super) fn kill(&mut self, at: &Situation<'_>) {
        let obeys = at.behaviour.stop_after(at.pod).is_some();
        let (code, reason) = if obeys {
            (0, "Completed")
        } else {
            (KILLED, "Error")
        };
        for one in self.all_mut() {
            one.stop(code, reason, at.now);
        }
    }
}

fn observe<'a>(
    specs: &'a [Container],
    statuses: &'a [ContainerStatus],
    kind: fn(&Container) -> Role,
    is_behind: bool,
    is_short: bool,
) -> Vec<Live<'a>> {
    let one = |spec: &'a Container| {
        let status = statuses.iter().find(|status| status.name == spec.name);
        let mut one = Live::observe(spec, status, kind(spec), is_behind);
        if let Some(status) = status.filter(|_| is_short) {
            one.resources = status.resources.as_ref();
        }
        // Resources are changed in place.
        let given = status.map(|status| status.resources.as_ref());
        one.changed |= is_behind && given.is_some_and(|given| given != one.resources);
        one
    };
    specs.iter().map(one).collect()
}

impl<'a> Live<'a> {
    fn observe(
        spec: &'a Container,
        status: Option<&ContainerStatus>,
        kind: Role,
        is_behind: bool,
    ) -> Live<'a> {
        let Some(status) = status else {
            return Live {
                spec,
                kind,
                resources: spec.resources.as_ref(),
                state: State::New,
                last: None,
                restarts: 0,
                started: false,
                ready: false,
                changed: false,
            };
        };
        let mut one = Live {
            spec,
            kind,
            resources: spec.resources.as_ref(),
            state: state(&status.state),
            last: status.last_state.terminated.as_ref().map(end),
            restarts: status.restart_count,
            started: status.started,
            ready: status.ready,
            changed: false,
        };
        if is_behind
            && status.image != spec.image
            && let State::Running(since) = one.state
        {
            // Another image is another container, which starts as any other does.
            one.restarts += 1;
            (one.started, one.ready) = (false, false);
            one.last = Some(End {
                code: 0,
                reason: "Completed",
                started: Some(since),
                finished: None,
            });
            one.set(State::New);
        }
        one
    }

    pub(super) fn runs(&self) -> bool {
        matches!(self.state, State::Running(_))
    }

    pub(super) fn end(&self) -> Option<&End> {
        match &self.state {
            State::Ended(end) => Some(end),
            _ => None,
        }
    }

    /// Whether the init containers after it may start.
    pub(super) fn is_passed(&self) -> bool {
        match self.kind {
            Role::Sidecar => self.started,
            _ => self.end().is_some_and(|end| end.code == 0),
        }
    }

    /// Whether it is started again after an end.
    pub(super) fn comes_back(&self, pod: &Pod, end: &End) -> bool {
        end.reason == RESTARTING_ALL || self.on_exit(pod, end) != OnExit::Stay
    }

    /// Whether it has ended for good.
    fn is_over(&self, pod: &Pod) -> bool {
        self.end()
            .is_some_and(|end| self.on_exit(pod, end) == OnExit::Stay)
    }

    /// Whether it keeps the pod from ever starting.
    pub(super) fn has_failed(&self, pod: &Pod) -> bool {
        self.kind == Role::Init && self.is_over(pod) && !self.is_passed()
    }

    fn set(&mut self, state: State) {
        self.changed |= self.state != state;
        self.state = state;
    }

    fn advance(
        &mut self,
        at: &Situation<'_>,
        alarm: &mut Alarm,
        may_start: bool,
        waits: &'static str,
    ) {
        for _ in 0..CHANGES_MAX {
            let before = self.state.clone();
            self.step(at, alarm, may_start, waits);
            if self.state == before {
                break;
            }
        }
        self.settle(at, alarm);
    }

    fn step(
        &mut self,
        at: &Situation<'_>,
        alarm: &mut Alarm,
        may_start: bool,
        waits: &'static str,
    ) {
        match &self.state {
            State::New | State::Waiting(_) if !may_start => self.set(match self.state {
                State::New => State::Waiting(waits),
                ref state => state.clone(),
            }),
            State::New | State::Waiting(_) if !at.behaviour.is_pullable(self.spec) => {
                self.pull(at, alarm);
            }
            State::Waiting("CrashLoopBackOff") => {
                if alarm.due(self.restarts_at(at, self.restarts)) {
                    self.restarts += 1;
                    self.set(State::Running(at.now));
                }
            }
            State::Waiting(RESTARTING_ALL) => {
                // All were counted as restarted when they ended.
                if alarm.due(self.restarts_at(at, self.restarts - 1)) {
                    self.set(State::Running(at.now));
                }
            }
            State::New | State::Waiting(_) => self.set(State::Running(at.now)),
            State::Running(since) => {
                let since = *since;
                let span = at.behaviour.runs_for(at.pod, self.spec, self.kind);
                let killed = self.spec.probes.killed;
                if let Some(killed) = killed.filter(|killed| span.is_none_or(|span| *killed < span))
                {
                    if alarm.due(Some(later(since, killed))) {
                        self.stop(KILLED, "Error", at.now);
                    }
                } else if alarm.due(span.map(|span| later(later(since, span), at.slow))) {
                    let code = at.behaviour.exit_code(at.pod, self.spec, self.kind);
                    let reason = if code == 0 { "Completed" } else { "Error" };
                    self.stop(code, reason, at.now);
                }
            }
            State::Ended(end) => {
                if self.is_started_again(at.pod, end) && may_start {
                    self.last = Some(end.clone());
                    self.set(State::Waiting("CrashLoopBackOff"));
                }
            }
        }
    }

    fn is_started_again(&self, pod: &Pod, end: &End) -> bool {
        self.on_exit(pod, end) == OnExit::Restart
            && (self.kind == Role::Init || pod.metadata.deletion_timestamp.is_none())
    }

    fn on_exit(&self, pod: &Pod, end: &End) -> OnExit {
        let own = self.spec.restart_policy.as_deref();
        let policy = restart::policy(own, pod.spec.restart_policy.as_deref());
        restart::on_exit(self.kind, policy, &self.spec.restart_rules, end.code)
    }

    /// When it runs again after so many restarts. The first one is at once.
    fn restarts_at(&self, at: &Situation<'_>, restarts: i32) -> Option<Timestamp> {
        let ended = self.last.as_ref().and_then(|end| end.finished);
        Some(later(ended.unwrap_or(at.known), pause(restarts)))
    }

    /// How long it waits for its next restart.
    pub(super) fn pause(&self) -> Duration {
        pause(self.restarts)
    }

    fn pull(&mut self, at: &Situation<'_>, alarm: &mut Alarm) {
        let gives_up = later(at.known, PULL_RETRY);
        let reason = match alarm.due(Some(gives_up)) {
            true => "ImagePullBackOff",
            false => "ErrImagePull",
        };
        self.set(State::Waiting(reason));
    }

    fn stop(&mut self, code: i32, reason: &'static str, now: Timestamp) {
        if let State::Running(since) = self.state {
            self.set(State::Ended(End {
                code,
                reason,
                started: Some(since),
                finished: Some(now),
            }));
            (self.started, self.ready) = (false, false);
        }
    }

    /// It is gone, however it ended, and will be there again with all others.
    fn begin_anew(&mut self, now: Timestamp) {
        let started = match &self.state {
            State::Running(since) => Some(*since),
            State::Ended(end) => end.started,
            State::New | State::Waiting(_) => return,
        };
        self.last = Some(End {
            code: KILLED,
            reason: RESTARTING_ALL,
            started,
            finished: Some(now),
        });
        self.restarts += 1;
        (self.started, self.ready) = (false, false);
        self.set(State::Waiting(RESTARTING_ALL));
    }

    /// Whether it has started and is ready, now that its state is known.
    fn settle(&mut self, at: &Situation<'_>, alarm: &mut Alarm) {
        let probes = &self.spec.probes;
        let started = match &self.state {
            State::Running(since) => {
                let span = probes.starts.0;
                self.started || alarm.due(span.map(|span| later(*since, span)))
            }
            _ => false,
        };
        let ready = match (&self.state, self.kind) {
            (_, Role::Ephemeral) => false,
            (State::Ended(end), Role::Init) => end.code == 0,
            (State::Running(since), Role::Regular | Role::Sidecar) => {
                let own = at.behaviour.ready_after(at.pod);
                let span = own.zip(probes.ready.0).map(|(own, probed)| own.max(probed));
                self.ready || alarm.due(span.map(|span| later(*since, span)))
            }
            _ => false,
        };
        self.changed |= (started, ready) != (self.started, self.ready);
        (self.started, self.ready) = (started, ready);
    }
}

/// The pause after so many restarts.
fn pause(restarts: i32) -> Duration {
    match u32::try_from(restarts).unwrap_or(0) {
        0 => Duration::ZERO,
        n => Backoff::new(INITIAL_BACKOFF, DEFAULT_MAX_BACKOFF).nth(n - 1),
    }
}

fn state(seen: &pod::State) -> State {
    let since = |time: &Option<_>| match time {
        Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(time)) => *time,
        None => Timestamp::UNIX_EPOCH,
    };
    match seen {
        pod::State {
            terminated: Some(terminated),
            ..
        } => State::Ended(end(terminated)),
        pod::State {
            running: Some(running),
            ..
        } => State::Running(since(&running.started_at)),
        pod::State {
            waiting: Some(waiting),
            ..
        } => State::Waiting(known_reason(&waiting.reason)),
        _ => State::New,
    }
}

fn end(seen: &pod::Terminated) -> End {
    End {
        code: seen.exit_code,
        reason: known_reason(&seen.reason),
        started: seen.started_at.as_ref().map(|time| time.0),
        finished: seen.finished_at.as_ref().map(|time| time.0),
    }
}

/// The reasons that a hollow node gives.
fn known_reason(text: &str) -> &'static str {
    const KNOWN: [&str; 8] = [
        RESTARTING_ALL,
        "CrashLoopBackOff",
        "Completed",
        "Error",
        "ErrImagePull",
        "ImagePullBackOff",
        "PodInitializing",
        "ContainerStatusUnknown",
    ];
    let known = KNOWN.into_iter().find(|known| *known == text);
    known.unwrap_or("ContainerCreating")
}
