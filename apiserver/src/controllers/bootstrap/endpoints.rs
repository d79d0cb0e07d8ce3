//! The endpoints of the Service `kubernetes`: all live API servers.
//!
//! Each renews an identity Lease with its address and its faults. Any server deletes an expired Lease, and with it the
//! address. The Endpoints also carry the advertised host names, since a server's certificate may lack its IP address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use api::doc::{Doc, New};
use api::metadata;
use api::values::time::Precision;
use apiserver_access::authentication::node_owner::RESERVATION;
use apiserver_protocol::error::Outcome;
use apiserver_storage::keys;
use apiserver_strategies::validation::At;
use futures::future::join;
use seams::{Duty, Evidence, lock};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout};

use crate::controllers::bootstrap::{object, own_endpoint, remove, write};
use crate::health::reported_faults;
use crate::instance::Api;
use crate::instance::peers::{
    ADDRESS, BLOCKED_PORT, FAULTS, Faults, GROUP, LIFETIME, NAMESPACE, NEWEST_LEVEL, NEWEST_MINOR,
    PREFIX, leases, published_faults,
};
use crate::instance::relay_check::UNREACHABLE;

/// Where upstream says that a lease is one of an API server.
const IDENTITY: (&str, &str) = ("apiserver.kubernetes.io/identity", "kube-apiserver");
/// The annotation of a lease that holds the zone of its server.
const ZONE: &str = "trireme.io/zone";
/// The annotation of a lease, and of the Endpoints, that holds the virtual IP.
const VIRTUAL_IP: &str = "trireme.io/virtual-ip";
/// The annotation of a lease that holds the `IP:PORT` of a server that advertises a host name.
const ENDPOINT: &str = "trireme.io/endpoint";
/// The annotation of the Endpoints that maps IP addresses to advertised host names, in JSON.
const HOST_NAMES: &str = "trireme.io/host-names";
/// Between two renewals.
const INTERVAL: Duration = Duration::from_secs(4);
const RENEWAL_OVERDUE: Duration = Duration::from_secs(30);
/// How long a server that stops may take to say so.
const FAREWELL: Duration = Duration::from_secs(1);

/// Other servers write the same objects, so a conflict is normal.
const PUBLICATION: Duty = Duty::new("apiserver-endpoints", "publish the API servers' addresses")
    .quiet()
    .remedy("pods and nodes may miss masters: check the advertised addresses, and webhooks for Endpoints");

type Servers = BTreeMap<SocketAddr, Endpoint>;

/// The servers behind one address.
#[derive(Default)]
struct Endpoint {
    /// The empty zone is none.
    zones: BTreeSet<String>,
    host_names: BTreeSet<String>,
}

/// Keeps the lease of this server and the addresses of all, until the tasks end. The first renewal that can succeed
/// follows `namespaces_exist`, so that a node which joins a new cluster finds the addresses.
pub(super) fn keep(api: &Arc<Api>, namespaces_exist: Arc<Notify>) {
    let (api, owner) = (api.clone(), api.tasks.clone());
    let duty = Duty::new("apiserver-lease", "renew the API server's Lease");
    // Its renewals are the proof that writes commit.
    let duty = duty.every(INTERVAL).timeout(RENEWAL_OVERDUE).quiet();
    owner.supervise(duty, move |domain, evidence| {
        run(api.clone(), namespaces_exist.clone(), domain, evidence)
    });
}

async fn run(
    api: Arc<Api>,
    namespaces_exist: Arc<Notify>,
    tasks: seams::Tasks,
    evidence: Evidence,
) {
    let (resolved, mut endpoint) = watch::channel(api.addresses.default.parse::<SocketAddr>().ok());
    let acquired = api.moment().text(Precision::Micros);
    let publication = tasks.declare(PUBLICATION);
    let kept = async {
        let (mut latency, mut is_woken) = (Duration::ZERO, false);
        loop {
            let started = Instant::now();
            let next = started + api.seams.clock.until_tick(INTERVAL);
            let address = *endpoint.borrow_and_update();
            let faults = reported_faults(&api, latency);
            let renewal = renew(&api, address, &acquired, &faults).await;
            latency = started.elapsed();
            evidence.record(&renewal);
            if renewal.is_ok() {
                let offered = address.filter(|_| !faults.contains(BLOCKED_PORT));
                publication.record(&reconcile(&api, offered).await);
            }
            tokio::select! {
                () = sleep_until(next) => {}
                Ok(()) = endpoint.changed() => {}
                () = namespaces_exist.notified(), if !is_woken => is_woken = true,
            }
        }
    };
    let resolving = own_endpoint::follow_host_name(&api, &resolved);
    tasks
        .token()
        .run_until_cancelled(join(kept, resolving))
        .await;
    // Should the store be gone already, others notice soon enough.
    let _ = timeout(FAREWELL, leave(&api)).await;
}

async fn reconcile(api: &Arc<Api>, own: Option<SocketAddr>) -> Outcome<()> {
    // A server whose lease is unreadable here has not left.
    for resource in api.storage.cache.unreadable() {
        let prefix = format!("{NAMESPACE}/{PREFIX}");
        if resource.prefix() == keys::prefix(GROUP, "leases", false)
            && let Some((_, lease)) = resource
                .objects
                .iter()
                .find(|(key, _)| key.starts_with(&prefix))
        {
            lease.readable()?;
        }
    }
    let own_zone = api.placement.get().cloned().unwrap_or_default().zone;
    let mut addresses = Servers::new();
    if let Some(own) = own {
        add_endpoint(&mut addresses, own, &api.addresses.default, &own_zone);
    }
    let now = Instant::now();
    let leases = leases(api.objects());
    lock(&api.peers).observe(&leases, now);
    for (_, lease) in leases {
        let name = metadata::text(&lease, "name").to_string();
        if lock(&api.peers).has_expired(&name, now) {
            remove(api, GROUP, "v1", "leases", NAMESPACE, &name).await?;
        } else {
            add_server(&mut addresses, &lease);
        }
    }
    publish(api, &addresses).await
}

async fn leave(api: &Arc<Api>) -> Outcome<()> {
    let name = format!("{PREFIX}{}", api.name);
    remove(api, GROUP, "v1", "leases", NAMESPACE, &name).await?;
    let others = leases(api.objects())
        .into_iter()
        .filter(|(_, lease)| metadata::text(lease, "name") != name);
    // Servers behind one balancer share an address: it stays for the others.
    let mut addresses = Servers::new();
    others.for_each(|(_, lease)| add_server(&mut addresses, &lease));
    publish(api, &addresses).await
}

/// The virtual IP. Servers agree on that of the first lease, even while their settings differ.
fn virtual_ip(api: &Api) -> Option<IpAddr> {
    let of = |(_, lease): &(u64, Doc)| annotation(lease, VIRTUAL_IP).parse().ok();
    leases(api.objects())
        .iter()
        .find_map(of)
        .or_else(|| api.placement.get()?.virtual_ip)
}

fn annotation<'d>(doc: &'d Doc, key: &'static str) -> &'d str {
    doc.root().text(&["metadata", "annotations", key])
}

/// Sets an annotation, or removes it if the value is empty.
fn annotate(doc: &mut Doc, key: &'static str, value: &str) {
    if !value.is_empty() {
        doc.set_path(&["metadata", "annotations", key], value);
    } else if !annotation(doc, key).is_empty() {
        let top = doc.top();
        let metadata = doc.object(top, "metadata");
        let annotations = doc.object(metadata, "annotations");
        doc.remove(annotations, key);
    }
}

fn add_server(servers: &mut Servers, lease: &Doc) {
    if published_faults(lease).is_some_and(|faults| faults.contains(BLOCKED_PORT)) {
        return;
    }
    let advertised = annotation(lease, ADDRESS);
    if let Ok(address) = advertised
        .parse()
        .or_else(|_| annotation(lease, ENDPOINT).parse())
    {
        add_endpoint(servers, address, advertised, annotation(lease, ZONE));
    }
}

fn add_endpoint(servers: &mut Servers, address: SocketAddr, advertised: &str, zone: &str) {
    let endpoint = servers.entry(address).or_default();
    endpoint.zones.insert(zone.into());
    endpoint
        .host_names
        .extend(own_endpoint::host_name(advertised).map(|(host, _)| host.to_string()));
}

/// The zone of an address, if all servers behind it have the same.
fn zone_of(servers: &Servers, ip: IpAddr) -> Option<&str> {
    let behind = servers.iter().filter(|(address, _)| address.ip() == ip);
    let mut zones = behind.flat_map(|(_, endpoint)| &endpoint.zones);
    let first = zones.next().filter(|zone| !zone.is_empty())?;
    zones.all(|zone| zone == first).then_some(first.as_str())
}

async fn renew(
    api: &Arc<Api>,
    endpoint: Option<SocketAddr>,
    acquired: &str,
    faults: &Faults,
) -> Outcome<()> {
    let name = format!("{PREFIX}{}", api.name);
    let live = api
        .objects()
        .get(GROUP, "leases", NAMESPACE, &name)
        .map(|live| live.doc());
    let is_new = live.is_none();
    let mut doc = live.unwrap_or_else(|| {
        let mut doc = object("coordination.k8s.io/v1", "Lease", NAMESPACE, &name);
        doc.set_path(&["metadata", "labels", IDENTITY.0], IDENTITY.1);
        doc
    });
    let placement = api.placement.get().cloned().unwrap_or_default();
    let virtual_ip = placement.virtual_ip.map(|ip| ip.to_string());
    let faults = (!placement.is_read_replica).then(|| serde_json::json!(faults).to_string());
    annotate(&mut doc, ADDRESS, &api.addresses.default);
    let resolved = endpoint.filter(|_| own_endpoint::host_name(&api.addresses.default).is_some());
    annotate(
        &mut doc,
        ENDPOINT,
        &resolved.map(|one| one.to_string()).unwrap_or_default(),
    );
    annotate(&mut doc, ZONE, &placement.zone);
    let own_node = lock(&api.own_node).clone();
    let reservation = own_node.map(|(name, owner)| format!("{name} {owner}"));
    annotate(&mut doc, RESERVATION, &reservation.unwrap_or_default());
    annotate(&mut doc, VIRTUAL_IP, &virtual_ip.unwrap_or_default());
    annotate(&mut doc, FAULTS, &faults.unwrap_or_default());
    annotate(&mut doc, UNREACHABLE, &api.relay_check.unreachable_peers());
    doc.set_path(&["spec", "holderIdentity"], &api.name);
    doc.set_path(&["spec", "acquireTime"], acquired);
    let lifetime = i64::try_from(LIFETIME.as_secs()).unwrap_or_default();
    doc.set_path(&["spec", "leaseDurationSeconds"], lifetime);
    let now = api.moment().text(Precision::Micros);
    doc.set_path(&["spec", "renewTime"], &now);
    annotate(
        &mut doc,
        NEWEST_MINOR,
        &format!("{} {now}", api.newest_minor),
    );
    let level = raft_store::release::NEWEST;
    annotate(&mut doc, NEWEST_LEVEL, &format!("{level} {now}"));
    write(api, GROUP, "v1", "leases", doc, is_new).await
}

/// Writes the addresses, if others are published.
async fn publish(api: &Arc<Api>, addresses: &Servers) -> Outcome<()> {
    // The last one's address stays: nobody else could be asked anyway. Endpoints reject those of a local cluster.
    if addresses.keys().all(|one| one.ip().is_loopback()) {
        return Ok(());
    }
    let (v4, v6): (Vec<IpAddr>, Vec<IpAddr>) = addresses
        .keys()
        .map(SocketAddr::ip)
        .partition(IpAddr::is_ipv4);
    let ips = if v4.is_empty() { &v6 } else { &v4 };
    let kind = if v4.is_empty() { "IPv6" } else { "IPv4" };
    let port = addresses
        .keys()
        .next()
        .map_or(0, |address| i64::from(address.port()));
    let mut endpoints = endpoints(ips, port);
    if let Some(ip) = virtual_ip(api) {
        annotate(&mut endpoints, VIRTUAL_IP, &ip.to_string());
    }
    let names: BTreeMap<String, &String> = addresses
        .iter()
        .filter_map(|(address, one)| Some((address.ip().to_string(), one.host_names.first()?)))
        .collect();
    if !names.is_empty() {
        annotate(
            &mut endpoints,
            HOST_NAMES,
            &serde_json::json!(names).to_string(),
        );
    }
    replace(api, "", "endpoints", "subsets", endpoints).await?;
    replace(
        api,
        "discovery.k8s.io",
        "endpointslices",
        "endpoints",
        slice(addresses, ips, kind, port),
    )
    .await
}

/// Creates an object, or puts other contents under a key of it.
async fn replace(
    api: &Arc<Api>,
    group: &str,
    resource: &str,
    key: &'static str,
    wanted: Doc,
) -> Outcome<()> {
    let Some(live) = api.objects().get(group, resource, "default", "kubernetes") else {
        return write(api, group, "v1", resource, wanted, true).await;
    };
    let mut doc = live.doc();
    let shown = |doc: &Doc| essence(At::root(doc).get(key));
    let annotations = [VIRTUAL_IP, HOST_NAMES].map(|key| (key, annotation(&wanted, key)));
    if shown(&doc) == shown(&wanted)
        && annotations
            .iter()
            .all(|&(key, value)| annotation(&doc, key) == value)
    {
        return Ok(());
    }
    for (key, value) in annotations {
        annotate(&mut doc, key, value);
    }
    if let Some(value) = wanted.root().get(key) {
        let copy = doc.graft(value);
        let top = doc.top();
        doc.put(top, key, copy);
    }
    write(api, group, "v1", resource, doc, false).await
}

/// All texts and numbers of a value, without what defaults add.
fn essence(at: At<'_>) -> Vec<String> {
    let mut found = Vec::new();
    for one in at.items() {
        found.push(one.get("zone").str().to_string());
        for list in ["addresses", "ports"] {
            for item in one.get(list).items() {
                let address = item.get("ip").str();
                let port = item.get("port").int();
                found.push(format!("{}{address}{port}", item.str()));
            }
        }
    }
    found
}

fn endpoints(ips: &[IpAddr], port: i64) -> Doc {
    let mut doc = object("v1", "Endpoints", "default", "kubernetes");
    doc.set_path(
        &[
            "metadata",
            "labels",
            "endpointslice.kubernetes.io/skip-mirror",
        ],
        "true",
    );
    let list = doc.set_path(&["subsets"], New::List);
    let subset = doc.push(list, New::Object);
    let addresses = doc.list(subset, "addresses");
    for ip in ips {
        let address = doc.push(addresses, New::Object);
        doc.set(address, "ip", &ip.to_string());
    }
    let ports = doc.list(subset, "ports");
    https(&mut doc, ports, port);
    doc
}

fn slice(servers: &Servers, ips: &[IpAddr], kind: &str, port: i64) -> Doc {
    let mut doc = object(
        "discovery.k8s.io/v1",
        "EndpointSlice",
        "default",
        "kubernetes",
    );
    doc.set_path(
        &["metadata", "labels", "kubernetes.io/service-name"],
        "kubernetes",
    );
    doc.set_path(&["addressType"], kind);
    let list = doc.set_path(&["endpoints"], New::List);
    for ip in ips {
        let endpoint = doc.push(list, New::Object);
        let addresses = doc.list(endpoint, "addresses");
        doc.push(addresses, &ip.to_string());
        let conditions = doc.object(endpoint, "conditions");
        doc.set(conditions, "ready", true);
        // Proxies follow hints only if all endpoints have them, and one is for their own zone.
        if let Some(zone) = zone_of(servers, *ip) {
            doc.set(endpoint, "zone", zone);
            let hints = doc.object(endpoint, "hints");
            let zones = doc.list(hints, "forZones");
            let hint = doc.push(zones, New::Object);
            doc.set(hint, "name", zone);
        }
    }
    let ports = doc.set_path(&["ports"], New::List);
    https(&mut doc, ports, port);
    doc
}

fn https(doc: &mut Doc, ports: api::doc::Id, port: i64) {
    let one = doc.push(ports, New::Object);
    doc.set(one, "name", "https");
    doc.set(one, "protocol", "TCP");
    doc.set(one, "port", port);
}
