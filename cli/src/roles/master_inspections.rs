//! The inspections of a master: the store's layout, the masters' records and its own files.

use std::collections::{BTreeMap, BTreeSet};
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, anyhow, ensure};
use apiserver::instance::Api;
use apiserver::{LEASE_GROUP, LEASE_NAMESPACE, LEASE_PREFIX};
use deploy::config::{self, ServerConfig, Sources};
use deploy::keys::keyring::Keyring;
use deploy::keys::ring::Kind;
use deploy::master::change::Directory;
use deploy::master::network;
use deploy::pki::ledger::Ledger;
use deploy::pki::{Authority, Pair};
use raft_store::member::Member;
use seams::{Finding, Weight};
use services::inspect;
use services::settings::Board;
use services::spares::{Overview, Record};
use tracing::{Dispatch, dispatcher};
use upgrader::Machine;

use crate::base::authorities;
use crate::base::output::chain;
use crate::roles::inspections::{client, with};
use crate::roles::validate;
use crate::topology::{Report, View};

/// The check of the next start parses every key and configuration file.
const STARTUP_INTERVAL: Duration = Duration::from_secs(10);

/// Adds them to the master's API server.
pub(super) fn add(api: &Api, config: &ServerConfig, sources: &Sources, member: &Member) {
    let settings = with("the shared settings", member, async |_, member: Member| {
        inspect::settings(&member, &member.members(true).await?).await
    });
    let restores = with("the restores", member, async |api, member: Member| {
        inspect::restore(&member, &member.members(true).await?, Some(&client(&api))).await
    });
    let running = (sources.clone(), Arc::new(config.clone()));
    let startup = with("the next start", &running, of_startup);
    let mut all = vec![
        settings,
        restores.costly(),
        with("the releases", member, of_releases).costly(),
        with("the layout", member, of_layout),
        with("the API servers", member, of_api_servers),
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
    let displaced = takeover.displaced_ids(&members);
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

/// An API server that cannot write loses its Lease, and with it its place among those that `trireme status` asks. Its
/// store member may still respond.
async fn of_api_servers(api: Arc<Api>, member: Member) -> Result<Vec<Finding>> {
    let has_lease = |name: &str| {
        let (objects, lease) = (api.objects(), format!("{LEASE_PREFIX}{name}"));
        let lease = objects.get(LEASE_GROUP, "leases", LEASE_NAMESPACE, &lease);
        // One that comes and goes may have been missing when the caller listed the servers.
        lease.is_some_and(|lease| !apiserver::is_faltering(&lease.doc()))
    };
    let mut suspects = member.topology().members;
    suspects.retain(|one| {
        one.voter && one.connected && !one.placement.witness && !has_lease(&one.name)
    });
    // Without a Lease of its own, this server's cache proves nothing. The duty `apiserver-lease` reports that.
    if suspects.is_empty() || !has_lease(&api.name) {
        return Ok(Vec::new());
    }
    // A standalone store member has no API server, and reports no settings.
    let board = Board::read(&member, async { Ok(member.members(false).await?) }).await?;
    let masters = board.masters().filter(|(_, report)| report.is_some());
    let masters = BTreeSet::from_iter(masters.map(|(master, _)| &master.name));
    // That read has given a new Lease time to arrive.
    suspects.retain(|one| masters.contains(&one.name) && !has_lease(&one.name));
    let message = "its store member responds, but its API server does not renew its Lease in time";
    let finding = |name: String| Finding {
        remedy: "unless it is starting or stopping, run `trireme status` on it".into(),
        ..Finding::new("api-peers", Weight::Warning, message).of(name)
    };
    Ok(suspects.into_iter().map(|one| finding(one.name)).collect())
}

fn of_keys(pki: &Path, master: &str) -> Result<Vec<Finding>> {
    let authorities = authorities::read(pki)?;
    let mut findings = authorities::findings(&authorities, SystemTime::now());
    if !authorities.is_empty() {
        let own = keyring_fault(pki).into_iter().chain(unusable_keys(pki)?);
        findings.extend(own.map(|one| one.of(master)));
    }
    Ok(findings)
}

/// A renewal reads an authority's key only when a certificate is due, months after the damage.
fn unusable_keys(pki: &Path) -> Result<Vec<Finding>> {
    let ledger = Ledger::open(pki)?;
    let errors = ledger
        .authorities()
        .into_iter()
        .filter_map(|name| Authority::open(Pair::at(pki, name)).err());
    let finding = |error| Finding {
        remedy: "copy the file from another master".into(),
        ..Finding::new(
            "authority-key",
            Weight::Warning,
            format!("cannot issue certificates: {}", seams::error_chain(&error)),
        )
    };
    Ok(errors.map(finding).collect())
}

fn keyring_fault(pki: &Path) -> Option<Finding> {
    let mut kinds = [Kind::Authorities, Kind::BackupSecret].into_iter();
    let error = kinds.find_map(|kind| Keyring::load(pki, kind).err())?;
    Some(Finding::new("keyring", Weight::Fault, chain(&error.into())))
}

async fn of_startup(
    api: Arc<Api>,
    (sources, running): (Sources, Arc<ServerConfig>),
) -> Result<Vec<Finding>> {
    // The loaders would repeat the warnings of the start.
    let check =
        move || dispatcher::with_default(&Dispatch::none(), || check_startup(sources, &running));
    let finding = api.tasks.blocking(check).await.err().map(|error| {
        let message = format!("would not start again: {}", chain(&error));
        Finding {
            remedy: "repair that before it restarts".into(),
            ..Finding::new("next-start", Weight::Warning, message).of(&api.name)
        }
    });
    Ok(Vec::from_iter(finding))
}

fn check_startup(mut sources: Sources, running: &ServerConfig) -> Result<()> {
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
    let config: ServerConfig = config::load(&sources).map_err(|_| invalid())?;
    validate::startable(&config)?;
    check_edits(&config, running)
}

/// The edits that load, and do not fit this machine.
fn check_edits(config: &ServerConfig, running: &ServerConfig) -> Result<()> {
    let in_use = network::listeners(running);
    for (key, url) in network::listeners(config) {
        let is_new = in_use.iter().all(|(_, other)| other.host != url.host);
        if let Some(ip) = url.ip().filter(|_| is_new) {
            let bound = UdpSocket::bind((ip, 0));
            bound.with_context(|| format!("{key}: cannot listen on {ip}"))?;
        }
    }
    let dir = &config.store.data_dir;
    let has_files = dir.read_dir().is_ok_and(|mut files| files.next().is_some());
    ensure!(
        has_files || *dir == running.store.data_dir,
        "data-dir: {} holds no data",
        dir.display()
    );
    Ok(())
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
