//! `trireme explain`: its arguments and output. The logic is in [`diagnosis::explain`].

use anyhow::{Result, bail};
use client::discovery::Wanted;
use diagnosis::explain::timeline::{self, Timeline};
use diagnosis::explain::{Answer, connection};
use scheduler::config::Config;

use crate::base::access::{self, Cluster};
use crate::base::output::{chain, complain, printable, say};
use crate::cli::{ExplainArguments, Format};
use crate::commands::status;
use crate::roles::control_plane::settings;

/// The word in the place of the resource type.
const KEYWORD: &str = "connection";
/// Likewise, unless only a name follows: Argo has a resource type of this name.
const ROLLOUT: &str = "rollout";
const ROLLOUT_USAGE: &str =
    "for a timeline, name the workload: trireme explain rollout deployment/NAME";

/// Runs the command.
pub(crate) async fn run(arguments: ExplainArguments) -> Result<()> {
    if let Some((resource, name)) = workload(&arguments) {
        return run_rollout(&arguments, resource, name).await;
    }
    if let (Some(from), Some(to)) = (&arguments.name, &arguments.to) {
        return run_connection(&arguments, from, to).await;
    }
    let (resource, name) = match (arguments.resource.split_once('/'), &arguments.name) {
        (Some(both), None) => both,
        (None, Some(name)) => (&*arguments.resource, &**name),
        _ if arguments.resource == KEYWORD => {
            bail!("name both ends: trireme explain connection FROM TO:PORT")
        }
        _ if arguments.resource == ROLLOUT => bail!(ROLLOUT_USAGE),
        _ => bail!("name the object as TYPE NAME or TYPE/NAME, such as `deployment web`"),
    };
    let paths = access::kubeconfig(arguments.kubeconfig.as_deref())?;
    let cluster = Cluster::open(&paths, arguments.context.as_deref()).await?;
    let config = settings::scheduler(arguments.scheduler_config.as_deref(), &cluster.seams)?;
    let namespace = arguments.namespace.as_deref();
    let answer = answer(&cluster, &config, Wanted::Name(resource), namespace, name).await;
    let answer = match answer {
        Err(error) if resource == ROLLOUT => bail!("{}\n{ROLLOUT_USAGE}", chain(&error)),
        other => other?,
    };
    // The cause may be no object's, such as a controller that is behind.
    let mut problems = Vec::new();
    if !answer.is_healthy() {
        problems = status::problems(&cluster).await;
    }
    match arguments.output {
        Format::Table => {
            say(&answer.text());
            for problem in &problems {
                complain(&format!(
                    "trireme status also finds: {}",
                    printable(&problem.text())
                ));
            }
        }
        Format::Json => {
            let mut document = answer.document();
            document["clusterFindings"] = serde_json::json!(problems);
            say(&document.to_string());
        }
    }
    Ok(())
}

/// The type and name in `rollout TYPE/NAME` or `rollout TYPE NAME`.
fn workload(arguments: &ExplainArguments) -> Option<(&str, &str)> {
    let first = arguments
        .name
        .as_deref()
        .filter(|_| arguments.resource == ROLLOUT)?;
    match arguments.to.as_deref() {
        Some(name) => Some((first, name)),
        None => first.split_once('/'),
    }
}

async fn run_rollout(arguments: &ExplainArguments, resource: &str, name: &str) -> Result<()> {
    let paths = access::kubeconfig(arguments.kubeconfig.as_deref())?;
    let cluster = Cluster::open(&paths, arguments.context.as_deref()).await?;
    let namespace = arguments.namespace.as_deref();
    let timeline = rollout(&cluster, Wanted::Name(resource), namespace, name).await?;
    match arguments.output {
        Format::Table => say(&timeline.text()),
        Format::Json => say(&serde_json::to_string(&timeline)?),
    }
    Ok(())
}

/// The timeline of a workload's latest rollout.
pub(crate) async fn rollout(
    cluster: &Cluster,
    wanted: Wanted<'_>,
    namespace: Option<&str>,
    name: &str,
) -> Result<Timeline> {
    let namespace = effective_namespace(cluster, namespace);
    let clock = &*cluster.seams.clock;
    timeline::explain(&cluster.client()?, clock, wanted, namespace, name).await
}

async fn run_connection(arguments: &ExplainArguments, from: &str, to: &str) -> Result<()> {
    if arguments.resource != KEYWORD {
        bail!("unexpected argument {to:?}: only a connection has two ends");
    }
    let paths = access::kubeconfig(arguments.kubeconfig.as_deref())?;
    let cluster = Cluster::open(&paths, arguments.context.as_deref()).await?;
    let namespace = effective_namespace(&cluster, arguments.namespace.as_deref());
    let query = connection::Query::parse(from, to, namespace)?;
    let outcome = connection::explain(cluster.client()?, &query).await?;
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

/// The explanation of any object, as the command prints it. Without a namespace, that of the context is meant.
pub(crate) async fn text(
    cluster: &Cluster,
    api_version: &str,
    kind: &str,
    namespace: Option<&str>,
    name: &str,
) -> Result<String> {
    let wanted = Wanted::Kind { api_version, kind };
    Ok(answer(cluster, &Config::default(), wanted, namespace, name)
        .await?
        .text())
}

async fn answer(
    cluster: &Cluster,
    config: &Config,
    wanted: Wanted<'_>,
    namespace: Option<&str>,
    name: &str,
) -> Result<Answer> {
    let namespace = effective_namespace(cluster, namespace);
    let clock = &*cluster.seams.clock;
    Answer::of(&cluster.client()?, clock, config, wanted, namespace, name).await
}
