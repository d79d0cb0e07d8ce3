//! What DNS knows of Services, indexed by name and by address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use client::Key;
use k8s_openapi::api::core::v1::Service;
use serde::{Deserialize, Serialize};

use crate::network::views::{Port, SliceView, cluster_ips};

/// The data behind the names of one Service.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) external_name: Option<String>,
    /// Empty for a headless Service.
    pub(super) cluster_ips: Vec<IpAddr>,
    pub(super) ports: Vec<Port>,
    /// The ready endpoints.
    pub(super) groups: Vec<Group>,
}

/// The endpoints of one EndpointSlice.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Group {
    pub(super) ports: Vec<Port>,
    /// Each with its hostname, or else its address with dashes.
    pub(super) hosts: Vec<(String, IpAddr)>,
}

impl Entry {
    pub(super) fn new(service: &Service, slices: &[Arc<SliceView>]) -> Self {
        let Some(spec) = &service.spec else {
            return Self::default();
        };
        if spec.type_.as_deref() == Some("ExternalName") {
            return Self {
                external_name: spec.external_name.clone(),
                ..Self::default()
            };
        }
        let cluster_ips = cluster_ips(service);
        let group = |slice: &Arc<SliceView>| {
            let ready = slice.endpoints.iter().filter(|endpoint| endpoint.is_ready);
            let hosts = ready.map(|endpoint| {
                let name = endpoint.hostname.as_deref().map(String::from);
                (
                    name.unwrap_or_else(|| dashed(endpoint.address)),
                    endpoint.address,
                )
            });
            let mut hosts: Vec<_> = hosts.collect();
            hosts.shrink_to_fit();
            (!hosts.is_empty()).then(|| Group {
                ports: slice.ports.to_vec(),
                hosts,
            })
        };
        let ports = (spec.ports.iter().flatten())
            .filter_map(|it| Port::parse(it.name.as_deref(), it.protocol.as_deref(), it.port));
        let mut ports: Vec<_> = ports.collect();
        ports.shrink_to_fit();
        let mut groups: Vec<_> = slices.iter().filter_map(group).collect();
        groups.shrink_to_fit();
        Self {
            external_name: None,
            ports,
            groups,
            cluster_ips,
        }
    }

    pub(super) fn hosts(&self) -> impl Iterator<Item = &(String, IpAddr)> {
        self.groups.iter().flat_map(|group| &group.hosts)
    }

    fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let hosts = self.hosts().map(|(_, address)| address);
        self.cluster_ips.iter().chain(hosts).copied()
    }
}

/// An address as a label, which must not end with a dash.
pub(super) fn dashed(address: IpAddr) -> String {
    let mut label = address.to_string().replace(['.', ':'], "-");
    if label.ends_with('-') {
        label.push('0');
    }
    label
}

#[derive(Default)]
pub(super) struct Zone {
    services: BTreeMap<Key, Arc<Entry>>,
    by_address: BTreeSet<(IpAddr, Key)>,
}

impl Zone {
    /// Sets or removes a Service. Returns whether that changed anything.
    pub(super) fn set(&mut self, key: &Key, entry: Option<Entry>) -> bool {
        if self.get(key) == entry.as_ref() {
            return false;
        }
        let old = self.services.remove(key);
        for address in old.iter().flat_map(|old| old.addresses()) {
            self.by_address.remove(&(address, key.clone()));
        }
        if let Some(entry) = entry {
            let addresses = entry.addresses().map(|address| (address, key.clone()));
            self.by_address.extend(addresses);
            self.services.insert(key.clone(), Arc::new(entry));
        }
        true
    }

    pub(super) fn get(&self, key: &Key) -> Option<&Entry> {
        self.services.get(key).map(|entry| &**entry)
    }

    pub(super) fn has_namespace(&self, namespace: &str) -> bool {
        let next = self.services.range(Key::new(namespace, "")..).next();
        next.is_some_and(|(key, _)| &*key.namespace == namespace)
    }

    /// The Services that have an address as cluster IP or endpoint.
    pub(super) fn with_address(&self, address: IpAddr) -> impl Iterator<Item = (&Key, &Entry)> {
        (self.by_address.range((address, Key::new("", ""))..))
            .take_while(move |(found, _)| *found == address)
            .filter_map(|(_, key)| Some((key, self.get(key)?)))
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        let entries = self.services.iter();
        Snapshot(entries.map(|(k, v)| (k.clone(), v.clone())).collect())
    }
}

/// The zone at one moment. It serializes as a [`Saved`].
pub(super) struct Snapshot(Vec<(Key, Arc<Entry>)>);

/// Entries with their namespace and name.
pub(super) type Saved = Vec<(String, String, Entry)>;

impl Serialize for Snapshot {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let entries = self.0.iter();
        serializer.collect_seq(entries.map(|(key, entry)| (&*key.namespace, &*key.name, &**entry)))
    }
}

impl From<Saved> for Zone {
    fn from(saved: Saved) -> Self {
        let mut zone = Self::default();
        for (namespace, name, entry) in saved {
            zone.set(&Key::new(&namespace, &name), Some(entry));
        }
        zone
    }
}
