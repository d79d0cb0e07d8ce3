//! `trireme node`: a real node or hollow nodes, and the announcer of load balancers. [`agent`] has the
//! configuration of a real node; [`certificate`] renews the client certificate of a node that joined,
//! [`enrolment`] records its machine key, and [`authorities`] follows their rotation.

pub(crate) mod agent;
mod authorities;
pub(crate) mod certificate;
mod certificate_metrics;
mod enrolment;
mod protection;

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use api::values::ip::Cidr;
use client::{Identity, Informers};
use deploy::config::values::Span;
use deploy::config::{self, ConfigError, NodeConfig, Problem};
use deploy::kubeconfig;
use node::hollow::{self, Agent, Behaviour, Voices};
use node_base::config::KeyUpdates;
use node_network::announcer::Announcer;
use regex::Regex;
use seams::Duty;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::base::{notify, run, telemetry, watchdog};
use crate::cli::RoleArguments;
use crate::roles::process::{self, Process};

const SAVE_RETRY: Duration = Duration::from_secs(10);

/// The component whose work it is: objects remember it as their manager.
const KUBELET: &str = "kubelet";

/// Runs what the settings name until the process is told to stop.
pub(crate) fn run(arguments: RoleArguments<NodeConfig>) -> Result<()> {
    let sources = arguments.sources(run::environment());
    let config: NodeConfig = config::load(&sources)?;
    let hollow = hollow_config(&config)?;
    let real = agent::config(&config)?;
    let start = async |process: &Process| -> Result<()> {
        telemetry::notices(config::notices::<NodeConfig>(&sources));
        telemetry::notices(config.notices());
        telemetry::notices(config::migrate_file::<NodeConfig>(&sources));
        let client = process.access.client(&Identity::Component, None);
        let (seams, tasks) = (&process.seams, &process.tasks);
        let informers = Informers::new(client.clone(), seams, tasks);
        let protection = protection::of(&config, process)?;
        if let Some(node) = config.announce_as.clone() {
            if real.is_none() {
                protection.start(client.clone(), seams, tasks).await;
            }
            let announcer = Announcer::new(
                node,
                client.clone(),
                informers.clone(),
                &protection,
                seams,
                tasks,
            );
            let ends = tasks.clone();
            tasks.spawn_critical("announcer", async move { announcer.run(&ends).await });
        }
        let key_updates = follow_authorities(&config, process)?;
        if let (Some(mut real), Some(kubeconfig)) = (real, &config.process.kubeconfig) {
            let file = config.agent.client_ca_file.as_deref();
            real.client_ca = agent::client_ca(file, kubeconfig, &*seams.disk)?;
            real.key_updates = key_updates;
            real.release = crate::embedded::version();
            let masters = node_base::masters::Masters {
                remote: process.remote.clone(),
                urls: process.masters.clone(),
            };
            let sync_loop = node::agent::start(
                real,
                client.clone(),
                informers,
                masters,
                &protection,
                seams,
                tasks,
            )
            .await?;
            watchdog::watch("sync loop", move || !sync_loop.is_stalled());
            if notify::is_service() {
                let (remote, masters) = (process.remote.clone(), process.masters.clone());
                services::upgrade::follow_as_node(client, remote, masters, seams.clone(), tasks);
            }
        } else if config.hollow > 0 {
            let voices = match config.impersonate {
                true => Voices::Impersonating(client),
                false => Voices::Own(vec![client]),
            };
            let agent = Agent::new(hollow, voices, seams, tasks);
            let ends = tasks.clone();
            tasks.spawn_critical("hollow nodes", async move { agent.run(&ends).await });
        }
        // The kubeconfig is the node's own.
        if let (Some(name), Some(path)) = (&config.hostname_override, &config.process.kubeconfig) {
            certificate::renew(name, path, process)?;
            remember_masters(path, process);
        }
        Ok(())
    };
    let settings = telemetry::Settings::for_node(&config);
    process::run_with(&config.process, KUBELET, &settings, start)
}

/// Follows rotations if the kubeconfig is the node's own.
fn follow_authorities(config: &NodeConfig, process: &Process) -> Result<KeyUpdates> {
    let (Some(name), Some(path)) = (&config.hostname_override, &config.process.kubeconfig) else {
        return Ok(KeyUpdates::default());
    };
    let client_ca_file = config.agent.client_ca_file.as_deref();
    let follower = authorities::Follower::new(name, path, client_ca_file, process)?;
    follower.map_or_else(|| Ok(KeyUpdates::default()), authorities::Follower::start)
}

/// Keeps the masters that there are in a node's own kubeconfig, for its next start.
fn remember_masters(path: &Path, process: &Process) {
    let (path, masters) = (path.to_path_buf(), process.masters.clone());
    let duty = Duty::new(
        "node-kubeconfig",
        "save the masters' addresses in the kubeconfig",
    );
    process.tasks.keep(duty, move |tasks, evidence| {
        let (path, mut masters) = (path.clone(), masters.clone());
        async move {
            evidence.succeeded();
            while evidence.is_failing() || masters.changed().await.is_ok() {
                let (path, known) = (path.clone(), masters.borrow_and_update().clone());
                let written = tasks.blocking(move || kubeconfig::set_servers(&path, &known));
                if evidence.attempt(written).await.is_err() {
                    sleep(SAVE_RETRY).await;
                }
            }
        }
    });
}

/// The settings as the nodes take them.
pub(crate) fn hollow_config(config: &NodeConfig) -> Result<hollow::Config, ConfigError> {
    let mut hollow = hollow::Config {
        prefix: config.node_prefix.clone(),
        first: config.first_node,
        name: config.hostname_override.clone(),
        count: config.hollow,
        addresses: block("node-cidr", &config.node_cidr)?,
        pod_addresses: block("pod-cidr", &config.pod_cidr)?,
        behaviour: behaviour(config)?,
        failure: read("failure", config.failure.parse())?,
        report_interval: config.node_status_report_frequency.0,
        lease_duration: config.node_lease_duration.0,
        writers: config.writers,
        ..hollow::Config::default()
    };
    for text in &config.register_with_taints {
        hollow
            .taints
            .push(read("register-with-taints", taint(text))?);
    }
    let pair = |one: &config::Label| (one.key.clone(), one.value.clone());
    hollow.labels.extend(config.node_labels.iter().map(pair));
    hollow
        .capacity
        .extend(config.node_capacity.iter().map(pair));
    read("hollow", hollow.check())?;
    Ok(hollow)
}

fn behaviour(config: &NodeConfig) -> Result<Behaviour, ConfigError> {
    let stop_after = config.pod_stop_after.as_deref().map(str::parse::<Span>);
    let pattern = |key, text: &Option<String>| match text {
        None => Ok(None),
        Some(text) => read(key, Regex::new(text).map_err(|error| error.to_string())).map(Some),
    };
    let mut behaviour = Behaviour {
        start_after: config.pod_start_after.0,
        ready_after: config.pod_ready_after.0,
        stop_after: read("pod-stop-after", stop_after.transpose())?.map(|span| span.0),
        job_runs_for: config.job_run_time.0,
        short_lived: pattern("short-lived-images", &config.short_lived_images)?,
        ..Behaviour::default()
    };
    if let Some(unpullable) = pattern("unpullable-images", &config.unpullable_images)? {
        behaviour.unpullable = unpullable;
    }
    Ok(behaviour)
}

fn block(key: &'static str, text: &str) -> Result<Cidr, ConfigError> {
    let block = Cidr::parse(text);
    read(
        key,
        block.ok_or_else(|| format!("`{text}` is not a CIDR such as 10.0.0.0/8")),
    )
}

/// `key=value:Effect`, or `key:Effect`.
fn taint(text: &str) -> Result<Value, String> {
    let wrong = || format!("`{text}` is not KEY=VALUE:EFFECT");
    let (pair, effect) = text.rsplit_once(':').ok_or_else(wrong)?;
    if !["NoSchedule", "PreferNoSchedule", "NoExecute"].contains(&effect) {
        return Err(format!(
            "`{effect}` is none of: NoSchedule, PreferNoSchedule, NoExecute"
        ));
    }
    Ok(match pair.split_once('=') {
        Some((key, value)) => json!({ "key": key, "value": value, "effect": effect }),
        None => json!({ "key": pair, "effect": effect }),
    })
}

/// A value, or what is wrong with its setting.
fn read<T>(key: &'static str, value: Result<T, String>) -> Result<T, ConfigError> {
    value.map_err(|message| ConfigError::Unusable(vec![Problem { key, message }]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_reach_the_nodes() {
        let config = NodeConfig {
            hollow: 3,
            register_with_taints: vec!["a=b:NoSchedule".into()],
            pod_stop_after: Some("2s".into()),
            ..NodeConfig::default()
        };
        let hollow = hollow_config(&config).unwrap();
        assert_eq!(
            hollow.names().collect::<Vec<_>>(),
            ["node-1", "node-2", "node-3"]
        );
        assert_eq!(hollow.taints[0]["effect"], "NoSchedule");
        assert_eq!(hollow.behaviour.stop_after, Some(Duration::from_secs(2)));
        let wrong = |change: fn(&mut NodeConfig)| {
            let mut config = NodeConfig {
                hollow: 1,
                ..NodeConfig::default()
            };
            change(&mut config);
            hollow_config(&config).unwrap_err().to_string()
        };
        assert!(wrong(|c| c.unpullable_images = Some("(".into())).contains("unpullable-images"));
        assert!(wrong(|c| c.node_cidr = "10.0.0.0/31".into()).contains("no address"));
        assert!(wrong(|c| c.failure = "fire".into()).contains("not-ready"));
    }

    #[test]
    fn the_defaults_are_those_of_the_nodes() {
        let config = NodeConfig {
            hollow: 1,
            ..NodeConfig::default()
        };
        let ours = hollow_config(&config).unwrap();
        assert_eq!(
            format!("{ours:?}"),
            format!("{:?}", hollow::Config::default())
        );
    }
}
