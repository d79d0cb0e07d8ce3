//! `trireme explain`: its arguments and output. The logic is in [`diagnosis::explain`].

use anyhow::{Result, bail};
use client::discovery::Wanted;
use diagnosis::explain::{Answer, connection};
use scheduler::config::Config;

use crate::base::access::{self, Cluster};
use crate::base::output::say;
use crate::cli::{ExplainArguments, Format};
use crate::roles::control_plane::settings;

/// The word in the place of the resource type.
const KEYWORD: &str = "connection";

/// Runs the command.
pub(crate) async fn run(arguments: ExplainArguments) -> Result<()> {
    if let (Some(from), Some(to)) = (&arguments.name, &arguments.to) {
        return run_connection(&arguments, from, to).await;
    }
    let (resource, name) = match (arguments.resource.split_once('/'), &arguments.name) {
        (Some(both), None) => both,
        (None, Some(name)) => (&*arguments.resource, &**name),
        _ if arguments.resource == KEYWORD => {
            bail!("name both ends: trireme explain connection FROM TO:PORT")
        }
        _ => bail!("name the object as TYPE NAME or TYPE/NAME, such as `deployment web`"),
    };
    let paths = access::kubeconfig(arguments.kubeconfig.as_deref())?;
    let cluster = Cluster::open(&paths, arguments.context.as_deref()).await?;
    let config = settings::scheduler(arguments.scheduler_config.as_deref(), &cluster.seams)?;
    let namespace = arguments.namespace.as_deref();
    let answer = answer(&cluster, &config, Wanted::Name(resource), namespace, name).await?;
    match arguments.output {
        Format::Table => say(&answer.text()),
        Format::Json => say(&answer.document().to_string()),
    }
    Ok(())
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
