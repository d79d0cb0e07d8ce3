//! The API servers of a store, by their identity Leases. A standalone one is no member, so nothing else shows it.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use api::minor::Minor;
use apiserver::{LEASE_ADDRESS, LEASE_GROUP, LEASE_NAMESPACE, LEASE_PREFIX};
use apiserver_storage::Object;
use apiserver_storage::encryption::Encryption;
use apiserver_storage::unreadable::ENCRYPTED;
use deploy::master::Shared;
use raft_store::Store;
use raft_store::pb::etcdserverpb::RangeRequest;
use raft_store::pb::mvccpb::KeyValue;
use raft_store::release;
use seams::Seams;
use services::settings::Board;
use terminal::printable;
use tokio::time::{Instant, sleep, timeout};

use crate::base::client::Client;
use crate::base::this_master::ThisMaster;

/// Far more than a cluster has API servers.
const LEASES_MAX: i64 = 1000;
/// Trireme renews its Lease every 4 s, and kube-apiserver every 10 s.
const STALE_AFTER: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A KMS plugin may hang, and `trireme status` must not.
const DECRYPT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct ApiServers(Vec<ApiServer>);

/// The store's members that may run an API server: all but the witnesses.
#[derive(Default)]
pub(crate) struct Candidates {
    pub(super) names: Vec<String>,
    /// Whether they are known to be masters.
    pub(crate) are_masters: bool,
}

impl Candidates {
    pub(crate) async fn read(client: &Client) -> Result<Candidates> {
        let board = Board::read(&client.store, client.members()).await?;
        // The members of a store without masters report no settings.
        let are_masters = board.masters().any(|(_, report)| report.is_some());
        let members = board.peers(&[]).into_iter().filter(|peer| peer.is_master);
        let names = members.map(|peer| peer.name).collect();
        Ok(Candidates { names, are_masters })
    }
}

#[derive(PartialEq)]
struct ApiServer {
    name: String,
    revision: i64,
    program: Program,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Program {
    /// Trireme, which can serve the newest minor.
    Current,
    /// Trireme with an older `emulated-version`.
    Pinned,
    /// A release of Trireme that does not read the newest format level.
    Older,
    /// kube-apiserver, which announces nothing.
    Stock,
    /// The Lease is damaged, or encrypted with a key that is not at hand.
    Unreadable,
}

impl ApiServers {
    /// Includes servers that have died, as long as their Leases exist.
    pub(crate) async fn read(store: &dyn Store) -> Result<ApiServers> {
        let prefix = format!("/registry/leases/{LEASE_NAMESPACE}/{LEASE_PREFIX}");
        let request = RangeRequest {
            key: prefix.clone().into(),
            // No name contains this byte.
            range_end: [prefix.as_bytes(), &[u8::MAX]].concat().into(),
            limit: LEASES_MAX,
            ..RangeRequest::default()
        };
        let response = store.range(request).await;
        let mut response = response.context("cannot read the API servers' Leases")?;
        ensure!(
            !response.more,
            "kube-system has more than {LEASES_MAX} Leases of API servers: delete the stale ones"
        );
        if response.kvs.iter().any(is_encrypted) {
            // A Lease that stays encrypted is reported as unreadable.
            let _ = timeout(DECRYPT_TIMEOUT, decrypt(&mut response.kvs)).await;
        }
        let servers = response.kvs.iter().map(|lease| ApiServer {
            name: printable(&String::from_utf8_lossy(&lease.key).replacen(&prefix, "", 1)),
            revision: lease.mod_revision,
            program: program(&lease.value),
        });
        Ok(ApiServers(servers.collect()))
    }

    /// The [`Self::blockers`], unless all of them have stopped renewing. It compares revisions, since clocks differ.
    /// A master among the running `members` is alive even if it cannot renew, and blocks if it has no Lease by then.
    pub(crate) async fn live_blockers(
        store: &dyn Store,
        members: &Candidates,
        ignored: &[String],
        minor: Minor,
    ) -> Result<Vec<String>> {
        let first = Self::read(store).await?;
        let masters = first.masters(members);
        let deadline = Instant::now() + STALE_AFTER;
        loop {
            let is_last = Instant::now() >= deadline;
            let now = Self::read(store).await?;
            let blockers = now.blocking(ignored, minor);
            let is_alive = |server: &ApiServer| {
                !first.0.contains(server) || (is_last && members.names.contains(&server.name))
            };
            if blockers.iter().any(|(server, _)| is_alive(server)) {
                return Ok(now.blockers(ignored, minor));
            }
            let missing = now.missing(masters, ignored);
            if is_last || (blockers.is_empty() && missing.is_empty()) {
                return Ok(missing);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The members that must have a Lease. If one has, all are masters.
    pub(super) fn masters<'a>(&self, members: &'a Candidates) -> &'a [String] {
        if members.are_masters || members.names.iter().any(|name| self.has(name)) {
            return &members.names;
        }
        &[]
    }

    fn has(&self, name: &str) -> bool {
        self.0.iter().any(|server| server.name == name)
    }

    /// A line for each master without a Lease: its `emulated-version` is unknown.
    pub(super) fn missing(&self, masters: &[String], ignored: &[String]) -> Vec<String> {
        let missing = masters
            .iter()
            .filter(|name| !self.has(name) && !ignored.contains(name));
        let lines = missing.map(|name| match name.as_str() {
            "" => "a member is still joining: wait until it is ready".to_owned(),
            name => format!(
                "{name} has not announced its Kubernetes version: wait until it is ready, or pass \
                 --ignore-api-server {name} if it runs no API server"
            ),
        });
        lines.collect()
    }

    /// Whether any of them may be Trireme's. The format level means nothing to kube-apiserver.
    pub(crate) fn follow_level(&self) -> bool {
        self.0.iter().any(|server| server.program != Program::Stock)
    }

    /// Whether any of them has an older `emulated-version`.
    pub(crate) fn has_pinned(&self) -> bool {
        self.0
            .iter()
            .any(|server| server.program == Program::Pinned)
    }

    /// A line for each server that may not follow the level of `minor`. `ignored` names some of unknown version.
    pub(crate) fn blockers(&self, ignored: &[String], minor: Minor) -> Vec<String> {
        let blocking = self.blocking(ignored, minor).into_iter();
        let lines = blocking.map(|(server, why)| format!("the API server {} {why}", server.name));
        lines.collect()
    }

    fn blocking(&self, ignored: &[String], minor: Minor) -> Vec<(&ApiServer, String)> {
        let blocking = self.0.iter().filter_map(|server| {
            let name = &server.name;
            let advice =
                format!("if it supports Kubernetes {minor}, pass --ignore-api-server {name}");
            let why = match server.program {
                Program::Current => return None,
                Program::Pinned if minor < Minor::NEWEST => return None,
                Program::Pinned => {
                    format!("is held below Kubernetes {minor}: remove its emulated-version")
                }
                Program::Older => "runs an older release: upgrade it".into(),
                _ if ignored.contains(name) || !self.follow_level() => return None,
                Program::Stock => format!("is not Trireme: {advice}"),
                Program::Unreadable => format!("has an encrypted or damaged Lease: {advice}"),
            };
            Some((server, why))
        });
        blocking.collect()
    }
}

fn is_encrypted(lease: &KeyValue) -> bool {
    lease.value.starts_with(ENCRYPTED)
}

/// Decrypts what the keys of this machine's master can. Returns `None` without such keys.
async fn decrypt(leases: &mut [KeyValue]) -> Option<()> {
    let shared = Shared::read(&ThisMaster::find().ok()??.dir).ok()?;
    let seams = Seams::real();
    let tasks = seams.tasks();
    let _plugins = tasks.token().drop_guard();
    let encryption = Encryption::from_text(shared.encryption()?, &seams, &tasks).ok()?;
    for lease in leases {
        let plain = encryption.decrypt((LEASE_GROUP, "leases"), &lease.key, lease.value.clone());
        if let Ok(plain) = plain.await {
            lease.value = plain;
        }
    }
    Some(())
}

fn program(stored: &[u8]) -> Program {
    let schema = api::schema::kind(LEASE_GROUP, "v1", "Lease");
    let Some(Ok(lease)) = schema.map(|schema| Object::from_stored(1, stored, schema)) else {
        return Program::Unreadable;
    };
    let lease = lease.doc();
    let address = lease
        .root()
        .text(&["metadata", "annotations", LEASE_ADDRESS]);
    let reads_level = apiserver::announced_level(&lease) >= Some(release::NEWEST);
    match apiserver::announced_minor(&lease).filter(|_| reads_level) {
        Some(newest) if newest >= Minor::NEWEST.number().into() => Program::Current,
        Some(_) => Program::Pinned,
        None if address.is_empty() => Program::Stock,
        None => Program::Older,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Program::{Current, Older, Pinned, Stock, Unreadable};
    use super::*;

    #[test]
    fn a_lease_identifies_its_program() {
        let (minor, level) = ("trireme.io/newest-minor", "trireme.io/newest-level");
        let now = "2027-01-01T00:00:04.000000Z";
        let reads = format!("6 {now}");
        for (annotations, expected) in [
            (
                json!({LEASE_ADDRESS: "a:1", minor: format!("1.37 {now}")}),
                Older,
            ),
            (
                json!({LEASE_ADDRESS: "a:1", minor: format!("1.37 {now}"), level: reads}),
                Current,
            ),
            (
                json!({LEASE_ADDRESS: "a:1", minor: format!("1.100 {now}"), level: reads}),
                Current,
            ),
            (
                json!({LEASE_ADDRESS: "a:1", minor: format!("1.36 {now}"), level: reads}),
                Pinned,
            ),
            (json!({LEASE_ADDRESS: "a:1"}), Older),
            (
                json!({LEASE_ADDRESS: "a:1", minor: "1.37 2027-01-01T00:00:00.000000Z"}),
                Older,
            ),
            (json!({}), Stock),
        ] {
            let metadata = json!({"name": "apiserver-a", "annotations": annotations});
            let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": {"renewTime": now}});
            assert_eq!(program(lease.to_string().as_bytes()), expected);
        }
        assert_eq!(program(b"k8s:enc:aesgcm:v1:a:b"), Unreadable);
    }

    #[test]
    fn a_master_without_a_lease_blocks_unless_it_is_ignored() {
        let servers = ApiServers(vec![ApiServer {
            name: "a".into(),
            revision: 1,
            program: Current,
        }]);
        let masters = ["a", "b"].map(String::from);
        let lines = servers.missing(&masters, &[]);
        assert_eq!(lines.len(), 1);
        assert!(lines[0].starts_with("b has not announced"), "{lines:?}");
        assert!(servers.missing(&masters, &masters[1..]).is_empty());
    }

    #[test]
    fn only_a_server_of_unknown_version_can_be_ignored() {
        for (programs, by_default, if_ignored) in [
            ([Current, Current], 0, 0),
            ([Stock, Stock], 0, 0),
            ([Current, Stock], 1, 0),
            ([Unreadable, Unreadable], 2, 0),
            ([Pinned, Older], 2, 2),
        ] {
            let servers = programs.map(|program| ApiServer {
                name: "a".into(),
                revision: 1,
                program,
            });
            let servers = ApiServers(servers.into());
            let count = |ignored: &[String], minor| servers.blockers(ignored, minor).len();
            assert_eq!(count(&[], Minor::NEWEST), by_default, "{programs:?}");
            assert_eq!(count(&["a".into()], Minor::NEWEST), if_ignored);
            let pinned = usize::from(servers.has_pinned());
            assert_eq!(count(&[], Minor::OLDEST), by_default - pinned);
        }
    }
}
