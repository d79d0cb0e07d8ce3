//! Inspections: checks of state that no task keeps true, such as whether the masters' settings agree.
//!
//! They run only when somebody asks for the findings, and each runs once at a time however many ask.

use std::fmt::Display;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use seams::{Finding, Weight, lock};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::Api;

/// How long a run may take. A caller waits for two at most.
pub const INSPECTION_TIMEOUT: Duration = Duration::from_secs(4);
/// Those who poll get results of this age from a costly inspection.
const COSTLY_INTERVAL: Duration = Duration::from_secs(60);
/// The code of the finding that an inspection could not be made.
const UNCHECKED: &str = "unchecked";

type Run = Box<dyn Fn(Arc<Api>) -> BoxFuture<'static, Result<Vec<Finding>, String>> + Send + Sync>;

/// One check.
pub struct Inspection {
    subject: &'static str,
    run: Run,
    /// The weight of the finding that it could not be made.
    weight: Weight,
    needs_store: bool,
    is_costly: bool,
    min_interval: Duration,
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    running_since: Option<Instant>,
    /// When the last finished run began, and its result.
    last: Option<(Instant, Result<Vec<Finding>, String>)>,
}

/// The inspections of a server.
#[derive(Default)]
pub struct Inspections(Mutex<Vec<Arc<Inspection>>>);

impl Inspection {
    /// `subject` completes the words "cannot check ...". A run must end by itself.
    pub fn new<F, E>(
        subject: &'static str,
        run: impl Fn(Arc<Api>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<Vec<Finding>, E>> + Send + 'static,
        E: Display,
    {
        // The alternate form of an `anyhow` error has its causes.
        let as_text = |result: Result<_, E>| result.map_err(|error| format!("{error:#}"));
        Self {
            subject,
            run: Box::new(move |api| run(api).map(as_text).boxed()),
            weight: Weight::Warning,
            needs_store: true,
            is_costly: false,
            min_interval: Duration::ZERO,
            state: watch::Sender::default(),
        }
    }

    /// For one that finds only notes: its failure is a note too.
    #[must_use]
    pub fn optional(mut self) -> Self {
        self.weight = Weight::Note;
        self
    }

    /// For one that needs no store, and so also runs in an outage.
    #[must_use]
    pub fn local(mut self) -> Self {
        self.needs_store = false;
        self
    }

    /// For one that walks many objects: callers that accept old results get them up to a minute old.
    #[must_use]
    pub fn costly(mut self) -> Self {
        self.is_costly = true;
        self
    }

    /// A result of this age serves every caller.
    #[must_use]
    pub fn min_interval(mut self, interval: Duration) -> Self {
        self.min_interval = interval;
        self
    }

    /// Whether the last result was at most `max_age` old at the time `asked`.
    fn is_fresh(&self, state: &State, asked: Instant, max_age: Duration) -> bool {
        let mut max_age = max_age.max(self.min_interval);
        if self.is_costly && !max_age.is_zero() {
            max_age = max_age.max(COSTLY_INTERVAL);
        }
        let began = state.last.as_ref().map(|(began, _)| *began);
        began.is_some_and(|began| began + max_age >= asked)
    }

    /// Starts a run, unless one is under way or the last result is fresh. The run outlasts its caller.
    fn refresh(self: &Arc<Self>, api: &Arc<Api>, asked: Instant, max_age: Duration) {
        let began = Instant::now();
        let is_due = self.state.send_if_modified(|state| {
            let is_due = state.running_since.is_none() && !self.is_fresh(state, asked, max_age);
            if is_due {
                state.running_since = Some(began);
            }
            is_due
        });
        if !is_due {
            return;
        }
        let (this, own) = (self.clone(), api.clone());
        let running = async move {
            let run = async { (this.run)(own.clone()).await };
            let result = own.tasks.isolate("inspection", run).await;
            let result = result.unwrap_or_else(|panic| Err(panic.message));
            this.state.send_replace(State {
                running_since: None,
                last: Some((began, result)),
            });
        };
        let running = api.tasks.token().run_until_cancelled_owned(running);
        api.tasks.spawn("inspection", running);
    }

    async fn findings(self: &Arc<Self>, api: &Arc<Api>, max_age: Duration) -> Vec<Finding> {
        let (asked, mut changes) = (Instant::now(), self.state.subscribe());
        // A run that began earlier may have missed the caller's last write, so the next one counts.
        while !self.is_fresh(&changes.borrow_and_update(), asked, max_age) {
            self.refresh(api, asked, max_age);
            let began = self
                .state
                .borrow()
                .running_since
                .unwrap_or_else(Instant::now);
            let change = timeout_at(began + INSPECTION_TIMEOUT, changes.changed());
            if change.await.is_err() {
                return vec![self.late(api)];
            }
        }
        self.last_findings(api)
    }

    fn last_findings(&self, api: &Api) -> Vec<Finding> {
        match &self.state.borrow().last {
            Some((_, Ok(findings))) => findings.clone(),
            Some((_, Err(cause))) => vec![self.unchecked(api, cause)],
            None => Vec::new(),
        }
    }

    fn late(&self, api: &Api) -> Finding {
        let seconds = INSPECTION_TIMEOUT.as_secs();
        self.unchecked(api, &format!("no result within {seconds} s"))
    }

    fn unchecked(&self, api: &Api, cause: &str) -> Finding {
        let message = format!("cannot check {}: {cause}", self.subject);
        Finding::new(UNCHECKED, self.weight, message).of(&api.name)
    }
}

impl Inspections {
    /// Adds one, for as long as the server runs.
    pub fn add(&self, inspection: Inspection) {
        lock(&self.0).push(Arc::new(inspection));
    }

    /// The findings from runs that began at most `max_age` before the call.
    pub(crate) async fn findings(
        &self,
        api: &Arc<Api>,
        max_age: Duration,
        is_local: bool,
    ) -> Vec<Finding> {
        let mut all = lock(&self.0).clone();
        all.retain(|one| !is_local || !one.needs_store);
        let found = join_all(all.iter().map(|one| one.findings(api, max_age))).await;
        found.concat()
    }

    /// The last findings of all but the optional ones, without a wait. Those older than `max_age` are renewed for the next call.
    pub(crate) fn last_findings(&self, api: &Arc<Api>, max_age: Duration) -> Vec<Finding> {
        let (all, mut findings) = (lock(&self.0).clone(), Vec::new());
        for one in all.iter().filter(|one| one.weight > Weight::Note) {
            findings.extend(one.last_findings(api));
            let running_since = one.state.borrow().running_since;
            if running_since.is_some_and(|since| since.elapsed() > INSPECTION_TIMEOUT) {
                findings.push(one.late(api));
            }
            one.refresh(api, Instant::now(), max_age);
        }
        findings
    }
}
