//! Serializes admission and resize decisions, so that two pods never get the same resources.
//! `admit` has the rules.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::minor::Minor;
use client::{Informer, View};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::Api;
use node_base::context::{Amounts, Context};
use node_base::pod_table::{PodEntry, PodTable};
use node_base::spec::is_static;
use seams::lock;
use tokio::sync::watch;
use tokio::time::timeout;

use super::admit::{self, NodeFacts, Rejection, ResizeQueue};
use super::resize::PendingResize;
use crate::devices::Devices;
use crate::eviction::Pressure;
use crate::resources::amounts::amounts;
use crate::runtime::Capabilities;

const NODE_READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of the node that admission reads.
pub(crate) struct Admission {
    pub(crate) ctx: Context,
    pub(crate) table: PodTable,
    /// The pods that the API has bound to this node.
    pub(crate) api_pods: Informer<Pod>,
    pub(crate) node: Informer<Node>,
    pub(crate) allocatable: Amounts,
    pub(crate) capabilities: Arc<Capabilities>,
    pub(crate) has_apparmor: bool,
    pub(crate) pressure: watch::Receiver<Pressure>,
    pub(crate) devices: Devices,
    pub(crate) turn: Mutex<()>,
    pub(crate) resizes: Mutex<ResizeQueue>,
}

/// A pod that does not fit.
pub(super) struct Denial {
    pub(super) rejection: Rejection,
    /// For a critical pod, the pods whose preemption would make room.
    pub(super) victims: Vec<String>,
}

impl Admission {
    /// On success the pod is in the table and holds its resources.
    pub(super) async fn admit(&self, pod: &Arc<Pod>) -> Result<(), Denial> {
        let name = &self.ctx.config.name;
        let Err(denial) = self.try_admit(pod, self.node.get("", name).as_deref()) else {
            return Ok(());
        };
        // The scheduler may have seen a label or a resource that the informer has not.
        let nodes: Api<Node> = Api::all(self.ctx.client.clone());
        match timeout(NODE_READ_TIMEOUT, nodes.get(name)).await {
            Ok(Ok(node)) => self.try_admit(pod, Some(&node)),
            _ => Err(denial),
        }
    }

    fn try_admit(&self, pod: &Arc<Pod>, node: Option<&Node>) -> Result<(), Denial> {
        // A rejection is final, and nothing would replace a static pod.
        if *self.ctx.is_shutting_down.borrow() && !is_static(pod) {
            let rejection = Rejection {
                reason: "NodeShutdown".into(),
                message: "Pod was rejected as the node is shutting down.".into(),
            };
            return Err(Denial {
                rejection,
                victims: Vec::new(),
            });
        }
        if let Some(message) = self.pressure.borrow().rejects(pod) {
            let reason = "Evicted".into();
            let (rejection, victims) = (Rejection { reason, message }, Vec::new());
            return Err(Denial { rejection, victims });
        }
        let protected = self.ctx.protected.borrow().clone();
        super::host_ports::check(pod, &protected).map_err(|rejection| Denial {
            rejection,
            victims: Vec::new(),
        })?;
        self.decide(pod, node, |_, others, facts| {
            admit::admit(pod, others, facts).map_err(|rejection| Denial {
                rejection,
                victims: admit::victims(pod, others, facts).unwrap_or_default(),
            })?;
            self.devices.admit(pod, others).map_err(|failure| Denial {
                rejection: failure.into(),
                victims: Vec::new(),
            })
        })
    }

    /// On success the table has the pod with its new resources.
    pub(super) fn resize(&self, pod: &Arc<Pod>) -> Result<(), PendingResize> {
        let node = self.node.get("", &self.ctx.config.name);
        let decision = self.decide(pod, node.as_deref(), |allocated, others, facts| {
            self.devices.admit_resize(pod)?;
            let active = others.iter().chain(allocated).cloned().collect();
            lock(&self.resizes).admit(pod, active, facts)
        });
        decision.map_err(PendingResize::from)
    }

    /// Reserves no more room for a pod's resize.
    pub(super) fn withdraw_resize(&self, pod: &Pod) {
        lock(&self.resizes).withdraw(pod);
    }

    /// `decide` gets the pod as the table has it, if it does, and the other active pods.
    fn decide<E>(
        &self,
        pod: &Arc<Pod>,
        node: Option<&Node>,
        decide: impl FnOnce(Option<&Arc<Pod>>, &[Arc<Pod>], &NodeFacts<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        // Extended resources without a plugin are only on the Node, where others add them.
        let status = node.and_then(|node| node.status.as_ref());
        let mut allocatable = amounts(status.and_then(|status| status.allocatable.as_ref()));
        allocatable.extend(self.allocatable.clone());
        allocatable.extend(self.devices.capacity());
        let facts = NodeFacts {
            config: &self.ctx.config,
            capabilities: &self.capabilities,
            allocatable: &allocatable,
            node,
            has_apparmor: self.has_apparmor,
            // A rejection is final, so an unknown minor must cause none.
            minor: self
                .ctx
                .informers
                .minor()
                .try_get()
                .unwrap_or(Minor::NEWEST),
        };
        let _turn = lock(&self.turn);
        let (own, others): (Vec<_>, Vec<_>) = self
            .table
            .list()
            .into_iter()
            .partition(|entry| entry.pod.uid() == pod.uid());
        let own = own.into_iter().next();
        let others: Vec<_> = others
            .into_iter()
            .filter(|entry| entry.is_active && self.is_counted(&entry.pod))
            .map(|entry| entry.pod)
            .collect();
        decide(own.as_ref().map(|entry| &entry.pod), &others, &facts)?;
        self.table.publish(PodEntry {
            pod: pod.clone(),
            is_active: true,
            ..own.unwrap_or_default()
        });
        Ok(())
    }

    /// The scheduler no longer counts a pod that was force-deleted or failed by another writer, and
    /// its replacement must not be rejected while it stops.
    fn is_counted(&self, pod: &Pod) -> bool {
        let stored = self.api_pods.get(pod.namespace(), pod.name());
        let is_bound = stored.is_some_and(|stored| {
            stored.uid() == pod.uid() && super::record::terminal_phase(&stored).is_none()
        });
        is_bound || is_static(pod) || !self.api_pods.is_synced()
    }
}
