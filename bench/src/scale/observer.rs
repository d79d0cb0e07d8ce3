//! Watches the Nodes, the Deployments and the timed pods.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};

use client::{Informer, Informers, Selection, Subscription, View};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Node, Pod};
use seams::{Seams, Tasks, lock};
use tokio::time::Instant;

use crate::scale::api::Api;
use crate::scale::objects::TIMED;

pub(crate) struct Observer {
    seen: Arc<Mutex<Seen>>,
    deployments: Informer<Deployment>,
    pub(crate) pods: Informer<Pod>,
    _informers: Informers,
    _subscriptions: [Subscription; 2],
}

#[derive(Default)]
pub(crate) struct Seen {
    pub(crate) ready_nodes: u32,
    /// The nodes that stopped being Ready. No simulated node reports that itself.
    pub(crate) marked: HashSet<String>,
    /// When each existing timed pod was first seen bound, and Ready.
    pub(crate) bound: HashMap<String, Instant>,
    pub(crate) ready: HashMap<String, Instant>,
}

impl Observer {
    pub(crate) fn start(api: &Api, tasks: &Tasks) -> Self {
        let informers = Informers::new(api.0.clone(), &Seams::real(), tasks);
        let pods = informers.selected::<Pod>(Selection {
            namespace: Some(TIMED.into()),
            ..Selection::default()
        });
        let seen = Arc::<Mutex<Seen>>::default();
        let (of_nodes, of_pods) = (seen.clone(), seen.clone());
        Self {
            _subscriptions: [
                informers
                    .of::<Node>()
                    .on_change(move |old, new| lock(&of_nodes).node_changed(old, new)),
                pods.on_change(move |old, new| lock(&of_pods).pod_changed(old, new)),
            ],
            deployments: informers.of(),
            _informers: informers,
            seen,
            pods,
        }
    }

    pub(crate) fn seen(&self) -> MutexGuard<'_, Seen> {
        lock(&self.seen)
    }

    /// The Ready pods of all Deployments.
    pub(crate) fn ready_pods(&self) -> u32 {
        let all = self.deployments.list();
        all.iter()
            .filter_map(|it| it.status.as_ref()?.ready_replicas)
            .map(i32::unsigned_abs)
            .sum()
    }
}

impl Seen {
    fn node_changed(&mut self, old: Option<&Arc<Node>>, new: Option<&Arc<Node>>) {
        let [was, is] = [old, new].map(|node| {
            let conditions = node.and_then(|it| it.status.as_ref()?.conditions.as_ref());
            conditions
                .into_iter()
                .flatten()
                .any(|it| it.type_ == "Ready" && it.status == "True")
        });
        self.ready_nodes = self.ready_nodes + u32::from(is) - u32::from(was);
        if was && !is {
            self.marked.extend(old.map(|node| node.name().to_owned()));
        }
    }

    fn pod_changed(&mut self, old: Option<&Arc<Pod>>, new: Option<&Arc<Pod>>) {
        if let Some(pod) = new {
            if pod
                .spec
                .as_ref()
                .is_some_and(|spec| spec.node_name.is_some())
            {
                self.bound
                    .entry(pod.name().into())
                    .or_insert_with(Instant::now);
            }
            let mut conditions = pod
                .status
                .iter()
                .flat_map(|it| it.conditions.iter().flatten());
            if conditions.any(|it| it.type_ == "Ready" && it.status == "True") {
                self.ready
                    .entry(pod.name().into())
                    .or_insert_with(Instant::now);
            }
        } else if let Some(pod) = old {
            self.bound.remove(pod.name());
            self.ready.remove(pod.name());
        }
    }
}
