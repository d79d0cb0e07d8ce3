//! How many replicas a target shall have, given what was measured, and what to say about it.

pub mod limits;
mod metric;
pub mod replicas;

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use api::gates;
use api::minor::Minor;
use api::selector::LabelSelector;
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition, HorizontalPodAutoscalerStatus,
    MetricStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use self::limits::{Behavior, Bounds, History, Limited};
use self::replicas::PodMetrics;
use crate::note::Note;
use crate::pod::Pod;

/// The condition that distinguishes a target that the autoscaler scaled to zero from one that a user paused.
const SCALED_TO_ZERO: &str = "ScaledToZero";
const SCALE_TO_ZERO_GATE: &str = "HPAScaleToZero";

/// Times and tolerance of all autoscalers.
#[derive(Debug, Clone, PartialEq)]
pub struct Settings {
    /// How often each is looked at.
    pub period: Duration,
    /// By how much a metric may miss its target.
    pub tolerance: f64,
    /// How long lower recommendations wait.
    pub downscale_stabilization: Duration,
    /// How long the CPU that a new pod uses may be left out.
    pub cpu_initialization: Duration,
    /// How long a new pod may take for being unready to mean that it never was ready.
    pub initial_readiness_delay: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            period: Duration::from_secs(15),
            tolerance: 0.1,
            downscale_stabilization: Duration::from_secs(300),
            cpu_initialization: Duration::from_secs(300),
            initial_readiness_delay: Duration::from_secs(30),
        }
    }
}

/// The scale of a target.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scale {
    /// How many replicas are wanted.
    pub spec_replicas: i32,
    /// How many there are.
    pub status_replicas: i32,
    /// What selects its pods, as text.
    pub selector: String,
}

/// What came of asking for a metric.
#[derive(Debug, Clone, PartialEq)]
pub enum Measured {
    /// Of pods.
    Pods(PodMetrics),
    /// Of one object.
    Object(i64),
    /// Of something outside, all series.
    External(Vec<i64>),
    /// It could not be got.
    Failed(String),
}

/// What is seen of an autoscaler whose target could be asked.
pub struct Observed<'a> {
    /// The autoscaler.
    pub autoscaler: &'a HorizontalPodAutoscaler,
    /// Its target.
    pub scale: &'a Scale,
    /// The pods of the target.
    pub pods: &'a [Arc<Pod>],
    /// The autoscalers that select any of these pods, as `{name namespace}`.
    pub rivals: &'a [String],
    /// What was measured for each of its metrics.
    pub measured: &'a [Measured],
    /// Times and tolerance.
    pub settings: &'a Settings,
    /// The minor that the cluster serves.
    pub minor: Minor,
    /// The wall clock.
    pub now: Timestamp,
    /// The time for the [`History`], from a clock that does not step.
    pub steady_now: Timestamp,
}

/// What to do about an autoscaler.
#[derive(Debug, PartialEq)]
pub struct Decision {
    /// How many replicas the target shall have, if that is a change, and why.
    pub rescale: Option<(i32, String)>,
    /// The status to write if there is nothing to change, or the change was made.
    pub status: HorizontalPodAutoscalerStatus,
    /// What to tell.
    pub notes: Vec<Note>,
    /// What went wrong.
    pub failure: Option<String>,
    /// The replicas that each evaluated metric asked for; `None` if it failed.
    pub proposals: Vec<Option<i32>>,
}

/// The bounds of an autoscaler.
fn bounds(autoscaler: &HorizontalPodAutoscaler, current: i32) -> Bounds {
    Bounds {
        min: autoscaler.spec.min_replicas.unwrap_or(1),
        max: autoscaler.spec.max_replicas,
        current,
    }
}

/// Whether metrics have to be asked for, or the target is off, or out of bounds.
pub fn needs_metrics(autoscaler: &HorizontalPodAutoscaler, current: i32, minor: Minor) -> bool {
    let bounds = bounds(autoscaler, current);
    !is_paused(autoscaler, current, minor) && current >= bounds.min && current <= bounds.max
}

/// Whether someone else scaled the target to zero.
fn is_paused(autoscaler: &HorizontalPodAutoscaler, current: i32, minor: Minor) -> bool {
    let was_autoscaled = autoscaler.status.as_ref().is_some_and(is_scaled_to_zero);
    current == 0 && !(was_autoscaled && gates::is_on(SCALE_TO_ZERO_GATE, minor))
}

fn is_scaled_to_zero(status: &HorizontalPodAutoscalerStatus) -> bool {
    let mut conditions = status.conditions.iter().flatten();
    conditions.any(|one| one.type_ == SCALED_TO_ZERO && one.status == "True")
}

/// The status of an autoscaler, to be changed.
pub struct Status {
    status: HorizontalPodAutoscalerStatus,
    generation: Option<i64>,
    now: Timestamp,
}

impl Status {
    /// The status as it is.
    pub fn of(autoscaler: &HorizontalPodAutoscaler, minor: Minor, now: Timestamp) -> Status {
        let status = autoscaler.status.clone().unwrap_or_default();
        let generation = autoscaler.metadata.generation.unwrap_or_default();
        let generation = gates::is_on("HPAGeneration", minor).then_some(generation);
        Status {
            status,
            generation,
            now,
        }
    }

    /// Sets a condition.
    pub fn set(&mut self, kind: &str, is_true: bool, reason: &str, message: impl Into<String>) {
        let conditions = self.status.conditions.get_or_insert_default();
        let status = if is_true { "True" } else { "False" };
        let index = conditions
            .iter()
            .position(|c| c.type_ == kind)
            .unwrap_or_else(|| {
                conditions.push(HorizontalPodAutoscalerCondition {
                    type_: kind.to_owned(),
                    ..HorizontalPodAutoscalerCondition::default()
                });
                conditions.len() - 1
            });
        let condition = &mut conditions[index];
        if condition.status != status {
            condition.last_transition_time = Some(Time(self.now));
            condition.status = status.to_owned();
        }
        condition.reason = Some(reason.to_owned());
        condition.message = Some(message.into());
        condition.observed_generation = self.generation;
    }

    fn set_scaled_to_zero(&mut self, is_true: bool) {
        let (reason, verb) = match is_true {
            true => ("ScaledToZero", "scaled"),
            false => ("NotScaledToZero", "did not scale"),
        };
        let message = format!("the HPA controller {verb} the workload to zero");
        self.set(SCALED_TO_ZERO, is_true, reason, message);
    }

    fn limited(&mut self, kind: &str, is_true: bool, limited: &Limited) {
        self.set(kind, is_true, limited.reason, limited.message);
    }

    fn finish(
        mut self,
        current: i32,
        desired: i32,
        metrics: Vec<MetricStatus>,
    ) -> HorizontalPodAutoscalerStatus {
        self.status.current_replicas = Some(current);
        self.status.desired_replicas = desired;
        self.status.current_metrics = (!metrics.is_empty()).then_some(metrics);
        self.status.observed_generation = self.generation;
        self.status
    }

    /// The status after all, without more.
    pub fn done(self) -> HorizontalPodAutoscalerStatus {
        self.status
    }
}

/// The status, and the event, of an autoscaler whose target could not be asked.
pub fn without_scale(
    autoscaler: &HorizontalPodAutoscaler,
    error: &str,
    minor: Minor,
    now: Timestamp,
) -> (HorizontalPodAutoscalerStatus, Note) {
    let mut status = Status::of(autoscaler, minor, now);
    let message =
        format!("the HPA controller was unable to get the target's current scale: {error}");
    status.set("AbleToScale", false, "FailedGetScale", message);
    (status.done(), Note::warning("FailedGetScale", error))
}

/// Decides how many replicas a target shall have.
pub fn decide(seen: &Observed<'_>, history: &mut History) -> Decision {
    let Observed {
        autoscaler,
        scale,
        minor,
        now,
        ..
    } = *seen;
    let current = scale.spec_replicas;
    let bounds = bounds(autoscaler, current);
    let mut status = Status::of(autoscaler, minor, now);
    let mut notes = Vec::new();
    let got_scale = "the HPA controller was able to get the target's current scale";
    status.set("AbleToScale", true, "SucceededGetScale", got_scale);
    history.begin(current, seen.steady_now);
    if current != 0 && is_scaled_to_zero(&status.status) {
        status.set_scaled_to_zero(false);
    }

    let mut statuses = Vec::new();
    let mut proposals = Vec::new();
    let mut failure = None;
    let (desired, reason) = if is_paused(autoscaler, current, minor) {
        let off = "scaling is disabled since the replica count of the target is zero";
        status.set("ScalingActive", false, "ScalingDisabled", off);
        (0, String::new())
    } else if current > bounds.max {
        (
            bounds.max,
            "Current number of replicas above Spec.MaxReplicas".to_owned(),
        )
    } else if current < bounds.min {
        (
            bounds.min,
            "Current number of replicas below Spec.MinReplicas".to_owned(),
        )
    } else {
        match propose(seen, &mut status, &mut notes, &mut statuses, &mut proposals) {
            Ok((wanted, metric, problem)) => {
                failure = problem;
                let wanted = wanted.max(0);
                let desired = normalize(seen, history, &mut status, wanted, bounds);
                (desired, reason(wanted, current, &metric))
            }
            Err(error) => {
                notes.push(Note::warning("FailedComputeMetricsReplicas", &error));
                let before = status.status.desired_replicas;
                return Decision {
                    rescale: None,
                    status: status.finish(current, before, statuses),
                    notes,
                    failure: Some(error),
                    proposals,
                };
            }
        }
    };
    if !gates::is_on(SCALE_TO_ZERO_GATE, minor) {
        let conditions = status.status.conditions.get_or_insert_default();
        conditions.retain(|condition| condition.type_ != SCALED_TO_ZERO);
    } else if current != 0 && desired != current {
        // At zero, the condition stays until `conclude` knows that the target has left it.
        status.set_scaled_to_zero(desired == 0);
    }
    let rescale = (desired != current).then_some((desired, reason));
    Decision {
        rescale,
        status: status.finish(current, desired, statuses),
        notes,
        failure,
        proposals,
    }
}

/// Why the metrics want another number of replicas.
fn reason(wanted: i32, current: i32, metric: &str) -> String {
    match wanted.cmp(&current) {
        Ordering::Greater => format!("{metric} above target"),
        Ordering::Less => "All metrics below target".to_owned(),
        Ordering::Equal => String::new(),
    }
}

/// Brings a wanted number within windows, speeds and bounds.
fn normalize(
    seen: &Observed<'_>,
    history: &mut History,
    status: &mut Status,
    wanted: i32,
    bounds: Bounds,
) -> i32 {
    let window = seen.settings.downscale_stabilization;
    let (stable, limited) = match &seen.autoscaler.spec.behavior {
        None => {
            let stable = history.stabilize(wanted, window, seen.steady_now);
            (stable, limits::limit(stable.replicas, bounds))
        }
        Some(behavior) => {
            let behavior = Behavior::of(behavior, window);
            let stable = history.stabilize_with(&behavior, wanted, bounds.current, seen.steady_now);
            (
                stable,
                history.limit_with(&behavior, stable.replicas, bounds, seen.steady_now),
            )
        }
    };
    status.limited("AbleToScale", true, &stable);
    status.limited(
        "ScalingLimited",
        limited.replicas != stable.replicas,
        &limited,
    );
    limited.replicas
}

/// The status and what to tell after a change was tried.
pub fn conclude(
    autoscaler: &HorizontalPodAutoscaler,
    decision: &mut Decision,
    outcome: Result<(), String>,
    history: &mut History,
    settings: &Settings,
    now: Timestamp,
    steady_now: Timestamp,
) {
    let Some((desired, reason)) = decision.rescale.clone() else {
        return;
    };
    let mut status = Status {
        status: decision.status.clone(),
        generation: decision.status.observed_generation,
        now,
    };
    match outcome {
        Ok(()) => {
            let message =
                format!("the HPA controller was able to update the target scale to {desired}");
            status.set("AbleToScale", true, "SucceededRescale", message);
            status.status.last_scale_time = Some(Time(now));
            if desired != 0 && is_scaled_to_zero(&status.status) {
                status.set_scaled_to_zero(false);
            }
            let message = format!("New size: {desired}; reason: {reason}");
            decision
                .notes
                .push(Note::normal("SuccessfulRescale", message));
            if let Some(behavior) = &autoscaler.spec.behavior {
                let behavior = Behavior::of(behavior, settings.downscale_stabilization);
                let current = decision.status.current_replicas.unwrap_or_default();
                history.changed(&behavior, current, desired, steady_now);
            }
        }
        Err(error) => {
            let message = format!("New size: {desired}; reason: {reason}; error: {error}");
            decision.notes.push(Note::warning("FailedRescale", message));
            let message =
                format!("the HPA controller was unable to update the target scale: {error}");
            status.set("AbleToScale", false, "FailedUpdateScale", message);
            let before = autoscaler
                .status
                .as_ref()
                .map_or(0, |status| status.desired_replicas);
            status.status.desired_replicas = before;
            decision.failure = Some(format!("failed to rescale: {error}"));
        }
    }
    decision.status = status.done();
}

/// What the metrics ask for: the most of it, the metric that asked, and what went wrong with others.
type Proposed = (i32, String, Option<String>);

fn propose(
    seen: &Observed<'_>,
    status: &mut Status,
    notes: &mut Vec<Note>,
    statuses: &mut Vec<MetricStatus>,
    proposals: &mut Vec<Option<i32>>,
) -> Result<Proposed, String> {
    check_selector(seen, status, notes)?;
    let specs = seen.autoscaler.spec.metrics.as_deref().unwrap_or_default();
    let missing = Measured::Failed("no metrics".to_owned());
    let (mut best, mut first, mut invalid) = (None::<(i32, String)>, None, 0);
    for (index, spec) in specs.iter().enumerate() {
        match metric::ask(seen, spec, seen.measured.get(index).unwrap_or(&missing)) {
            Ok((proposal, name, value)) => {
                statuses.push(value);
                proposals.push(Some(proposal.replicas));
                if best
                    .as_ref()
                    .is_none_or(|(most, _)| *most == 0 || proposal.replicas > *most)
                {
                    best = Some((proposal.replicas, name));
                }
            }
            Err(wrong) => {
                statuses.push(MetricStatus::default());
                proposals.push(None);
                notes.push(Note::warning(wrong.reason, &wrong.message));
                invalid += 1;
                first.get_or_insert(wrong);
            }
        }
    }
    let problem = first.as_ref().map(|wrong| {
        let (count, first) = (specs.len(), &wrong.told);
        format!("invalid metrics ({invalid} invalid out of {count}), first error is: {first}")
    });
    let (replicas, name) = best.unwrap_or_default();
    if let (Some(wrong), Some(problem)) = (&first, &problem)
        && (invalid >= specs.len() || replicas < seen.scale.spec_replicas)
    {
        let message = format!(
            "the HPA was unable to compute the replica count: {}",
            wrong.message
        );
        status.set("ScalingActive", false, wrong.reason, message);
        return Err(problem.clone());
    }
    let message = format!("the HPA was able to successfully calculate a replica count from {name}");
    status.set("ScalingActive", true, "ValidMetricFound", message);
    Ok((replicas, name, problem))
}

/// Refuses a target whose pods are not known, or are others' too.
fn check_selector(
    seen: &Observed<'_>,
    status: &mut Status,
    notes: &mut Vec<Note>,
) -> Result<(), String> {
    let text = &seen.scale.selector;
    let (event, reason, told, message) = if text.is_empty() {
        let told = "selector is required".to_owned();
        let message = "the HPA target's scale is missing a selector".to_owned();
        ("SelectorRequired", "InvalidSelector", told, message)
    } else if let Err(error) = LabelSelector::parse(text) {
        let told = format!(
            "couldn't convert selector into a corresponding internal selector object: {error}"
        );
        ("InvalidSelector", "InvalidSelector", told.clone(), told)
    } else if seen.rivals.len() > 1 {
        let rivals = seen.rivals.join(" ");
        let told = format!("pods by selector {text} are controlled by multiple HPAs: [{rivals}]");
        ("AmbiguousSelector", "AmbiguousSelector", told.clone(), told)
    } else {
        return Ok(());
    };
    notes.push(Note::warning(event, &told));
    status.set("ScalingActive", false, reason, message);
    Err(told)
}

#[cfg(test)]
mod tests;
