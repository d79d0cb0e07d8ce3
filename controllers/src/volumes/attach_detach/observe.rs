//! What is known of volumes, pods, nodes and VolumeAttachments, and whom their changes wake.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use client::in_tree::InTree;
use client::{Index, Informer, Informers, Queue, Subscription, View};
use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment};

use super::plan::{self, Attachment, World};
use super::{Wake, attachment_name, keeps_volumes, split, unique_name};
use crate::node::Node;
use crate::pod::Pod;
use crate::taint::OUT_OF_SERVICE;
use crate::taint_eviction::pods_on_nodes;
use crate::volumes::{Claim, Volume, claim_keys, claim_name};

/// Only nodes with this have their volumes attached from here.
const MANAGED: &str = "volumes.kubernetes.io/controller-managed-attach-detach";

/// A node, as far as volumes go.
impl Node {
    /// Whether it says that it has a volume mounted.
    fn uses(&self, volume: &str) -> bool {
        self.status.volumes_in_use.iter().any(|name| name == volume)
    }

    fn is_managed(&self) -> bool {
        self.annotation(MANAGED).is_some()
    }

    pub(super) fn for_volume(&self, volume: &str) -> plan::Node {
        let taints = &self.spec.taints;
        plan::Node {
            created_at: self.metadata.creation_timestamp.as_ref().map(|at| at.0),
            is_ready: self.is_ready(),
            is_out_of_service: taints.iter().any(|taint| taint.key == OUT_OF_SERVICE),
            uses_volume: self.uses(volume),
        }
    }

    /// The volumes that its status names.
    fn volumes(&self) -> impl Iterator<Item = &String> {
        let attached = self
            .status
            .volumes_attached
            .iter()
            .map(|volume| &volume.name);
        attached.chain(&self.status.volumes_in_use)
    }

    /// Whether a change matters to its volumes.
    fn differs(&self, other: &Node) -> bool {
        let parts = |node: &Node| (node.is_managed(), node.for_volume(""));
        parts(self) != parts(other)
            || self.status.volumes_in_use != other.status.volumes_in_use
            || self.status.volumes_attached != other.status.volumes_attached
    }
}

/// The informers and indexes.
#[derive(Clone)]
pub(super) struct Informed {
    pub(super) nodes: Informer<Node>,
    pods: Informer<Pod>,
    pods_by_claim: Index<Pod>,
    /// By the unique names of volumes that they have without claims.
    pods_by_volume: Index<Pod>,
    pods_by_node: Index<Pod>,
    claims: Informer<Claim>,
    volumes: Informer<Volume>,
    volumes_by_name: Index<Volume>,
    drivers: Informer<CSIDriver>,
    attachments: Informer<VolumeAttachment>,
    attachments_by_node: Index<VolumeAttachment>,
    attachments_by_volume: Index<VolumeAttachment>,
    nodes_by_volume: Index<Node>,
}

impl Informed {
    pub(super) fn new(informers: &Informers) -> Self {
        let (nodes, pods) = (informers.of::<Node>(), informers.of::<Pod>());
        let (claims, volumes) = (informers.of::<Claim>(), informers.of::<Volume>());
        let attachments = informers.of::<VolumeAttachment>();
        Self {
            pods_by_claim: pods.index("claim", claim_keys),
            pods_by_volume: pods.index("in-tree-volume", |pod| inline_names(pod).collect()),
            pods_by_node: pods_on_nodes(&pods),
            volumes_by_name: volumes.index("unique-name", |volume| {
                csi_name(volume).into_iter().collect()
            }),
            attachments_by_node: attachments.index("node", |one| vec![one.spec.node_name.clone()]),
            // No volume has a slash in its name, and every unique name has one.
            attachments_by_volume: attachments.index("volume", |one| {
                let name = one.spec.source.persistent_volume_name.clone();
                name.or_else(|| inline_name(one)).into_iter().collect()
            }),
            nodes_by_volume: nodes.index("volume", |node| node.volumes().cloned().collect()),
            drivers: informers.of(),
            nodes,
            pods,
            claims,
            volumes,
            attachments,
        }
    }

    /// The keys of all volumes that can be attached, and of all nodes that have some.
    pub(super) fn resync_keys(&self) -> Vec<Wake> {
        let (volumes, attachments) = (self.volumes.list(), self.attachments.list());
        let names = volumes.iter().filter_map(|volume| csi_name(volume));
        let names = names.chain(attachments.iter().filter_map(|one| inline_name(one)));
        let mut nodes = self.nodes.list();
        nodes.retain(|node| node.volumes().next().is_some());
        let nodes = nodes.iter().map(|node| Wake::Node(node.name().into()));
        names
            .map(|name| Wake::Volume(name.into()))
            .chain(nodes)
            .collect()
    }

    /// What is known of a volume.
    pub(super) fn world(&self, driver: &str, handle: &str) -> World {
        let name = unique_name(driver, handle);
        let volumes = self.volumes_by_name.get(&name);
        let found = self.drivers.get("", driver);
        let required = found.and_then(|driver| driver.spec.attach_required);
        let mut world = World {
            driver: driver.into(),
            handle: handle.into(),
            is_attachable: required != Some(false),
            attachments: self.attachments_of(&volumes, driver, handle),
            ..World::default()
        };
        let mut inline = self.pods_by_volume.get(&name);
        inline.retain(|pod| keeps_volumes(pod));
        world.inline = inline.iter().find_map(|pod| made_inline(pod, &name));
        let claimed = volumes.iter().flat_map(|volume| self.pods_of(volume));
        for pod in claimed.chain(inline) {
            let node = pod.spec.node_name.clone();
            let known = self.nodes.get("", &node);
            // On a node whose object is gone, be it by mistake, pods may still run. So they may if it
            // was created again by hand, without the annotation.
            if known.is_none_or(|node| node.is_managed()) || world.attachments.contains_key(&node) {
                world.wanted.entry(node).or_default().push(pod);
            }
        }
        world.volume = volumes.into_iter().next();
        let nodes = world.wanted.keys().chain(world.attachments.keys());
        let nodes: BTreeSet<&String> = nodes.collect();
        let known = nodes.into_iter().filter_map(|node| {
            let found = self.nodes.get("", node)?;
            Some((node.clone(), found.for_volume(&name)))
        });
        world.nodes = known.collect();
        world
    }

    /// The nodes that may have a VolumeAttachment of the volume, whether or not the world shows it.
    pub(super) fn possible_holders(&self, world: &World) -> BTreeSet<String> {
        let (driver, handle) = (&world.driver, &world.handle);
        let mut holders: BTreeSet<String> = world.wanted.keys().cloned().collect();
        let listing = self.nodes_by_volume.get(&unique_name(driver, handle));
        holders.extend(listing.iter().map(|node| node.name().to_string()));
        // Without its PersistentVolume and its Node, only an attachment's name identifies the volume.
        for one in self.attachments.list() {
            let volume = one.spec.source.persistent_volume_name.as_deref();
            if volume.is_some_and(|name| self.volumes.get("", name).is_none())
                && one.name() == attachment_name(handle, driver, &one.spec.node_name)
            {
                holders.insert(one.spec.node_name.clone());
            }
        }
        holders
    }

    /// The pods that use a volume through the claim it is bound to.
    fn pods_of(&self, volume: &Volume) -> Vec<Arc<Pod>> {
        let Some(reference) = &volume.spec.claim_ref else {
            return Vec::new();
        };
        let namespace = reference.namespace.as_deref().unwrap_or_default();
        let name = reference.name.as_deref().unwrap_or_default();
        let claim = self.claims.get(namespace, name).filter(|claim| {
            claim.status.phase == "Bound"
                && claim.spec.volume_name == volume.name()
                && reference.uid.as_deref() == Some(claim.uid())
        });
        let Some(claim) = claim else {
            return Vec::new();
        };
        let mut pods = self.pods_by_claim.get(&claim.key());
        pods.retain(|pod| {
            let mut volumes = pod.spec.volumes.claims.iter();
            let is_its = volumes.any(|volume| {
                claim_name(pod, volume) == name
                    && (volume.claim_name.is_some() || claim.is_made_for(pod))
            });
            keeps_volumes(pod) && is_its
        });
        pods
    }

    /// The VolumeAttachments of a volume by node, also of one whose object is gone.
    fn attachments_of(
        &self,
        volumes: &[Arc<Volume>],
        driver: &str,
        handle: &str,
    ) -> BTreeMap<String, Attachment> {
        let by_volume = volumes
            .iter()
            .flat_map(|volume| self.attachments_by_volume.get(volume.name()));
        let unique = unique_name(driver, handle);
        let by_volume = by_volume.chain(self.attachments_by_volume.get(&unique));
        let by_node = self.nodes_by_volume.get(&unique).into_iter();
        let by_node = by_node.filter_map(|node| {
            let name = attachment_name(handle, driver, node.name());
            self.attachments.get("", &name)
        });
        let all = by_volume.chain(by_node);
        all.map(|one| (one.spec.node_name.clone(), attachment(&one)))
            .collect()
    }

    /// The volumes that VolumeAttachments say are attached to a node.
    pub(super) fn attached_to(&self, node: &str) -> Vec<String> {
        let all = self.attachments_by_node.get(node);
        let attached = all.iter().filter(|one| {
            let status = one.status.as_ref();
            one.metadata.deletion_timestamp.is_none()
                && status.is_some_and(|status| status.attached)
        });
        attached.filter_map(|one| self.name_of(one)).collect()
    }

    /// The unique name of a VolumeAttachment's volume: it says so itself, its object knows, or its node.
    fn name_of(&self, attachment: &VolumeAttachment) -> Option<String> {
        if let Some(name) = inline_name(attachment) {
            return Some(name);
        }
        let name = attachment.spec.source.persistent_volume_name.as_deref();
        let volume = name.and_then(|name| self.volumes.get("", name));
        if let Some(name) = volume.and_then(|volume| csi_name(&volume)) {
            return Some(name);
        }
        let node = self.nodes.get("", &attachment.spec.node_name)?;
        let is_it = |unique: &&String| {
            split(unique).is_some_and(|(driver, handle)| {
                attachment_name(handle, driver, node.name()) == attachment.name()
            })
        };
        node.volumes().find(is_it).cloned()
    }

    /// The volumes of a pod.
    fn names_of_pod(&self, pod: &Pod) -> Vec<String> {
        let volumes = pod.spec.volumes.claims.iter();
        let names = volumes.filter_map(|volume| {
            let claim = self.claims.get(pod.namespace(), &claim_name(pod, volume))?;
            csi_name(&*self.volumes.get("", &claim.spec.volume_name)?)
        });
        names.chain(inline_names(pod)).collect()
    }

    /// The volumes that a node has or shall have.
    fn names_of_node(&self, node: &Node) -> BTreeSet<String> {
        let mut names: BTreeSet<String> = node.volumes().cloned().collect();
        let attachments = self.attachments_by_node.get(node.name());
        names.extend(attachments.iter().filter_map(|one| self.name_of(one)));
        let pods = self.pods_by_node.get(node.name());
        names.extend(pods.iter().flat_map(|pod| self.names_of_pod(pod)));
        names
    }

    /// Wakes volumes and nodes by changes of whatever they depend on.
    pub(super) fn wake(&self, queue: &Queue<Wake>) -> Vec<Subscription> {
        vec![
            self.wake_by_pods(queue),
            self.wake_by_claims(queue),
            self.wake_by_volumes(queue),
            self.wake_by_attachments(queue),
            self.wake_by_nodes(queue),
            self.wake_by_drivers(queue),
        ]
    }

    fn wake_by_pods(&self, queue: &Queue<Wake>) -> Subscription {
        let informed = self.clone();
        self.pods.enqueue(queue, move |queue, old, new| {
            let kept = |pod: Option<&Arc<Pod>>| pod.is_some_and(|pod| keeps_volumes(pod));
            if kept(old) != kept(new) {
                let pod = new.or(old);
                let names = pod.map(|pod| informed.names_of_pod(pod));
                wake_all(queue, names.unwrap_or_default());
            }
        })
    }

    fn wake_by_claims(&self, queue: &Queue<Wake>) -> Subscription {
        let informed = self.clone();
        self.claims.enqueue(queue, move |queue, old, new| {
            for claim in old.into_iter().chain(new) {
                let volume = informed.volumes.get("", &claim.spec.volume_name);
                wake_all(queue, volume.and_then(|volume| csi_name(&volume)));
            }
        })
    }

    fn wake_by_volumes(&self, queue: &Queue<Wake>) -> Subscription {
        self.volumes.enqueue(queue, move |queue, old, new| {
            for volume in old.into_iter().chain(new) {
                wake_all(queue, csi_name(volume));
            }
        })
    }

    fn wake_by_attachments(&self, queue: &Queue<Wake>) -> Subscription {
        let informed = self.clone();
        self.attachments.enqueue(queue, move |queue, old, new| {
            if let Some(attachment) = new.or(old) {
                wake_all(queue, informed.name_of(attachment));
                queue.add(Wake::Node(attachment.spec.node_name.as_str().into()));
            }
        })
    }

    fn wake_by_nodes(&self, queue: &Queue<Wake>) -> Subscription {
        let informed = self.clone();
        self.nodes.enqueue(queue, move |queue, old, new| {
            let is_same = old.zip(new).is_some_and(|(old, new)| !new.differs(old));
            if let Some(node) = new.or(old).filter(|_| !is_same) {
                wake_all(queue, informed.names_of_node(node));
                queue.add(Wake::Node(node.name().into()));
            }
        })
    }

    fn wake_by_drivers(&self, queue: &Queue<Wake>) -> Subscription {
        let informed = self.clone();
        self.drivers.enqueue(queue, move |queue, old, new| {
            let Some(driver) = new.or(old) else {
                return;
            };
            let volumes = informed.volumes.list();
            let pods = informed.pods.list();
            let names = volumes.iter().filter_map(|volume| csi_name(volume));
            let names = names.chain(pods.iter().flat_map(|pod| inline_names(pod)));
            let is_its = |name: &String| split(name).is_some_and(|(of, _)| of == driver.name());
            wake_all(queue, names.filter(is_its));
        })
    }
}

fn wake_all(queue: &Queue<Wake>, names: impl IntoIterator<Item = String>) {
    for name in names {
        queue.add(Wake::Volume(name.into()));
    }
}

/// The unique name of a driver's volume.
fn csi_name(volume: &Volume) -> Option<String> {
    let source = volume.in_driver()?;
    Some(unique_name(&source.driver, &source.volume_handle))
}

/// The unique name of a volume that a driver took over and that a pod has without a claim.
fn unique_inline(pod: &Pod, (name, volume): &(Box<str>, InTree)) -> Option<String> {
    let handle = volume.inline_handle(pod.namespace(), name).ok()?;
    Some(unique_name(volume.plugin.driver(), &handle))
}

fn inline_names(pod: &Pod) -> impl Iterator<Item = String> {
    let volumes = pod.spec.volumes.in_tree.iter();
    volumes.filter_map(|volume| unique_inline(pod, volume))
}

/// What would be the object of such a volume.
fn made_inline(pod: &Pod, unique: &str) -> Option<PersistentVolume> {
    let mut volumes = pod.spec.volumes.in_tree.iter();
    let is_it = |volume: &&_| unique_inline(pod, volume).as_deref() == Some(unique);
    let (name, volume) = volumes.find(is_it)?;
    volume.inline(pod.namespace(), name).ok()
}

/// The unique name of the volume of a VolumeAttachment that a pod has without a claim.
fn inline_name(attachment: &VolumeAttachment) -> Option<String> {
    let spec = attachment.spec.source.inline_volume_spec.as_ref()?;
    let source = spec.csi.as_ref()?;
    Some(unique_name(&source.driver, &source.volume_handle))
}

pub(super) fn attachment(one: &VolumeAttachment) -> Attachment {
    let status = one.status.clone().unwrap_or_default();
    let message = |error: Option<k8s_openapi::api::storage::v1::VolumeError>| {
        error.map(|error| error.message.unwrap_or_default())
    };
    Attachment {
        name: one.name().into(),
        is_attached: status.attached,
        created_at: one.metadata.creation_timestamp.as_ref().map(|at| at.0),
        deleted_at: one.metadata.deletion_timestamp.as_ref().map(|at| at.0),
        attach_error: message(status.attach_error),
        detach_error: message(status.detach_error),
    }
}
