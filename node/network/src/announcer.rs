//! Load balancers on bare metal: the node that a Service names answers for its addresses in the local network,
//! so that neighbours and routers send their packets here. The service proxy does the rest.
//!
//! - `held`: what it answers for, and when it must be silent
//! - `frames`: questions, answers and claims; `link`: interfaces, and frames to and from them
//! - `segment`: probes and announcements for the masters' virtual IP address
//!
//! It leaves to `controllers` which node answers for which Service.

mod frames;
mod held;
mod link;
mod segment;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use client::announcement::{addresses, announcer};
use client::{EventType, Informer, Informers, Key, Recorder, Subscription, View};
use futures::future::{BoxFuture, OptionFuture, select_all};
use k8s_openapi::api::core::v1::Service;
use kube::{Api, Resource};
use node_base::protected::Protected;
use seams::{Duty, Evidence, Seams, Tasks};
use smoltcp::wire::EthernetAddress;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use self::frames::Heard;
use self::held::Held;
use self::link::{Interface, Link};
pub use self::segment::Segment;
use crate::network::views::NodeView;
use crate::network::watches::ClusterWatches;
use crate::network::{self, Family};
use crate::protection::{self, Protection};

/// Between claims of the same address, and between looks at the machine's interfaces.
const PACE: Duration = Duration::from_secs(1);

/// For one request.
const DEADLINE: Duration = Duration::from_secs(5);

const DUTY: Duty = Duty::new("announcer", "announce load balancer addresses");

/// Answers for the addresses that are given to a node.
pub struct Announcer {
    node: String,
    client: kube::Client,
    informers: Informers,
    services: Informer<Service>,
    /// Watched from the first address on, since most nodes never get one.
    nodes: Option<(Informer<NodeView>, Subscription)>,
    changed: Arc<Notify>,
    _subscription: Subscription,
    recorder: Recorder,
    protected: watch::Receiver<Arc<Protected>>,
    /// The default gateways, as last read.
    gateways: Vec<IpAddr>,
    /// The addresses on a path to the masters, which are reported once.
    withheld: BTreeMap<IpAddr, Key>,
    held: Held,
    links: Vec<Link>,
    evidence: Evidence,
    /// An address that somebody else claims, and whether it is this node's nevertheless.
    asked: Option<BoxFuture<'static, (IpAddr, bool)>>,
}

impl Announcer {
    /// The announcer of the node of this name. Nothing is answered before [`Self::run`].
    pub fn new(
        node: String,
        client: kube::Client,
        informers: Informers,
        protection: &Protection,
        seams: &Seams,
        tasks: &Tasks,
    ) -> Announcer {
        let services = informers.services();
        let changed = Arc::new(Notify::new());
        let (wake, name) = (changed.clone(), node.clone());
        let is_ours = move |service: &&Arc<Service>| announcer(service) == Some(&name);
        Announcer {
            recorder: Recorder::start(&client, "announcer", &node, seams, tasks),
            _subscription: services.on_change(move |old, new| {
                if old.into_iter().chain(new).any(|service| is_ours(&service)) {
                    wake.notify_one();
                }
            }),
            node,
            client,
            informers,
            services,
            nodes: None,
            changed,
            protected: protection.current.subscribe(),
            gateways: Vec::new(),
            withheld: BTreeMap::new(),
            held: Held::default(),
            links: Vec::new(),
            evidence: tasks.declare(DUTY),
            asked: None,
        }
    }

    /// Answers until the tasks end.
    pub fn run(mut self, tasks: &Tasks) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.evidence.succeeded();
            let listed = protection::listed(self.protected.clone());
            if tasks.token().run_until_cancelled(listed).await.is_none() {
                return;
            }
            let mut ticks = interval(PACE);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                    () = tasks.cancelled() => return,
                    () = self.changed.notified() => self.look().await,
                    Ok(()) = self.protected.changed() => self.look().await,
                    _ = ticks.tick(), if !self.held.is_empty() => {
                        self.connect();
                        self.claim();
                        self.ask();
                    }
                    (at, heard) = hear(&self.links) => self.heard(at, heard),
                    Some((address, is_ours)) = OptionFuture::from(self.asked.as_mut()) => {
                        self.asked = None;
                        if is_ours {
                            tracing::warn!(%address, "another host announces one of this node's load balancer addresses");
                            self.held.confirm(address, Instant::now());
                        }
                    }
                }
            }
        })
    }

    /// Takes up the addresses that are this node's now.
    async fn look(&mut self) {
        if self.nodes.is_none() && !self.given().is_empty() {
            self.watch_nodes().await;
        }
        let mut given = self.given();
        if !given.is_empty() {
            match network::default_gateways().await {
                Ok(gateways) => self.gateways = gateways,
                Err(error) => tracing::warn!(%error, "cannot read the default gateways"),
            }
        }
        self.withhold(&mut given);
        let new = self.held.hold(given);
        self.connect();
        self.claim();
        for (address, service) in new {
            self.note(address, &service);
        }
    }

    /// Upstream's API server lets no node list the others, so the wait is bounded.
    async fn watch_nodes(&mut self) {
        let nodes = self.informers.nodes();
        let wake = self.changed.clone();
        let subscription = nodes.on_change(move |old, new| {
            if old.map(|it| &it.network.addresses) != new.map(|it| &it.network.addresses) {
                wake.notify_one();
            }
        });
        if timeout(DEADLINE, nodes.synced()).await.is_err() {
            tracing::warn!(
                "cannot list the Nodes; announcing without a check against their addresses meanwhile"
            );
        }
        self.nodes = Some((nodes, subscription));
    }

    /// The first address of each family. Nodes write their own, and one must not be able to block a whole pool.
    fn node_addresses(&self) -> BTreeSet<IpAddr> {
        let nodes = self.nodes.iter().flat_map(|(nodes, _)| nodes.list());
        let first = |node: Arc<NodeView>| {
            let addresses = &node.network.addresses;
            Family::ALL.map(|family| addresses.iter().copied().find(|it| family.has(*it)))
        };
        nodes.flat_map(first).flatten().collect()
    }

    /// An announcement takes all ports of an address from its owner.
    fn withhold(&mut self, given: &mut BTreeMap<IpAddr, Key>) {
        let protected = self.protected.borrow().clone();
        let mut withheld = given.clone();
        let nodes = self.node_addresses();
        withheld.retain(|it, _| {
            protected.is_master(*it) || self.gateways.contains(it) || nodes.contains(it)
        });
        for (address, key) in &withheld {
            given.remove(address);
            if self.withheld.get(address) != Some(key)
                && let Some(service) = self.services.get(&key.namespace, &key.name)
            {
                tracing::warn!(%address, service = %key, "not announcing the address of a master, node or gateway");
                let message = format!(
                    "node {} does not answer for {address}, which belongs to the masters, a node or a gateway",
                    self.node
                );
                let subject = service.object_ref(&());
                (self.recorder).event(&subject, EventType::Warning, "AnnounceFailed", message);
            }
        }
        self.withheld = withheld;
    }

    fn given(&self) -> BTreeMap<IpAddr, Key> {
        let services = self.services.list();
        let ours = services.iter().filter(|service| self.is_ours(service));
        let given = ours.flat_map(|service| {
            let key = Key::of(&**service);
            addresses(service).map(move |address| (address, key.clone()))
        });
        given.collect()
    }

    fn is_ours(&self, service: &Service) -> bool {
        !service.is_deleted() && announcer(service) == Some(&self.node)
    }

    /// Opens what is needed on the interfaces whose networks have the addresses.
    fn connect(&mut self) {
        match self.open_links() {
            // Only while it holds addresses does it try again.
            Err(error) if !self.held.is_empty() => self.evidence.failed(error),
            _ => self.evidence.succeeded(),
        }
    }

    /// An interface that fails does not keep the others from working.
    fn open_links(&mut self) -> Result<(), String> {
        let interfaces =
            Interface::all().map_err(|error| format!("cannot list the interfaces: {error}"))?;
        let mut result = Ok(());
        let held = &self.held;
        let is_needed = |one: &Interface| held.addresses().any(|address| one.reaches(address));
        let needed: Vec<Interface> = interfaces.into_iter().filter(is_needed).collect();
        self.links.retain(|link| needed.contains(&link.interface));
        for interface in needed {
            if self.links.iter().any(|link| link.interface == interface) {
                continue;
            }
            let name = interface.name.clone();
            match Link::open(interface) {
                Ok(link) => {
                    self.held
                        .claim_again(|address| link.interface.reaches(address));
                    self.links.push(link);
                }
                Err(error) => result = Err(format!("on {name}: {error}")),
            }
        }
        for link in &mut self.links {
            if let Err(error) = link.listen(self.held.addresses()) {
                let name = &link.interface.name;
                result = Err(format!(
                    "cannot join the multicast groups for neighbor discovery on {name}: {error}"
                ));
            }
        }
        result
    }

    /// Those on whose networks neighbours look for an address.
    fn links_to(&self, address: IpAddr) -> impl Iterator<Item = &Link> {
        let links = self.links.iter();
        links.filter(move |link| link.interface.reaches(address))
    }

    fn claim(&mut self) {
        for address in self.held.claims() {
            for link in self.links_to(address) {
                for claim in frames::claims(address, link.interface.ethernet()) {
                    link.tell(&claim);
                }
            }
        }
    }

    fn heard(&mut self, at: usize, heard: io::Result<Vec<u8>>) {
        let link = &self.links[at];
        let frame = match heard {
            Ok(frame) => frame,
            Err(error) => {
                // It is opened anew once the interface is up again.
                tracing::info!(interface = link.interface.name, %error, "stopped announcing on an interface");
                self.links.remove(at);
                return;
            }
        };
        match frames::read(&frame, link.interface.ethernet()) {
            Some(Heard::Question { address, answer })
                if self.held.answers(address) && link.interface.reaches(address) =>
            {
                link.tell(&answer);
            }
            // On a machine with two interfaces in a network, one hears the other.
            Some(Heard::Claim { address, by }) if !self.is_own(by) => {
                self.held.dispute(address, Instant::now());
            }
            _ => {}
        }
    }

    fn is_own(&self, by: EthernetAddress) -> bool {
        let mut links = self.links.iter();
        links.any(|link| link.interface.ethernet() == by)
    }

    /// Asks whose a disputed address is.
    fn ask(&mut self) {
        let (None, Some((address, service))) = (&self.asked, self.held.disputed()) else {
            return;
        };
        let api: Api<Service> = Api::namespaced(self.client.clone(), &service.namespace);
        let node = self.node.clone();
        self.asked = Some(Box::pin(async move {
            let service = timeout(DEADLINE, api.get(&service.name)).await;
            let is_ours = matches!(service, Ok(Ok(service)) if announcer(&service) == Some(&node)
                && addresses(&service).any(|one| one == address));
            (address, is_ours)
        }));
    }

    /// Tells who looks at the Service where its address is.
    fn note(&self, address: IpAddr, service: &Key) {
        let Some(service) = self.services.get(&service.namespace, &service.name) else {
            return;
        };
        let there = self.links_to(address);
        let names: Vec<&str> = there.map(|link| &*link.interface.name).collect();
        let (kind, reason, message) = match names.as_slice() {
            [] => (
                EventType::Warning,
                "AnnounceFailed",
                format!(
                    "node {} has no interface in the network of {address}, or may not use it",
                    self.node
                ),
            ),
            names => (
                EventType::Normal,
                "Announcing",
                format!(
                    "node {} answers for {address} on {}",
                    self.node,
                    names.join(", ")
                ),
            ),
        };
        self.recorder
            .event(&service.object_ref(&()), kind, reason, message);
    }
}

/// The next frame of any link, with the number of the link.
async fn hear(links: &[Link]) -> (usize, io::Result<Vec<u8>>) {
    if links.is_empty() {
        return std::future::pending().await;
    }
    let all = links.iter().map(|link| Box::pin(link.hear()));
    let (heard, at, _) = select_all(all).await;
    (at, heard)
}
