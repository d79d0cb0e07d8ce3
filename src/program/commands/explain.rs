//! `trireme explain`: why an object is pending, stuck in its rollout, or still Terminating. It only reads the API, with
//! the user's credentials, so it works with any cluster.
//!
//! - [`discovery`] and [`observe`] read the [`facts`]
//! - [`terminating`], [`rollout`] and [`pods`] derive a [`report`] from them, without IO
//! - [`scheduling`] runs the scheduler's plugins on a pod

pub(super) mod discovery;
mod facts;
mod observe;
mod pods;
mod report;
mod rollout;
mod scheduling;
mod terminating;
#[cfg(test)]
mod tests;

use std::time::Duration;

use anyhow::{Context, Result, bail};
use scheduler::config::Config;
use scheduler::explain::Explanation;
use serde_json::Value;
use tokio::time::timeout;

use crate::base::access::{self, Cluster};
use crate::base::output::{chain, say};
use crate::cli::{ExplainArguments, Format};
use crate::roles::control_plane::settings;
use discovery::Wanted;
use facts::Facts;
use report::{Finding, Report, State};

pub(super) use facts::{items, text as text_of};
pub(super) use observe::escape;

/// For all the requests of one explanation.
const DEADLINE: Duration = Duration::from_secs(60);

/// A report, and for a pod the verdicts of the scheduler's plugins.
struct Answer {
    report: Report,
    scheduling: Option<Explanation>,
}

/// Runs the command.
pub(crate) async fn run(arguments: ExplainArguments) -> Result<()> {
    let (resource, name) = match (arguments.resource.split_once('/'), &arguments.name) {
        (Some(both), None) => both,
        (None, Some(name)) => (&*arguments.resource, &**name),
        _ => bail!("name the object as TYPE NAME or TYPE/NAME, such as `deployment web`"),
    };
    let paths = access::kubeconfig(arguments.kubeconfig.as_deref())?;
    let cluster = Cluster::open(&paths, arguments.context.as_deref()).await?;
    let config = settings::scheduler(arguments.scheduler_config.as_deref(), &cluster.seams)?;
    let namespace = arguments.namespace.as_deref();
    let answer = Answer::of(&cluster, &config, Wanted::Name(resource), namespace, name).await?;
    match arguments.output {
        Format::Table => say(&answer.text()),
        Format::Json => say(&answer.document().to_string()),
    }
    Ok(())
}

/// The explanation of any object, as the command prints it. Without a namespace, that of the context is meant.
pub(crate) async fn text(
    cluster: &Cluster,
    api_version: &str,
    kind: &str,
    namespace: Option<&str>,
    name: &str,
) -> Result<String> {
    let wanted = Wanted::Kind { api_version, kind };
    Ok(
        Answer::of(cluster, &Config::default(), wanted, namespace, name)
            .await?
            .text(),
    )
}

impl Answer {
    async fn of(
        cluster: &Cluster,
        config: &Config,
        wanted: Wanted<'_>,
        namespace: Option<&str>,
        name: &str,
    ) -> Result<Answer> {
        let namespace = namespace.filter(|namespace| !namespace.is_empty());
        let namespace = namespace
            .or(cluster.namespace.as_deref())
            .unwrap_or("default");
        let answer = async {
            let facts = observe::facts(cluster, wanted, namespace, name).await?;
            let (mut report, mut scheduling) = (report(&facts), None);
            if facts.subject.is("", "Pod") {
                match scheduling::explain(cluster, config, namespace, name).await {
                    Ok(explanation) => scheduling = Some(explanation),
                    Err(error) if report.state == State::Pending => return Err(error),
                    Err(error) => report.unreadable.push(chain(&error)),
                }
            }
            Ok(Answer { report, scheduling })
        };
        let answer = timeout(DEADLINE, answer).await;
        answer.with_context(|| format!("the API server did not respond within {DEADLINE:?}"))?
    }

    fn text(&self) -> String {
        let report = self.report.text();
        match (
            self.scheduling.as_ref().map(scheduling::text),
            self.report.state,
        ) {
            (None, _) | (_, State::Terminating) => report,
            (Some(verdicts), State::Pending | State::Healthy) => verdicts,
            (Some(verdicts), _) => format!("{report}\n\n{verdicts}"),
        }
    }

    fn document(&self) -> Value {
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
    let mut report = if subject.is_terminating() {
        terminating::report(facts)
    } else if subject.is("", "Pod") {
        pods::report(facts)
    } else if rollout::applies(subject) {
        rollout::report(facts)
    } else {
        other(facts)
    };
    report.unreadable.clone_from(&facts.unreadable);
    report
}

/// An object of any other kind, by the conventional conditions and its Warning events.
fn other(facts: &Facts) -> Report {
    let subject = &facts.subject;
    let failing = subject
        .conditions()
        .filter(|condition| match condition.kind {
            "Ready" | "Available" | "Established" => condition.status != "True",
            "Failed" | "Degraded" | "Stalled" | "ReplicaFailure" => condition.status == "True",
            _ => false,
        });
    let mut findings: Vec<Finding> = failing
        .map(|condition| Finding::new(subject, condition.to_string()))
        .collect();
    let (state, summary) = match findings.is_empty() {
        true => (
            State::Healthy,
            "is not being deleted, and no condition reports a failure",
        ),
        false => (State::Unhealthy, "reports a failure"),
    };
    findings.extend(
        facts
            .warning(subject)
            .map(|warning| Finding::new(subject, warning)),
    );
    Report::new(subject, state, summary, findings)
}
