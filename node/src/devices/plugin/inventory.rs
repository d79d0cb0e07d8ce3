//! The devices that plugins report, and the capacity of resources whose plugin is away.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use node_base::context::Amounts;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::choice::Ids;
use super::error::Error;
use super::proto;

/// A plugin can be away for this long, as in an update, before its capacity becomes zero.
pub(super) const GRACE_PERIOD: Duration = Duration::from_secs(300);
/// Each resource enlarges the Node, which must stay writable.
const MAX_RESOURCES: usize = 1024;
/// The old and the new instance of a plugin overlap in an update.
const MAX_SESSIONS: usize = 2;
/// IDs appear in pod statuses. The API allows 63 bytes, but the kubelet does not enforce that.
const MAX_ID_BYTES: usize = 512;

/// The resources of device plugins, as the Node reports them.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct DeviceCounts {
    pub(crate) capacity: Amounts,
    /// The healthy devices.
    pub(crate) allocatable: Amounts,
}

/// `C` is the client of a plugin.
pub(super) struct Inventory<C> {
    resources: BTreeMap<String, Resource<C>>,
    next_session: u64,
}

struct Resource<C> {
    /// Oldest first.
    sessions: Vec<Session<C>>,
    capacity: i64,
    /// Set while no session has listed devices.
    lost_at: Option<Instant>,
}

/// One registration of a plugin.
struct Session<C> {
    id: SessionId,
    endpoint: PathBuf,
    client: C,
    listing: Option<Listing>,
    _watch: DropGuard,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct SessionId(u64);

/// A plugin's devices by ID.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Listing(pub(super) BTreeMap<String, Device>);

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Device {
    pub(super) is_healthy: bool,
    pub(super) numa_nodes: Vec<i64>,
}

impl Listing {
    /// Drops unusable IDs. A device that is listed twice is healthy only if both entries say so.
    pub(super) fn new(devices: Vec<proto::Device>) -> Self {
        let mut listing = Self::default();
        for device in devices {
            if (1..=MAX_ID_BYTES).contains(&device.id.len()) {
                let nodes = device.topology.unwrap_or_default().nodes;
                let entry = listing.0.entry(device.id).or_insert(Device {
                    is_healthy: true,
                    numa_nodes: nodes.iter().map(|node| node.id).collect(),
                });
                entry.is_healthy &= device.health == "Healthy";
            }
        }
        listing
    }

    pub(super) fn healthy(&self) -> impl Iterator<Item = (&String, &Device)> {
        self.0.iter().filter(|(_, device)| device.is_healthy)
    }

    pub(super) fn healthy_except(&self, held: &Ids) -> Ids {
        let ids = self.healthy().map(|(id, _)| id);
        ids.filter(|id| !held.contains(*id)).cloned().collect()
    }
}

impl<C> Inventory<C> {
    pub(super) fn restored(capacity: &Amounts, now: Instant) -> Self {
        let mut inventory = Self {
            resources: BTreeMap::new(),
            next_session: 0,
        };
        inventory.restore(capacity, now);
        inventory
    }

    /// Adds the resources that are not known yet, and starts their grace period.
    pub(super) fn restore(&mut self, capacity: &Amounts, now: Instant) {
        for (name, count) in capacity {
            let entry = self.resources.entry(name.clone());
            entry.or_insert(Resource::lost(*count, now));
        }
    }

    /// Whether a resource belongs to a plugin, present or not.
    pub(super) fn has(&self, resource: &str) -> bool {
        self.resources.contains_key(resource)
    }

    /// The newest instance of a resource's plugin that has listed its devices.
    pub(super) fn plugin(&self, resource: &str) -> Option<(&C, &Listing)> {
        self.resources.get(resource)?.plugin()
    }

    pub(super) fn listings(&self) -> impl Iterator<Item = (&String, &Listing)> {
        let resources = self.resources.iter();
        resources.filter_map(|(name, resource)| Some((name, resource.plugin()?.1)))
    }

    pub(super) fn counts(&self) -> DeviceCounts {
        let mut counts = DeviceCounts::default();
        for (name, resource) in &self.resources {
            let healthy = resource
                .plugin()
                .map_or(0, |(_, all)| all.healthy().count());
            counts.capacity.insert(name.clone(), resource.capacity);
            counts.allocatable.insert(name.clone(), healthy as i64);
        }
        counts
    }

    /// Opens a session in place of any at the same endpoint. The token is cancelled at its end.
    pub(super) fn open(
        &mut self,
        name: &str,
        endpoint: &Path,
        client: C,
        now: Instant,
    ) -> Result<(SessionId, CancellationToken), Error> {
        if !self.has(name) && self.resources.len() >= MAX_RESOURCES {
            return Err(Error::TooManyPlugins);
        }
        self.resources
            .entry(name.into())
            .or_insert(Resource::lost(0, now));
        let (id, ended) = (SessionId(self.next_session), CancellationToken::new());
        self.next_session += 1;
        self.update(name, now, |sessions| {
            sessions.retain(|session| session.endpoint != endpoint);
            if sessions.len() == MAX_SESSIONS {
                let silent = sessions.iter().position(|one| one.listing.is_none());
                sessions.remove(silent.unwrap_or(0));
            }
            sessions.push(Session {
                id,
                endpoint: endpoint.into(),
                client,
                listing: None,
                _watch: ended.clone().drop_guard(),
            });
        });
        Ok((id, ended))
    }

    pub(super) fn listed(&mut self, name: &str, id: SessionId, listing: Listing, now: Instant) {
        self.update(name, now, |sessions| {
            if let Some(session) = sessions.iter_mut().find(|session| session.id == id) {
                session.listing = Some(listing);
            }
        });
    }

    pub(super) fn close(&mut self, name: &str, id: SessionId, now: Instant) {
        self.update(name, now, |all| all.retain(|one| one.id != id));
    }

    pub(super) fn close_endpoint(&mut self, name: &str, endpoint: &Path, now: Instant) {
        self.update(name, now, |all| all.retain(|one| one.endpoint != endpoint));
    }

    /// Zeroes the capacity of resources whose grace period is over, and forgets those of them that
    /// `may_forget`.
    pub(super) fn expire(&mut self, now: Instant, may_forget: impl Fn(&str) -> bool) {
        self.resources.retain(|name, resource| {
            if !resource.is_expired(now) {
                return true;
            }
            resource.capacity = 0;
            !(resource.sessions.is_empty() && may_forget(name))
        });
    }

    pub(super) fn has_expired(&self, now: Instant) -> bool {
        self.resources.values().any(|one| one.is_expired(now))
    }

    fn update(&mut self, name: &str, now: Instant, change: impl FnOnce(&mut Vec<Session<C>>)) {
        let Some(resource) = self.resources.get_mut(name) else {
            return;
        };
        change(&mut resource.sessions);
        match resource.plugin().map(|(_, listing)| listing.0.len()) {
            Some(count) => (resource.capacity, resource.lost_at) = (count as i64, None),
            None => resource.lost_at = resource.lost_at.or(Some(now)),
        }
    }
}

impl<C> Resource<C> {
    fn lost(capacity: i64, now: Instant) -> Self {
        Self {
            sessions: Vec::new(),
            capacity,
            lost_at: Some(now),
        }
    }

    fn plugin(&self) -> Option<(&C, &Listing)> {
        let mut sessions = self.sessions.iter().rev();
        sessions.find_map(|session| Some((&session.client, session.listing.as_ref()?)))
    }

    fn is_expired(&self, now: Instant) -> bool {
        self.lost_at.is_some_and(|at| now >= at + GRACE_PERIOD)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GPU: &str = "a.io/gpu";

    fn listing(devices: &[(&str, &str)]) -> Listing {
        let device = |&(id, health): &(&str, &str)| proto::Device {
            id: id.into(),
            health: health.into(),
            topology: None,
        };
        Listing::new(devices.iter().map(device).collect())
    }

    fn counts(inventory: &Inventory<&str>) -> (i64, i64) {
        let counts = inventory.counts();
        (counts.capacity[GPU], counts.allocatable[GPU])
    }

    #[test]
    fn doubtful_devices_are_not_healthy() {
        let all = listing(&[
            ("", "Healthy"),
            ("a", "Unhealthy"),
            ("a", "Healthy"),
            ("b", "fine"),
            ("c", "Healthy"),
        ]);
        assert_eq!(all.0.len(), 3);
        assert_eq!(Vec::from_iter(all.healthy_except(&Ids::new())), ["c"]);
    }

    #[test]
    fn the_end_of_an_old_instance_does_not_affect_the_new_one() {
        let now = Instant::now();
        let mut inventory = Inventory::restored(&Amounts::new(), now);
        let (old, old_ended) = inventory.open(GPU, Path::new("1"), "old", now).unwrap();
        inventory.listed(GPU, old, listing(&[("a", "Healthy")]), now);
        let (_, silent_ended) = inventory.open(GPU, Path::new("2"), "silent", now).unwrap();
        let (new, _) = inventory.open(GPU, Path::new("3"), "new", now).unwrap();
        assert!(silent_ended.is_cancelled() && !old_ended.is_cancelled());
        assert_eq!(*inventory.plugin(GPU).unwrap().0, "old");
        inventory.listed(GPU, new, listing(&[("a", "Healthy"), ("b", "")]), now);
        assert_eq!(*inventory.plugin(GPU).unwrap().0, "new");
        inventory.close(GPU, old, now);
        inventory.expire(now + GRACE_PERIOD, |_| true);
        assert_eq!(counts(&inventory), (2, 1));
    }

    #[test]
    fn registrations_without_a_listing_do_not_extend_the_grace_period() {
        let start = Instant::now();
        let mut inventory = Inventory::restored(&[(GPU.into(), 2)].into(), start);
        let midway = start + GRACE_PERIOD / 2;
        let (id, _) = inventory.open(GPU, Path::new("1"), "", midway).unwrap();
        inventory.close(GPU, id, midway);
        inventory.expire(midway, |_| true);
        assert_eq!(counts(&inventory), (2, 0));
        inventory.expire(start + GRACE_PERIOD, |_| false);
        assert_eq!(counts(&inventory), (0, 0));
    }
}
