//! Finds out whether the cluster of a backup still runs. A second one with its credentials would take its clients.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Result, ensure};
use client::remote::shown;
use deploy::config::values::Url;
use deploy::master::{Ports, Shared};
use deploy::pki::rotation::is_der_issued_by;
use futures::future::join_all;
use raft_store::backup::Source;
use raft_store::pb::mvccpb::KeyValue;
use seams::{Net, RealNet, lock};
use serde_json::Value;
use tokio::time::timeout;

use crate::base::output::complain;
use crate::commands::backup::input::Mapped;

/// Enough for one lost SYN and a handshake between continents.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Bounds the probes, whatever the data holds.
const ADDRESSES_MAX: usize = 64;

pub(super) struct Original {
    authorities: Vec<u8>,
    /// The addresses of its API as `HOST:PORT`, and whether each was probed.
    addresses: Mutex<BTreeMap<String, bool>>,
    /// The stable address. A load balancer there accepts connections also without a master behind it.
    stable: Option<String>,
    is_forced: bool,
}

impl Original {
    pub(super) fn new(shared: &Shared, api_port: u16, is_forced: bool) -> Original {
        let urls = shared.control_plane.iter().chain(&shared.read_from);
        let vip = shared
            .vip()
            .map(|vip| SocketAddr::new(vip, api_port).to_string());
        let addresses = urls
            .filter_map(|url| authority(url))
            .chain(vip)
            .map(|address| (address, false));
        Original {
            authorities: shared.api_authorities(),
            addresses: Mutex::new(addresses.collect()),
            stable: shared.control_plane.as_deref().and_then(authority),
            is_forced,
        }
    }

    /// Notes the masters' addresses in a backup while it is read.
    pub(super) fn observing<'a>(&'a self, source: &'a mut dyn Source) -> impl Source + 'a {
        Mapped::new(source, |entry| {
            self.observe(&entry);
            Ok(Some(entry))
        })
    }

    fn observe(&self, entry: &KeyValue) {
        let mut addresses = lock(&self.addresses);
        if let Some(address) = address_in(entry).filter(|_| addresses.len() < ADDRESSES_MAX) {
            addresses.entry(address).or_default();
        }
    }

    /// Probes the addresses that are new since the last call, and fails if a server answers.
    pub(super) async fn check(&self) -> Result<()> {
        let mut new = Vec::new();
        for (address, is_probed) in lock(&self.addresses).iter_mut() {
            if !std::mem::replace(is_probed, true) {
                new.push(address.clone());
            }
        }
        let found = join_all(new.iter().map(|address| self.probe(address))).await;
        let found: Vec<String> = found.into_iter().flatten().collect();
        ensure!(
            found.is_empty() || self.is_forced,
            "{}\nNothing was changed. Use --trial for an isolated copy, or --in-place on one of its masters to \
             rewind it. To replace it, stop all its masters first; --force restores regardless",
            found.join("\n")
        );
        for answer in &found {
            complain(&format!("warning: {answer}"));
        }
        if !found.is_empty() {
            complain(
                "warning: one of the two clusters stops when they meet. That is the original if it restarts or loses \
                 its quorum before then. A copy from --trial stops nothing",
            );
        }
        Ok(())
    }

    async fn probe(&self, address: &str) -> Option<String> {
        let Ok(shown) = timeout(PROBE_TIMEOUT, shown::certificate(address, &RealNet)).await else {
            return self.probe_silent(address).await;
        };
        Some(match is_der_issued_by(&shown.ok()?, &self.authorities) {
            true => format!("the original cluster still answers at {address}"),
            false => format!(
                "a server with other authorities answers at the original's address {address}. If that is the \
                 original after a rotation, this backup also revives retired credentials"
            ),
        })
    }

    /// A master that hangs or is overloaded completes no handshake, but its kernel accepts connections.
    async fn probe_silent(&self, address: &str) -> Option<String> {
        if self.stable.as_deref() == Some(address) {
            return None;
        }
        accepts_connections(address, PROBE_TIMEOUT).await.then(|| {
            format!("the original's address {address} accepts connections but does not respond: its master may only be slow")
        })
    }
}

pub(super) async fn accepts_connections(address: &str, limit: Duration) -> bool {
    let connected = timeout(limit, RealNet.connect(address)).await;
    matches!(connected, Ok(Ok(_)))
}

fn address_in(entry: &KeyValue) -> Option<String> {
    let key = str::from_utf8(&entry.key).ok()?;
    let object = || serde_json::from_slice::<Value>(&entry.value).ok();
    if let Some(ip) = key.strip_prefix("/registry/masterleases/") {
        Some(SocketAddr::new(ip.parse().ok()?, Ports::default().api).to_string())
    } else if key.starts_with("/registry/leases/kube-system/apiserver-") {
        let lease = object()?;
        let address = lease["metadata"]["annotations"]["trireme.io/address"].as_str()?;
        Some(address.parse::<SocketAddr>().ok()?.to_string())
    } else if key == "/registry/configmaps/kube-public/cluster-info" {
        let kubeconfig: Value =
            deploy::yaml::decode(object()?["data"]["kubeconfig"].as_str()?.as_bytes()).ok()?;
        authority(kubeconfig["clusters"][0]["cluster"]["server"].as_str()?)
    } else {
        None
    }
}

fn authority(url: &str) -> Option<String> {
    Some(url.parse::<Url>().ok()?.authority())
}
