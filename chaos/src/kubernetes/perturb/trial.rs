//! A run with one perturbation. After each step, the cluster must reach the state of the reference.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::environment::{Environment, wait_until};
use super::outcome::{Abort, Anomaly, Difference, Finding};
use super::plan::{Fault, Perturbation};
use super::reference::{Reference, Snapshot};

/// The least time without a change before a state is accepted.
const QUIET_MIN: Duration = Duration::from_millis(250);
/// A trial has several stale restarts, so each gets only this part of `--quiet`, unless the reference pauses longer.
const STALE_DIVISOR: u32 = 3;
/// A lag lasts at most this many times `--quiet`, since an operator may keep writing during it.
const LAG_FACTOR: u32 = 2;
pub(super) const NOT_REACHED: &str = "the run did not reach the point of the perturbation";
const DEPENDENT_STEPS: &str = "the second step depends on the operator's work in the first";

pub(super) struct Trial<'a> {
    pub(super) env: &'a Environment<'a>,
    pub(super) reference: &'a Reference,
    pub(super) perturbation: &'a Perturbation,
}

impl Trial<'_> {
    pub(super) async fn run(&self) -> Result<(), Abort> {
        let Perturbation { step, fault } = self.perturbation;
        let mut revision = self.env.proxy.revision().await?;
        self.env.apply_manifests().await?;
        for earlier in 0..*step {
            self.step(earlier).await?;
            revision = self.env.proxy.revision().await?;
        }
        let next = match fault {
            Fault::Kill(_) | Fault::Lose(_) => self.interrupted_step(*step).await?,
            Fault::Depose(_) => self.depose(*step).await?,
            Fault::Stale { .. } => self.stale_restarts(*step, revision).await?,
            Fault::Delay { .. } => self.lagging_steps(*step..step + 1).await?,
            Fault::Coalesce { steps, .. } => self.lagging_steps(*step..step + steps).await?,
        };
        for later in next..self.reference.steps().end {
            self.step(later).await?;
        }
        self.env.checks.finish().await
    }

    async fn step(&self, step: usize) -> Result<(), Abort> {
        self.env.run_step(step).await?;
        let steps = step..step + 1;
        self.converge(steps.clone(), self.quiet(steps)).await
    }

    /// Runs the step in which the proxy strikes. Like the other perturbations, it returns the next step to run.
    async fn interrupted_step(&self, step: usize) -> Result<usize, Abort> {
        self.env.run_step(step).await?;
        self.converge(step..step + 1, self.env.settings.quiet)
            .await?;
        self.require_effect()?;
        Ok(step + 1)
    }

    async fn depose(&self, step: usize) -> Result<usize, Abort> {
        let mut next = self.interrupted_step(step).await?;
        if self.reference.steps().contains(&next) {
            self.step(next).await?;
            next += 1;
        }
        self.env.operator.resume_deposed();
        self.env.proxy.end_fault();
        self.converge(next..next, self.env.settings.quiet).await?;
        self.env.operator.kill_deposed();
        Ok(next)
    }

    /// `start` is the revision before the step `first`.
    async fn stale_restarts(&self, first: usize, start: i64) -> Result<usize, Abort> {
        let Environment {
            proxy, operator, ..
        } = self.env;
        let end = self.reference.steps().end;
        let hold = self
            .quiet(0..end)
            .max(self.env.settings.quiet / STALE_DIVISOR);
        for step in first..end {
            self.step(step).await?;
            let revision = match self.perturbation.target() {
                Some(_) => proxy.target_revision().ok_or(Abort::Skipped(NOT_REACHED))?,
                None => start,
            };
            operator.restart();
            let lag = proxy.begin_lag(revision);
            self.env.wait_until_working().await?;
            wait_until(self.env.settings.recovery, || lag.has_effect()).await;
            self.hold(hold).await?;
            proxy.end_lag();
            self.converge(step + 1..step + 1, self.quiet(first..step + 1))
                .await?;
        }
        self.require_effect()?;
        Ok(end)
    }

    async fn lagging_steps(&self, steps: Range<usize>) -> Result<usize, Abort> {
        let proxy = self.env.proxy;
        if self.perturbation.target().is_none() {
            proxy.begin_lag(proxy.revision().await?);
        }
        let last = steps.end - 1;
        for step in steps.start..last {
            self.unobserved_step(step).await?;
        }
        let rest = async {
            self.last_lagging_step(last).await?;
            self.require_effect()?;
            self.converge(steps.clone(), self.env.settings.quiet).await
        };
        match rest.await {
            Err(Abort::Finding(finding))
                if steps.len() > 1 && self.follows_from_skipping(steps.start, &finding) =>
            {
                Err(Abort::Skipped(DEPENDENT_STEPS))
            }
            result => result.map(|()| steps.end),
        }
    }

    /// Whether a correct operator that never saw `step` has this result too: it lacks the claims of a scale-up, say.
    fn follows_from_skipping(&self, step: usize, finding: &Finding) -> bool {
        let mut differences = finding.differences.iter();
        match finding.anomaly {
            Anomaly::StepFailed => true,
            Anomaly::WrongState => {
                differences.all(|one| self.reference.lacks_product_of(step, one))
            }
            _ => false,
        }
    }

    /// Runs a step that the operator does not see, unless the step waits for the operator.
    async fn unobserved_step(&self, step: usize) -> Result<(), Abort> {
        let limit = self.env.settings.quiet * LAG_FACTOR;
        match tokio::time::timeout(limit, self.env.run_step(step)).await {
            Err(_) | Ok(Err(Abort::Finding(_))) => return Err(Abort::Skipped(DEPENDENT_STEPS)),
            Ok(result) => result?,
        }
        self.hold(self.quiet(step..step + 1)).await?;
        let mut objects = self.env.mirror.snapshot().objects.into_values();
        match objects.any(|object| object["metadata"]["deletionTimestamp"].is_string()) {
            true => Err(Abort::Skipped(DEPENDENT_STEPS)),
            false => Ok(()),
        }
    }

    /// Ends the lag once the cluster is quiet, even if the step's command still waits for the operator.
    async fn last_lagging_step(&self, step: usize) -> Result<(), Abort> {
        let settings = self.env.settings;
        let has_run = Cell::new(false);
        let run = async {
            self.env.run_step(step).await?;
            has_run.set(true);
            Ok(())
        };
        let end_lag = async {
            wait_until(settings.timeout, || {
                has_run.get() || self.env.proxy.is_perturbed()
            })
            .await;
            self.env.activity.touch();
            self.hold(settings.quiet).await?;
            self.env.proxy.end_lag();
            Ok(())
        };
        tokio::try_join!(run, end_lag).map(drop)
    }

    /// Lets the operator act on a lagging cache until it has been idle for `quiet`.
    async fn hold(&self, quiet: Duration) -> Result<(), Abort> {
        let is_idle = || self.env.is_idle(quiet);
        wait_until(self.env.settings.quiet * LAG_FACTOR, is_idle).await;
        self.env.checks.check().await
    }

    fn require_effect(&self) -> Result<(), Abort> {
        let is_perturbed = self.env.proxy.is_perturbed();
        is_perturbed
            .then_some(())
            .ok_or(Abort::Skipped(NOT_REACHED))
    }

    /// Outlasts the pauses of the reference in these steps. A trial knows the state to wait for, so it does not need
    /// all of `--quiet`.
    fn quiet(&self, steps: Range<usize>) -> Duration {
        let quiet = self.reference.longest_pause(steps) * 3 / 2;
        quiet.max(QUIET_MIN).min(self.env.settings.quiet)
    }

    fn differences(&self, steps: Range<usize>, snapshot: &Snapshot) -> Vec<Difference> {
        let mut differences = self.reference.differences(steps.clone(), snapshot);
        if steps.len() == 1 {
            differences.extend(self.reference.missing_replacements(steps.start, snapshot));
        }
        differences
    }

    /// Waits for the state before the step `steps.end`. Only the reference's deletions in `steps` may lead there.
    async fn converge(&self, steps: Range<usize>, quiet: Duration) -> Result<(), Abort> {
        let env = self.env;
        let recovery = env.settings.recovery;
        let deadline = Instant::now() + env.settings.timeout + recovery;
        loop {
            env.settle(quiet, deadline).await?;
            let snapshot = env.mirror.snapshot();
            let deletions = self.reference.wrong_deletions(steps.clone(), &snapshot);
            if !deletions.is_empty() {
                let finding =
                    env.finding(Anomaly::WrongDeletion, "the reference kept these objects");
                return Err(finding.with(deletions).into());
            }
            let differences = self.differences(steps.clone(), &snapshot);
            if differences.is_empty() {
                env.mirror.settle();
                return env.checks.check().await;
            }
            if env.is_recovery_over() || Instant::now() >= deadline {
                let message =
                    format!("the state still differs from the reference after {recovery:?}");
                return Err(env
                    .finding(Anomaly::WrongState, message)
                    .with(differences)
                    .into());
            }
            sleep(QUIET_MIN).await;
        }
    }
}
