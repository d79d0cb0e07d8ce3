//! The spans of a pod's start and stop, in the trace of the write that bound or deleted it.

use std::time::Duration;

use client::{Informer, View};
use k8s_openapi::api::core::v1::Pod;
use spans::{Context, Span};
use tokio::time::Instant;

use super::plan::Action;
use super::record::terminal_phase;
use super::signals::Source;

/// A span is exported only at its end, so that of a stuck pod fails after this long.
const STAGE_MAX: Duration = Duration::from_secs(600);

/// It follows the API's copy of the pod, so that the status write which ends a stage is still a part of it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Unknown,
    Starting,
    Settled,
    Stopping,
}

pub(super) struct PodTrace {
    stage: Stage,
    since: Instant,
    span: Span,
    readiness: Option<Span>,
}

impl PodTrace {
    pub(super) fn new() -> Self {
        Self {
            stage: Stage::Unknown,
            since: Instant::now(),
            span: Span::default(),
            readiness: None,
        }
    }

    /// Returns the context of the next sync.
    pub(super) fn before_sync(&mut self, source: &Source, pods: &Informer<Pod>) -> Option<Context> {
        if let Some(pod) = source.stored().filter(|pod| stage(pod) > self.stage) {
            let stage = stage(pod);
            let span = match stage {
                Stage::Starting => Span::under(pods.cause(pod), "start pod"),
                Stage::Stopping => Span::under(pods.cause(pod), "stop pod"),
                Stage::Unknown | Stage::Settled => Span::default(),
            };
            let span = span
                .with("k8s.namespace.name", pod.namespace())
                .with("k8s.pod.name", pod.name())
                .with("k8s.pod.uid", pod.uid());
            *self = Self {
                stage,
                span,
                ..Self::new()
            };
        } else if self.since.elapsed() > STAGE_MAX {
            self.readiness.take().unwrap_or_default().fail();
            std::mem::take(&mut self.span).fail();
        }
        self.span.context()
    }

    /// `own` has the status that the node has just computed.
    pub(super) fn after_sync(&mut self, own: &Pod) {
        let phase = own
            .status
            .as_ref()
            .and_then(|status| status.phase.as_deref());
        if self.stage == Stage::Starting && phase == Some("Running") {
            self.readiness
                .get_or_insert_with(|| Span::under(self.span.context(), "readiness"));
        }
    }
}

fn stage(pod: &Pod) -> Stage {
    let mut conditions = pod
        .status
        .iter()
        .flat_map(|status| &status.conditions)
        .flatten();
    if pod.is_deleted() {
        Stage::Stopping
    } else if terminal_phase(pod).is_some()
        || conditions.any(|one| one.type_ == "Ready" && one.status == "True")
    {
        Stage::Settled
    } else {
        Stage::Starting
    }
}

/// The span of an action. Those that last as long as a container have none, nor has housekeeping.
pub(super) fn action(action: &Action) -> Span {
    let of_container = |name, container| Span::child(name).with("k8s.container.name", container);
    match action {
        Action::Prepare => Span::child("prepare pod"),
        Action::RunSandbox { .. } => Span::child("run sandbox"),
        Action::Start { container, .. } => of_container("start container", container),
        Action::PostStart(run) => of_container("postStart hook", &run.container),
        Action::PreStop(run) => of_container("preStop hook", &run.container),
        Action::Stop { .. } => Span::child("stop container"),
        Action::StopSandbox { .. } => Span::child("stop sandbox"),
        Action::Release => Span::child("unmount volumes"),
        _ => Span::default(),
    }
}
