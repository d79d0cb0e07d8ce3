//! `trireme explain`: why an object is pending, stuck, failing or still Terminating. It only reads the API, with
//! the user's credentials, so it works with any cluster.
//!
//! - [`observe`] reads the [`facts`]; [`related`] selects them
//! - [`terminating`], [`pods`], [`rollout`], [`jobs`], [`volumes`], [`services`], [`autoscalers`], [`budgets`], [`nodes`] and,
//!   for all other kinds, [`conditions`] derive a [`report`] from them, without IO
//! - [`drivers`] finds the storage or device driver that a pod waits for
//! - [`scheduling`] runs the scheduler's plugins on a pod
//! - [`connection`] evaluates NetworkPolicies between two ends

mod autoscalers;
mod budgets;
mod conditions;
mod connection;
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
mod volumes;

use std::time::Duration;

use anyhow::{Context, Result, bail};
use client::discovery::Wanted;
use scheduler::config::Config;
use scheduler::explain::Explanation;
use serde_json::Value;
use tokio::time::timeout;

use crate::base::access::{self, Cluster};
use crate::base::output::{chain, say};
use crate::cli::{ExplainArguments, Format};
use crate::roles::control_plane::settings;
use facts::Facts;
use report::{Report, State};

pub(super) use report::abridged;

/// For all the requests of one explanation.
const DEADLINE: Duration = Duration::from_secs(60);

/// A report, and for a pod the verdicts of the scheduler's plugins.
struct Answer {
    report: Report,
    scheduling: Option<Explanation>,
}

/// Runs the command.
pub(crate) async fn run(arguments: ExplainArguments) -> Result<()> {
    if let (Some(from), Some(to)) = (&arguments.name, &arguments.to) {
        return run_connection(&arguments, from, to).await;
    }
    let (resource, name) = match (arguments.resource.split_once('/'), &arguments.name) {
        (Some(both), None) => both,
        (None, Some(name)) => (&*arguments.resource, &**name),
        _ if arguments.resource == connection::KEYWORD => {
            bail!("name both ends: trireme explain connection FROM TO:PORT")
        }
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

async fn run_connection(arguments: &ExplainArguments, from: &str, to: &str) -> Result<()> {
    if arguments.resource != connection::KEYWORD {
        bail!("unexpected argument {to:?}: only a connection has two ends");
    }
    let paths = access::kubeconfig(arguments.kubeconfig.as_deref())?;
    let cluster = Cluster::open(&paths, arguments.context.as_deref()).await?;
    let namespace = effective_namespace(&cluster, arguments.namespace.as_deref());
    let query = connection::Query::parse(from, to, namespace)?;
    let outcome = within_deadline(connection::explain(&cluster, &query)).await?;
    match arguments.output {
        Format::Table => say(&outcome.text()),
        Format::Json => say(&serde_json::to_string(&outcome)?),
    }
    Ok(())
}

fn effective_namespace<'a>(cluster: &'a Cluster, named: Option<&'a str>) -> &'a str {
    let named = named.filter(|namespace| !namespace.is_empty());
    named.or(cluster.namespace.as_deref()).unwrap_or("default")
}

async fn within_deadline<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let result = timeout(DEADLINE, work).await;
    result.with_context(|| format!("the API server did not respond within {DEADLINE:?}"))?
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
        let namespace = effective_namespace(cluster, namespace);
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
        within_deadline(answer).await
    }

    fn text(&self) -> String {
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
