//! Ports of nodes: each held by a key of its own in the store.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::RangeInclusive;

use api::doc::{Doc, Id};
use api::edit::items_at;
use api::field::FieldError;
use api::metadata;
use api::status::Status;
use apiserver_protocol::error::Outcome;
use apiserver_storage::Along;
use apiserver_storage::derived::{Derived, Index};
use apiserver_strategies::validation::At;

use super::{invalid, kept_for_askers, spec};
use crate::registry::Call;

/// Where ports are held; the port follows.
pub(crate) const ROOT: &str = "/trireme/nodeports/";
/// Of the range so much, and so many at most, is kept for those who ask.
const KEPT_STEP: u128 = 32;
const KEPT_MOST: u128 = 128;
/// A port's key may be held although no Service in the cache has it, so retries move on.
const ATTEMPTS_PER_PORT: u32 = 3;
/// More new ports are guarded by one compare of all ports, since a transaction has at most 128 compares.
const COMPARED_MAX: usize = 32;

/// The ports of the cached Services, and how many Services have each.
#[derive(Default)]
struct Taken(HashMap<i64, u32>);

impl Index for Taken {
    const SOURCES: &[(&str, &str)] = &[("", "services")];
    type Entry = Vec<i64>;

    fn entry(_: &str, service: &Doc) -> Vec<i64> {
        of(service)
    }

    fn insert(&mut self, ports: &Vec<i64>) {
        for port in ports {
            *self.0.entry(*port).or_default() += 1;
        }
    }

    fn remove(&mut self, ports: &Vec<i64>) {
        for port in ports {
            match self.0.get_mut(port) {
                Some(count @ 2..) => *count -= 1,
                _ => _ = self.0.remove(port),
            }
        }
    }
}

/// The ports that services have.
pub(crate) struct Ports {
    range: RangeInclusive<i64>,
    taken: Derived<Taken>,
}

impl Ports {
    pub(crate) fn new(range: RangeInclusive<i64>) -> Self {
        Self {
            range,
            taken: Derived::default(),
        }
    }

    /// The ports that they can have.
    pub(crate) fn range(&self) -> &RangeInclusive<i64> {
        &self.range
    }
}

/// Where a port is held.
pub(crate) fn key(port: i64) -> String {
    format!("{ROOT}{port}")
}

/// The ports that a service holds.
pub(crate) fn of(service: &Doc) -> Vec<i64> {
    let spec = spec(service);
    let ports = spec
        .get("ports")
        .items()
        .map(|port| port.get("nodePort").int());
    let all = ports.chain([spec.get("healthCheckNodePort").int()]);
    let mut held: Vec<i64> = all.filter(|port| *port != 0).collect();
    held.sort_unstable();
    held.dedup();
    held
}

/// Takes back ports.
pub(crate) fn take_back(ports: &[i64], along: &mut Along) {
    for port in ports {
        along.deletes(key(*port));
    }
}

/// One service's ports while they are given.
struct Giving<'g, 'c> {
    call: &'g Call<'c>,
    range: &'g RangeInclusive<i64>,
    taken: &'g Taken,
    before: HashSet<i64>,
    now: BTreeSet<i64>,
}

/// Gives a service the ports that it lacks, and takes back those that it has left.
pub(crate) fn give(
    call: &Call<'_>,
    ports: &Ports,
    new: &mut Doc,
    old: Option<&Doc>,
    along: &mut Along,
) -> Outcome<()> {
    let before = old.map(of).unwrap_or_default();
    let kind = spec(new).get("type").str();
    let needs_ports = matches!(kind, "NodePort" | "LoadBalancer");
    if !needs_ports && before.is_empty() {
        return Ok(());
    }
    // Before the services are read: they are at least as recent.
    let revision = call.context.storage.cache.applied();
    let taken = ports.taken.read(call.context.objects());
    let mut giving = Giving {
        call,
        range: &ports.range,
        taken: &taken,
        before: before.iter().copied().collect(),
        now: BTreeSet::new(),
    };
    if needs_ports {
        giving.each_port(new, old)?;
    }
    giving.health_check(new, old)?;
    let added = giving
        .now
        .iter()
        .filter(|port| !giving.before.contains(port));
    let added: Vec<i64> = added.copied().collect();
    // The ports of an unreadable Service are known only by their keys.
    if added.len() > COMPARED_MAX {
        call.context.objects().try_list("", "services", "")?;
        along.needs_unchanged(ROOT, revision);
    } else {
        added.iter().for_each(|port| along.needs(key(*port), 0));
    }
    let holder = format!("{}/{}", call.info.namespace, metadata::text(new, "name"));
    for port in added {
        along.puts(key(port), holder.clone());
    }
    let kept = of(new);
    let left = before
        .into_iter()
        .filter(|port| kept.binary_search(port).is_err());
    let left: Vec<i64> = left.collect();
    take_back(&left, along);
    Ok(())
}

impl Giving<'_, '_> {
    fn each_port(&mut self, new: &mut Doc, old: Option<&Doc>) -> Outcome<()> {
        let allocates = spec(new).get("type").str() == "NodePort"
            || spec(new).get("allocateLoadBalancerNodePorts").opt_flag() != Some(false);
        // What the same port gets for another protocol.
        let mut given: HashMap<i64, i64> = HashMap::new();
        let requested = requested(new);
        // Not the port of the health check.
        let old_ports = old
            .into_iter()
            .flat_map(|old| spec(old).get("ports").items());
        let old_ports: HashSet<i64> = old_ports.map(|port| port.get("nodePort").int()).collect();
        for (at, port) in items_at(new, &["spec", "ports"]).into_iter().enumerate() {
            let of = |key| At::of(new.node(port)).get(key).int();
            let (number, asked) = (of("port"), of("nodePort"));
            if asked == 0 && !allocates {
                continue;
            }
            let asked = match asked {
                0 => {
                    let sibling = requested
                        .get(&number)
                        .filter(|port| !self.before.contains(port));
                    given.get(&number).or(sibling).copied().unwrap_or(0)
                }
                asked => asked,
            };
            let got = match asked {
                0 => self.next().map_err(|why| {
                    Status::internal(format!("failed to allocate a nodePort: {why}"))
                })?,
                // Only an update may give one port of nodes to different ports of the service.
                asked if given.get(&number) == Some(&asked) => asked,
                asked
                    if old.is_some()
                        && (self.now.contains(&asked) || old_ports.contains(&asked)) =>
                {
                    asked
                }
                asked => {
                    let judged = self.take(asked);
                    judged.or_else(|why| {
                        let field = format!("spec.ports[{at}].nodePort");
                        invalid(new, &[FieldError::invalid(field, asked, why)])
                    })?;
                    asked
                }
            };
            given.insert(number, got);
            set_port(new, port, got);
        }
        Ok(())
    }

    fn health_check(&mut self, new: &mut Doc, old: Option<&Doc>) -> Outcome<()> {
        if !needs_health_check(new) || old.is_some_and(needs_health_check) {
            return Ok(());
        }
        let asked = spec(new).get("healthCheckNodePort").int();
        if asked != 0 {
            let judged = self.take(asked).map_err(|why| {
                format!("failed to allocate requested HealthCheck NodePort {asked}: {why}")
            });
            return Ok(judged.map_err(Status::internal)?);
        }
        let got = self.next().map_err(|why| {
            Status::internal(format!(
                "failed to allocate a HealthCheck NodePort 0: {why}"
            ))
        })?;
        new.set_path(&["spec", "healthCheckNodePort"], got);
        Ok(())
    }

    /// Takes a port that is asked for.
    fn take(&mut self, port: i64) -> Result<(), String> {
        if !self.range.contains(&port) {
            return Err(format!(
                "provided port is not in the valid range. The range of valid ports is {}-{}",
                self.range.start(),
                self.range.end()
            ));
        }
        if !self.is_free(port) {
            return Err("provided port is already allocated".to_string());
        }
        self.now.insert(port);
        Ok(())
    }

    /// Takes a port that nobody has.
    fn next(&mut self) -> Result<i64, &'static str> {
        let (first, last) = (*self.range.start(), *self.range.end());
        let size = u128::try_from(last - first + 1).unwrap_or_default();
        let kept = i64::try_from(kept_for_askers(size, KEPT_STEP, KEPT_MOST)).unwrap_or_default();
        for (from, to) in [(first + kept, last), (first, first + kept - 1)] {
            let Ok(size) = u64::try_from(to - from + 1) else {
                continue;
            };
            let round = self.call.memo.retries() / ATTEMPTS_PER_PORT;
            let random = self.call.random(("node port", self.now.len(), round));
            let start = random.checked_rem(size);
            let start = from + i64::try_from(start.unwrap_or_default()).unwrap_or_default();
            let mut all = (start..=to).chain(from..start);
            if let Some(port) = all.find(|port| self.is_free(*port)) {
                self.now.insert(port);
                return Ok(port);
            }
        }
        Err("range is full")
    }

    fn is_free(&self, port: i64) -> bool {
        !(self.taken.0.contains_key(&port)
            || self.before.contains(&port)
            || self.now.contains(&port))
    }
}

/// The first node port that a service requests for each of its ports, whatever the protocol.
fn requested(service: &Doc) -> HashMap<i64, i64> {
    let mut requested = HashMap::new();
    for port in spec(service).get("ports").items() {
        let node_port = port.get("nodePort").int();
        if node_port != 0 {
            requested.entry(port.get("port").int()).or_insert(node_port);
        }
    }
    requested
}

fn set_port(new: &mut Doc, port: Id, number: i64) {
    new.set(port, "nodePort", number);
}

fn needs_health_check(service: &Doc) -> bool {
    let spec = spec(service);
    spec.get("type").str() == "LoadBalancer" && spec.get("externalTrafficPolicy").str() == "Local"
}
