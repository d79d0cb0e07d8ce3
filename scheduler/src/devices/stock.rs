//! What devices there are and what of them is taken: looked up once for a pod, whose nodes then are
//! tried one by one.
//!
//! Devices come in pools, whose slices have generations. A pool that lacks slices of its newest one is
//! being updated, one that contradicts itself is invalid: nothing is taken from either.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use k8s_openapi::api::core::v1::NodeSelector;
use k8s_openapi::api::resource::v1::{Device, DeviceTaint, ResourceSlice};

use super::capacity::Share;
use super::{DeviceId, Devices};
use crate::filters::volume_binding::node_matches;
use crate::views::{Node, name, units};

/// A pool: driver, name.
type PoolId<'s> = (&'s str, &'s str);

/// A counter that devices share: driver, pool, set, name.
pub(super) type CounterId<'s> = (&'s str, &'s str, &'s str, &'s str);

/// Why nothing is taken from a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// Slices are missing.
    Incomplete,
    /// Names that are there twice, or counters that are not.
    Invalid,
}

/// All devices.
#[derive(Debug)]
pub(crate) struct Stock<'s> {
    pub(crate) devices: &'s Devices,
    /// Slices of the newest generation of their pool, by the one node that can use them.
    of_node: HashMap<&'s str, Vec<&'s ResourceSlice>>,
    others: Vec<&'s ResourceSlice>,
    faults: HashMap<PoolId<'s>, Fault>,
    taken: HashSet<DeviceId<'s>>,
    shares: HashMap<DeviceId<'s>, Vec<Share>>,
    /// What is left of them.
    counters: BTreeMap<CounterId<'s>, i64>,
}

/// A device that a node can use.
pub(super) struct Candidate<'s> {
    pub(super) slice: &'s ResourceSlice,
    pub(super) device: &'s Device,
    /// From DeviceTaintRules, in addition to the device's own.
    pub(super) rule_taints: Vec<&'s DeviceTaint>,
    /// Somebody has all of it.
    pub(super) is_taken: bool,
    /// What others take of it.
    pub(super) shares: Vec<Share>,
}

/// The devices that a node can use, in the order in which they are tried.
#[derive(Default)]
pub(super) struct Reach<'s> {
    pub(super) candidates: Vec<Candidate<'s>>,
    /// Pools of which the node could use some if nothing was wrong with them.
    pub(super) faulty: Vec<(PoolId<'s>, Fault)>,
}

impl<'s> Candidate<'s> {
    pub(super) fn id(&self) -> DeviceId<'s> {
        id(self.slice, self.device)
    }

    /// Several can have it at once.
    pub(super) fn is_shared(&self) -> bool {
        self.device.allow_multiple_allocations == Some(true)
    }
}

fn pool<'s>(slice: &'s ResourceSlice) -> PoolId<'s> {
    (&slice.spec.driver, &slice.spec.pool.name)
}

fn id<'s>(slice: &'s ResourceSlice, device: &'s Device) -> DeviceId<'s> {
    (&slice.spec.driver, &slice.spec.pool.name, &device.name)
}

/// What a device takes of shared counters.
pub(super) fn counted<'s>(
    slice: &'s ResourceSlice,
    device: &'s Device,
) -> impl Iterator<Item = (CounterId<'s>, i64)> {
    let (driver, pool) = pool(slice);
    let sets = device.consumes_counters.iter().flatten();
    sets.flat_map(move |set| {
        let counters = set.counters.iter();
        counters.map(move |(name, counter)| {
            let id = (driver, pool, &*set.counter_set, &**name);
            (id, units(&counter.value))
        })
    })
}

impl<'s> Stock<'s> {
    pub(crate) fn new(devices: &'s Devices) -> Self {
        let mut stock = Stock {
            devices,
            of_node: HashMap::new(),
            others: Vec::new(),
            faults: HashMap::new(),
            taken: HashSet::new(),
            shares: HashMap::new(),
            counters: BTreeMap::new(),
        };
        for result in devices.results() {
            let id = (&*result.driver, &*result.pool, &*result.device);
            if result.share_id.is_some() {
                let share = result.consumed_capacity.clone().unwrap_or_default();
                stock.shares.entry(id).or_default().push(share);
            } else {
                stock.taken.insert(id);
            }
        }
        let slices = stock.newest();
        for slice in &slices {
            match slice.spec.node_name.as_deref() {
                Some(node) if !node.is_empty() => {
                    stock.of_node.entry(node).or_default().push(slice);
                }
                _ => stock.others.push(slice),
            }
        }
        stock.count(&slices);
        stock
    }

    /// Slices of the newest generation of their pool.
    fn newest(&mut self) -> Vec<&'s ResourceSlice> {
        let mut newest: HashMap<PoolId<'_>, (i64, i64)> = HashMap::new();
        for slice in self.devices.slices() {
            let generation = slice.spec.pool.generation;
            let known = newest.entry(pool(slice)).or_insert((generation, 0));
            if generation > known.0 {
                *known = (generation, 0);
            }
            known.1 += i64::from(generation == known.0);
        }
        let is_new = |slice: &&ResourceSlice| newest[&pool(slice)].0 == slice.spec.pool.generation;
        let slices: Vec<_> = self.devices.slices().filter(is_new).collect();
        for slice in &slices {
            if newest[&pool(slice)].1 != slice.spec.pool.resource_slice_count {
                self.faults.insert(pool(slice), Fault::Incomplete);
            }
        }
        slices
    }

    fn count(&mut self, slices: &[&'s ResourceSlice]) {
        let mut sets = BTreeSet::new();
        for slice in slices {
            let (driver, pool) = pool(slice);
            for set in slice.spec.shared_counters.iter().flatten() {
                if !sets.insert((driver, pool, &*set.name)) {
                    self.faults.entry((driver, pool)).or_insert(Fault::Invalid);
                }
                for (name, counter) in &set.counters {
                    let id = (driver, pool, &*set.name, &**name);
                    self.counters.insert(id, units(&counter.value));
                }
            }
        }
        if sets.is_empty() {
            return;
        }
        for slice in slices {
            for device in slice.spec.devices.iter().flatten() {
                let id = id(slice, device);
                let is_used = self.taken.contains(&id) || self.shares.contains_key(&id);
                for (counter, amount) in counted(slice, device) {
                    match self.counters.get_mut(&counter) {
                        Some(left) if is_used => *left -= amount,
                        Some(_) => {}
                        None => {
                            self.faults.entry(pool(slice)).or_insert(Fault::Invalid);
                        }
                    }
                }
            }
        }
    }

    /// What is left of a counter; None if there is no such counter.
    pub(super) fn counter(&self, id: &CounterId<'_>) -> Option<i64> {
        self.counters.get(id).copied()
    }

    /// The devices that a node can use: pool by pool and slice by slice in the order of their names,
    /// so that drivers can say which go first, and last pools with devices that take time to get ready.
    pub(super) fn of(&self, node: &Node) -> Reach<'s> {
        let own = self.of_node.get(node.name()).into_iter().flatten();
        let others = self.others.iter().filter(|slice| reaches(slice, node));
        let mut slices: Vec<&'s ResourceSlice> = own.chain(others).copied().collect();
        slices.sort_by_key(|slice| (pool(slice), name(&slice.metadata)));
        let mut reach = Reach::default();
        let mut last = Vec::new();
        for slices in slices.chunk_by(|one, other| pool(one) == pool(other)) {
            let id = pool(slices[0]);
            let known = self.faults.get(&id).copied();
            if let Some(fault) = known.or_else(|| self.fault(slices)) {
                reach.faulty.push((id, fault));
                continue;
            }
            let devices = || {
                slices
                    .iter()
                    .flat_map(|slice| slice.spec.devices.iter().flatten())
            };
            let is_slow = devices().any(|device| device.binding_conditions.is_some());
            let list = if is_slow {
                &mut last
            } else {
                &mut reach.candidates
            };
            for slice in slices {
                list.extend(self.candidates(slice, node));
            }
        }
        reach.candidates.append(&mut last);
        reach
    }

    /// What is wrong with the part of a pool that a node can use.
    fn fault(&self, slices: &[&'s ResourceSlice]) -> Option<Fault> {
        let mut names = HashSet::new();
        let is_wrong = slices.iter().any(|slice| {
            let mut devices = slice.spec.devices.iter().flatten();
            devices.any(|device| {
                let mut counters = counted(slice, device);
                !names.insert(&*device.name) || counters.any(|(id, _)| self.counter(&id).is_none())
            })
        });
        is_wrong.then_some(Fault::Invalid)
    }

    fn candidates(
        &self,
        slice: &'s ResourceSlice,
        node: &Node,
    ) -> impl Iterator<Item = Candidate<'s>> {
        let each_decides = slice.spec.per_device_node_selection == Some(true);
        let devices = slice.spec.devices.iter().flatten();
        let devices = devices.filter(move |device| !each_decides || is_for(device, node));
        devices.map(move |device| {
            let id = id(slice, device);
            let shares = self.shares.get(&id).cloned().unwrap_or_default();
            let is_shared = device.allow_multiple_allocations == Some(true);
            Candidate {
                slice,
                device,
                rule_taints: self.devices.rule_taints(id),
                // One that could be shared once cannot be had as a whole while somebody has a part.
                is_taken: self.taken.contains(&id) || (!is_shared && !shares.is_empty()),
                shares,
            }
        })
    }
}

/// Whether a node can use something of a slice that is not for one node alone.
fn reaches(slice: &ResourceSlice, node: &Node) -> bool {
    let spec = &slice.spec;
    let mut devices = spec.devices.iter().flatten();
    match spec.per_device_node_selection == Some(true) {
        true => devices.any(|device| is_for(device, node)),
        false => selects(&spec.node_name, spec.all_nodes, &spec.node_selector, node),
    }
}

fn is_for(device: &Device, node: &Node) -> bool {
    selects(
        &device.node_name,
        device.all_nodes,
        &device.node_selector,
        node,
    )
}

fn selects(
    name: &Option<String>,
    all: Option<bool>,
    selector: &Option<NodeSelector>,
    node: &Node,
) -> bool {
    match (name.as_deref(), selector) {
        (Some(name), _) if !name.is_empty() => name == node.name(),
        _ if all == Some(true) => true,
        (_, Some(selector)) => node_matches(selector, node),
        _ => false,
    }
}
