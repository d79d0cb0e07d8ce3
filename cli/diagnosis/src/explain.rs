//! `trireme explain`: why an object is pending, stuck, failing or still Terminating. It only reads the API, with
//! the user's credentials, so it works with any cluster.
//!
//! - `observe` reads the `facts`; `related` selects them
//! - `terminating`, `pods`, `rollout`, `jobs`, `volumes`, `services`, `autoscalers`, `budgets`, `nodes` and,
//!   for all other kinds, `conditions` derive a `report` from them, without IO
//! - `drivers` finds the storage or device driver that a pod waits for
//! - `scheduling` runs the scheduler's plugins on a pod
//! - [`connection`] evaluates NetworkPolicies between two ends
//! - [`timeline`] shows where the time of a rollout went

mod autoscalers;
mod budgets;
mod conditions;
pub mod connection;
mod drivers;
mod facts;
mod jobs;
mod nodes;
mod observe;
mod pods;
mod related;
mod report;
mod rollout;
mod scheduling;
mod services;
mod terminating;
#[cfg(test)]
mod tests;
pub mod timeline;
mod volumes;

use std::time::Duration;

use anyhow::{Context, Result};
use client::discovery::Wanted;
use client::errors::chain;
use scheduler::config::Config;
use scheduler::explain::Explanation;
use seams::Clock;
use serde_json::Value;
use tokio::time::timeout;

use facts::Facts;
use report::{Report, State};

pub(super) use report::abridged;

/// For all the requests of one explanation.
const DEADLINE: Duration = Duration::from_secs(60);

/// A report, and for a pod the verdicts of the scheduler's plugins.
pub struct Answer {
    report: Report,
    scheduling: Option<Explanation>,
}

impl Answer {
    /// Explains one object. Only that must be readable, and for a pending pod what scheduling depends on.
    pub async fn of(
        client: &kube::Client,
        clock: &dyn Clock,
        config: &Config,
        wanted: Wanted<'_>,
        namespace: &str,
        name: &str,
    ) -> Result<Answer> {
        let answer = async {
            let facts = observe::facts(client, clock, wanted, namespace, name).await?;
            let (mut report, mut scheduling) = (report(&facts), None);
            if facts.subject.is("", "Pod") {
                match scheduling::explain(client, clock, config, namespace, name).await {
                    Ok(explanation) => scheduling = Some(explanation),
                    Err(error) if report.state == State::Pending => return Err(error),
                    Err(error) => report.unreadable.push(chain(&*error)),
                }
            }
            Ok(Answer { report, scheduling })
        };
        within_deadline(answer).await
    }

    /// Whether the object's status proves that it works.
    pub fn is_healthy(&self) -> bool {
        self.report.state == State::Healthy
    }

    /// The answer for people.
    pub fn text(&self) -> String {
        let report = self.report.text();
        match (
            self.scheduling.as_ref().map(scheduling::text),
            self.report.state,
        ) {
            (None, _) | (_, State::Terminating) => report,
            // The verdicts replace the first finding; further ones are about claims.
            (Some(verdicts), State::Pending | State::Healthy)
                if self.report.findings.len() <= 1 =>
            {
                verdicts
            }
            (Some(verdicts), _) => format!("{report}\n\n{verdicts}"),
        }
    }

    /// The answer for scripts.
    pub fn document(&self) -> Value {
        let mut document = self.report.document();
        if let Some(Value::Object(verdicts)) = self.scheduling.as_ref().map(scheduling::document) {
            for (key, value) in verdicts {
                document[key] = value;
            }
        }
        document
    }
}

/// Picks the explanation that fits the subject.
fn report(facts: &Facts) -> Report {
    let subject = &facts.subject;
    let mut report = match subject.group_kind() {
        _ if subject.is_terminating() => terminating::report(facts),
        _ if rollout::applies(subject) => rollout::report(facts),
        ("", "Pod") => pods::report(facts),
        ("", "Node") => nodes::report(facts),
        ("", "Service") => services::report(facts),
        ("", "PersistentVolumeClaim") => volumes::claim(facts),
        ("", "PersistentVolume") => volumes::volume(facts),
        ("batch", "Job") => jobs::job(facts),
        ("batch", "CronJob") => jobs::cron_job(facts),
        ("autoscaling", "HorizontalPodAutoscaler") => autoscalers::report(facts),
        ("policy", "PodDisruptionBudget") => budgets::report(facts),
        _ => conditions::report(facts),
    };
    report.unreadable.clone_from(&facts.unreadable);
    report
}

async fn within_deadline<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let result = timeout(DEADLINE, work).await;
    result.with_context(|| format!("the API server did not respond within {DEADLINE:?}"))?
}
