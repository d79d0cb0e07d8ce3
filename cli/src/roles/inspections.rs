//! The inspections of a master, and those of any API server that need the views of the controllers.
//!
//! `trireme status`, the console, `trireme explain` and the metrics all get their findings from here.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, anyhow};
use api::values::ip::Cidr;
use apiserver::in_process::InProcess;
use apiserver::instance::{Api, Inspection};
use apiserver_protocol::user::{MASTERS, User};
use client::errors;
use client::transport::transport;
use client::{Access, Identity};
use controllers::manifests::{self, ingress};
use controllers::node::Node;
use controllers::node_ipam::ranges;
use deploy::config::{self, ServerConfig, Sources};
use deploy::keys::keyring::Keyring;
use deploy::keys::ring::Kind;
use deploy::master::change::Directory;
use diagnosis::status::nodes;
use http::Request;
use raft_store::member::Member;
use seams::{Finding, Weight};
use serde_json::Value;
use services::inspect;
use services::spares::{Overview, Record};
use tracing::{Dispatch, dispatcher};
use upgrader::Machine;

use crate::base::authorities;
use crate::base::output::chain;
use crate::roles::validate;
use crate::topology::{Report, View};

const COMPONENT: &str = "trireme-inspections";
/// It parses every key and configuration file.
const STARTUP_INTERVAL: Duration = Duration::from_secs(10);

/// Adds the inspections of the nodes and of the built-in ingress controller. `pod_ranges` is a master's `cluster-cidr`.
pub(super) fn add_for_api(api: &Api, pod_ranges: &[String]) {
    let ranges = Arc::new(ranges::parse(&pod_ranges.join(",")));
    let nodes = Inspection::new("the nodes", move |api| of_nodes(api, ranges.clone()));
    api.inspections.add(nodes);
    api.inspections
        .add(Inspection::new("the manifests", of_manifests));
}

/// Adds the inspections of the store's layout, the masters' records and this master's files.
pub(super) fn add_for_master(api: &Api, config: &ServerConfig, sources: &Sources, member: &Member) {
    let settings = with("the shared settings", member, async |_, member: Member| {
        inspect::settings(&member, &member.members(true).await?).await
    });
    let restores = with("the restores", member, async |api, member: Member| {
        inspect::restore(&member, &member.members(true).await?, Some(&client(api))).await
    });
    let startup = with("the next start", sources, of_startup);
    let mut all = vec![
        settings,
        restores.costly(),
        with("the releases", member, of_releases).costly(),
        with("the layout", member, of_layout),
        startup.local().min_interval(STARTUP_INTERVAL),
    ];
    if let Some(pki) = config
        .store
        .trusted_ca_file
        .as_deref()
        .and_then(Path::parent)
    {
        let keys = with(
            "the keys",
            &pki.to_owned(),
            async |api: Arc<Api>, pki: PathBuf| {
                let name = api.name.clone();
                api.tasks.blocking(move || of_keys(&pki, &name)).await
            },
        );
        all.push(keys.local());
    }
    all.into_iter().for_each(|one| api.inspections.add(one));
}

/// Adds the findings that a component of this master knows. `findings` may block.
pub(super) fn add_reporter(
    api: &Api,
    subject: &'static str,
    findings: impl Fn() -> Vec<Finding> + Send + Sync + 'static,
) {
    let findings: Arc<dyn Fn() -> Vec<Finding> + Send + Sync> = Arc::new(findings);
    let inspection = with(subject, &findings, |api, findings| {
        api.tasks.blocking(move || Ok(findings()))
    });
    api.inspections.add(inspection.local());
}

/// An inspection whose runs each get a clone of `state`.
fn with<T, F>(
    subject: &'static str,
    state: &T,
    run: impl Fn(Arc<Api>, T) -> F + Send + Sync + 'static,
) -> Inspection
where
    T: Clone + Send + Sync + 'static,
    F: Future<Output = Result<Vec<Finding>>> + Send + 'static,
{
    let state = state.clone();
    Inspection::new(subject, move |api| run(api, state.clone()))
}

fn client(api: Arc<Api>) -> kube::Client {
    let user = || User::new(COMPONENT, &[MASTERS]);
    let access = Access::new(COMPONENT, move |_| {
        transport(InProcess::new(api.clone(), user()))
    });
    access.client(&Identity::Component, None)
}

/// The cached Nodes. It blocks.
fn parse_nodes(api: &Api) -> Result<Vec<Node>> {
    let objects = api.objects().list("", "nodes", "");
    let parsed = objects
        .iter()
        .map(|one| serde_json::from_slice(&one.json()));
    parsed
        .collect::<Result<_, _>>()
        .context("cannot parse a Node")
}

async fn of_nodes(api: Arc<Api>, ranges: Arc<Vec<Cidr>>) -> Result<Vec<Finding>> {
    let inspecting = api.tasks.clone().blocking(move || {
        let ranges = Some(&ranges[..]).filter(|ranges| !ranges.is_empty());
        Ok(nodes::inspect(&parse_nodes(&api)?, ranges))
    });
    inspecting.await
}

async fn of_manifests(api: Arc<Api>) -> Result<Vec<Finding>> {
    let client = client(api);
    let mut objects = Vec::new();
    for path in manifests::status_paths() {
        let response = client.request::<Value>(Request::get(path).body(Vec::new())?);
        objects.push(errors::if_found(response.await)?.unwrap_or_default());
    }
    let of_files = manifests::warnings(&objects[0], &objects[1]).into_iter();
    let of_files = of_files.map(|line| format!("manifests: {line}"));
    let of_ingress = ingress::warning(&client, false).await;
    let lines = of_files.chain(of_ingress.map(|line| format!("ingress: {line}")));
    Ok(Finding::each("manifests-dir", Weight::Warning, lines))
}

async fn of_releases(api: Arc<Api>, member: Member) -> Result<Vec<Finding>> {
    let (members, releases) = tokio::join!(member.members(true), member.releases());
    let mut running = BTreeMap::new();
    for one in members? {
        let release = releases.iter().find(|release| release.member == one.id);
        if let Some(version) = release.and_then(|release| release.version.as_deref()) {
            running.insert(Machine::Member(one.name), client::release::tag(version));
        }
    }
    running.extend(
        api.tasks
            .clone()
            .blocking(move || node_releases(&api))
            .await,
    );
    inspect::releases(&member, &running).await
}

fn node_releases(api: &Api) -> Vec<(Machine, String)> {
    let nodes = api.objects().list("", "nodes", "").into_iter();
    let releases = nodes.filter_map(|node| {
        let doc = node.doc();
        let version = doc.root().text(&["status", "nodeInfo", "kubeletVersion"]);
        let name = api::metadata::text(&doc, "name");
        Some((
            Machine::Node(name.into()),
            client::release::of_kubelet(version)?.into(),
        ))
    });
    releases.collect()
}

async fn of_layout(_: Arc<Api>, member: Member) -> Result<Vec<Finding>> {
    let (members, takeover) = (member.members(false).await?, member.takeover_status());
    let displaced = members.iter();
    let displaced =
        displaced.filter(|one| one.is_learner && takeover.displaced.contains(&one.name));
    let displaced = Vec::from_iter(displaced.map(|one| one.id));
    let (record, leader) = (Record::read(&member).await?, member.leader());
    let mut findings = Overview::new(&record, members, leader.unwrap_or(0), &displaced).findings;
    let view = View {
        topology: member.topology(),
        has_leader: leader.is_some(),
        takeover: Ok(Some(takeover)),
    };
    findings.extend(Report::new(vec![view]).iter().flat_map(Report::findings));
    Ok(findings)
}

fn of_keys(pki: &Path, master: &str) -> Result<Vec<Finding>> {
    let authorities = authorities::read(pki)?;
    let mut findings = authorities::findings(&authorities, SystemTime::now());
    if !authorities.is_empty() {
        findings.extend(keyring_fault(pki).map(|one| one.of(master)));
    }
    Ok(findings)
}

fn keyring_fault(pki: &Path) -> Option<Finding> {
    let mut kinds = [Kind::Authorities, Kind::BackupSecret].into_iter();
    let error = kinds.find_map(|kind| Keyring::load(pki, kind).err())?;
    Some(Finding::new("keyring", Weight::Fault, chain(&error.into())))
}

async fn of_startup(api: Arc<Api>, sources: Sources) -> Result<Vec<Finding>> {
    // The loaders would repeat the warnings of the start.
    let check = || dispatcher::with_default(&Dispatch::none(), || check_startup(sources));
    let finding = api.tasks.blocking(check).await.err().map(|error| {
        let message = format!("would not start again: {}", chain(&error));
        Finding {
            remedy: "repair that before it restarts".into(),
            ..Finding::new("next-start", Weight::Warning, message).of(&api.name)
        }
    });
    Ok(Vec::from_iter(finding))
}

fn check_startup(mut sources: Sources) -> Result<()> {
    // A parser's error could quote a secret, and findings reach support bundles.
    let invalid =
        || anyhow!("its settings are invalid, and `trireme config validate` on it says why");
    // The service manager reads the master's variables anew at each start.
    if let Some(directory) = Directory::of_process(&sources) {
        let variables = deploy::master::environment(directory.path()).map_err(|_| invalid())?;
        let environment = &mut sources.environment;
        environment.retain(|(name, _)| variables.iter().all(|(other, _)| other != name));
        environment.extend(variables);
    }
    validate::startable(&config::load(&sources).map_err(|_| invalid())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_keyring_is_a_fault_and_a_missing_one_is_not() {
        for name in ["keyring.json", "backup-keyring.json"] {
            let pki = tempfile::tempdir().unwrap();
            assert_eq!(keyring_fault(pki.path()), None);
            std::fs::write(pki.path().join(name), "{").unwrap();
            assert!(keyring_fault(pki.path()).unwrap().message.contains(name));
        }
    }
}
