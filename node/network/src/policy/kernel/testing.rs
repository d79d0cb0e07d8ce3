//! Test fixture: the objects of a cluster, and the state that node 1 would receive for them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use api::doc::Doc;
use network_policy::{Changes, Endpoint, Labels, Policy, State};
use serde_json::{Value, json};

use super::{LocalPod, Network};

pub(super) const NAMESPACES: [&str; 2] = ["x", "y"];

#[derive(Clone, Default)]
pub(super) struct World {
    pub(super) local: Vec<LocalPod>,
    pub(super) remote: Vec<Endpoint>,
    /// By name.
    pub(super) policies: BTreeMap<String, Policy>,
    pub(super) is_audit: bool,
}

pub(super) fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

pub(super) fn network() -> Network {
    Network {
        pod_ranges: ["10.244.1.0/24", "fd44:1::/64"]
            .map(|it| it.parse().unwrap())
            .into(),
        nodes: ["192.168.7.1", "192.168.7.2", "fd07::1", "fd07::2"]
            .map(ip)
            .into(),
        has_vxlan: true,
    }
}

/// A pod in `x` with the label `app`.
pub(super) fn endpoint(app: &str, addresses: Vec<IpAddr>) -> Endpoint {
    Endpoint {
        namespace: "x".into(),
        name: app.into(),
        labels: [("app".into(), app.into())].into(),
        addresses,
        ports: Vec::new(),
    }
}

/// A peer, or a policy that allows no ingress.
pub(super) fn app(name: &str) -> Value {
    json!({ "podSelector": { "matchLabels": { "app": name } } })
}

/// The policy that lets only `client` reach `server`, on one TCP port.
pub(super) fn admit(server: &str, client: &str, port: u16) -> Value {
    let mut spec = app(server);
    spec["ingress"] = json!([{ "from": [app(client)], "ports": [{ "port": port }] }]);
    spec
}

pub(super) fn namespace_labels() -> BTreeMap<String, Labels> {
    let labelled = |name: &str| {
        (
            name.to_owned(),
            Labels::from([("name".into(), name.into())]),
        )
    };
    ["x", "y", "kube-system"].map(labelled).into()
}

pub(super) fn changes(old: &State, new: &State) -> Changes {
    let (mut changes, empty) = (Changes::default(), BTreeSet::new());
    for id in old.sets.keys().chain(new.sets.keys()) {
        let [old, new] = [old, new].map(|state| state.sets.get(id).unwrap_or(&empty));
        if old != new {
            let members = old
                .symmetric_difference(new)
                .map(|it| (*it, new.contains(it)));
            changes.sets.insert(*id, members.collect());
        }
    }
    changes
}

impl World {
    /// Policy `pN` admits the addresses of `clientN` to `serverN`, of which there are at most 110.
    pub(super) fn numbered(policies: u8, addresses_each: u8) -> Self {
        let mut world = Self::default();
        for n in 0..policies {
            let (server, client) = (format!("server{}", n % 110), format!("client{n}"));
            if n < 110 {
                let pod = endpoint(&server, vec![Ipv4Addr::new(10, 244, 1, n + 100).into()]);
                world.local.push(LocalPod {
                    pod,
                    link: format!("veth{n}"),
                });
            }
            let addresses = (0..addresses_each).map(|host| IpAddr::from([10, 245, n, host]));
            world.remote.push(endpoint(&client, addresses.collect()));
            world.set("x", &format!("p{n}"), admit(&server, &client, 80));
        }
        world
    }

    pub(super) fn set(&mut self, namespace: &str, name: &str, spec: Value) {
        let object = json!({ "metadata": { "namespace": namespace, "name": name }, "spec": spec });
        let policy = Policy::parse(&Doc::literal(&object.to_string())).unwrap();
        self.policies.insert(name.into(), policy);
    }

    pub(super) fn pods(&self) -> Vec<Endpoint> {
        self.local
            .iter()
            .map(|it| &it.pod)
            .chain(&self.remote)
            .cloned()
            .collect()
    }

    pub(super) fn state(&self) -> State {
        let (pods, labels) = (self.pods(), namespace_labels());
        let namespaces = NAMESPACES
            .map(|name| (name.to_owned(), BTreeMap::new()))
            .into();
        let mut state = State {
            namespaces,
            ..State::default()
        };
        for (name, policy) in &self.policies {
            for (id, spec) in policy.sets() {
                let selected = pods
                    .iter()
                    .filter(|pod| spec.pods.matches(pod, &labels[&pod.namespace]));
                state
                    .sets
                    .insert(id, selected.flat_map(|pod| spec.members(pod)).collect());
            }
            let policies = state.namespaces.get_mut(&policy.namespace).unwrap();
            policies.insert(name.clone(), policy.clone());
        }
        state
    }
}
