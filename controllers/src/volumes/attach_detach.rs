//! Attaches volumes of CSI drivers to the nodes where pods use them, by VolumeAttachments that the
//! drivers' sidecars act on, and says in a node's status what is attached to it.
//!
//! What is attached is what VolumeAttachments say: nothing has to be rebuilt when another process
//! takes over. Since when nobody wants a volume is observed by standbys too (`unwanted`).

mod observe;
mod plan;
mod report;
#[cfg(test)]
mod tests;
mod unwanted;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use client::{Queue, Recorder, Subscription, View, errors};
use k8s_openapi::api::storage::v1::{
    VolumeAttachment, VolumeAttachmentSource, VolumeAttachmentSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Api, DeleteParams, PostParams};
use seams::lock;
use tokio::sync::RwLock;
use tokio::time::{sleep, timeout};

use self::observe::Informed;
use self::plan::{Memory, Step, World};
use crate::context::Context;
use crate::controller::{Again, Controller, Error};
use crate::node::Node;
use crate::note;
use crate::pod::Pod;
use crate::standby::Waits;
use crate::steady_clock::SteadyClock;

const INFORMER_POLL: Duration = Duration::from_millis(10);
const INFORMER_TIMEOUT: Duration = Duration::from_secs(2);

/// What is to be looked at.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wake {
    /// A volume of a driver, by its [`unique name`](unique_name).
    Volume(Arc<str>),
    /// What a node's status says is attached.
    Node(Arc<str>),
}

/// How a node's status calls a volume of a driver.
pub fn unique_name(driver: &str, handle: &str) -> String {
    format!("{PLUGIN}{driver}^{handle}")
}

/// The driver and the handle in a volume's unique name.
fn split(unique_name: &str) -> Option<(&str, &str)> {
    unique_name.strip_prefix(PLUGIN)?.split_once('^')
}

const PLUGIN: &str = "kubernetes.io/csi/";

/// The name of the VolumeAttachment for a volume of a driver on a node.
pub fn attachment_name(handle: &str, driver: &str, node: &str) -> String {
    use ring::digest::{SHA256, digest};
    let hash = digest(&SHA256, format!("{handle}{driver}{node}").as_bytes());
    format!("csi-{}", hex::encode(hash))
}

/// The controller.
pub struct AttachDetach {
    context: Context,
    recorder: Recorder,
    informed: Informed,
    unwanted: Arc<Waits<Informed>>,
    /// Each with the clock that its times are from.
    memories: Mutex<BTreeMap<Arc<str>, (Memory, SteadyClock)>>,
    /// Volumes that a node's status leaves out since they are about to be detached.
    leaving: Mutex<BTreeMap<Arc<str>, Vec<String>>>,
    /// Held for reading from a look at `leaving` until the resulting status write has ended.
    status_writes: RwLock<()>,
    queue: Queue<Wake>,
    _subscriptions: Vec<Subscription>,
}

#[async_trait]
impl Controller for AttachDetach {
    type Key = Wake;

    fn start(context: &Context, queue: &Queue<Wake>) -> Self {
        let informed = Informed::new(&context.informers);
        Self {
            context: context.clone(),
            recorder: context.recorder("attachdetach-controller"),
            _subscriptions: informed.wake(queue),
            unwanted: Waits::shared(context, informed.clone()),
            informed,
            memories: Mutex::default(),
            leaving: Mutex::default(),
            status_writes: RwLock::default(),
            queue: queue.clone(),
        }
    }

    async fn sync(&self, wake: &Wake) -> Result<Again, Error> {
        match wake {
            Wake::Volume(name) => self.sync_volume(name).await,
            Wake::Node(name) => self.sync_node(name).await,
        }
    }

    fn resync_keys(&self) -> Vec<Wake> {
        self.informed.resync_keys()
    }
}

impl AttachDetach {
    async fn sync_volume(&self, name: &Arc<str>) -> Result<Again, Error> {
        let Some((driver, handle)) = split(name) else {
            return Ok(Again::Done);
        };
        let mut world = self.informed.world(driver, handle);
        world.timeout = plan::Timeout::of(&self.context.settings);
        let known = lock(&self.memories).get(name).cloned();
        let (memory, clock) = known.unwrap_or_else(|| self.inherit(name));
        let mut unseen = self.add_unseen(&mut world, &memory.unseen).await?;
        let mut plan = plan::plan(&world, &memory, clock.now());
        if let Some(node) = plan.exclusive_attach(&world) {
            // An earlier leader may have created an attachment that the informer still lacks.
            let mut rivals = self.informed.possible_holders(&world);
            rivals.remove(node);
            unseen.extend(self.add_unseen(&mut world, &rivals).await?);
            plan = plan::plan(&world, &memory, clock.now());
        }
        plan.poll_unseen(unseen);
        self.remember(name, plan.memory, clock);
        // One node that does not let go must not keep the volume from others.
        let mut done = Ok(());
        for step in plan.steps {
            done = done.and(self.step(name, &world, step).await);
        }
        done?;
        Ok(match plan.again.and_then(|wait| wait.try_into().ok()) {
            Some(wait) => Again::After(wait),
            None => Again::Done,
        })
    }

    /// Reads the VolumeAttachments for `nodes` that the world lacks, and adds them. Returns their nodes.
    async fn add_unseen(
        &self,
        world: &mut World,
        nodes: &BTreeSet<String>,
    ) -> Result<Vec<String>, Error> {
        let mut unseen = Vec::new();
        for node in nodes {
            if world.attachments.contains_key(node) {
                continue;
            }
            let name = attachment_name(&world.handle, &world.driver, node);
            if let Some(live) = self.attachments().get_opt(&name).await? {
                world
                    .attachments
                    .insert(node.clone(), observe::attachment(&live));
                unseen.push(node.clone());
            }
        }
        Ok(unseen)
    }

    /// Before anything is tried: since when nobody wants a volume counts, however often that fails.
    fn remember(&self, volume: &Arc<str>, memory: Memory, clock: SteadyClock) {
        let mut memories = lock(&self.memories);
        match memory == Memory::default() {
            true => memories.remove(volume),
            false => memories.insert(volume.clone(), (memory, clock)),
        };
    }

    async fn step(&self, volume: &str, world: &World, step: Step) -> Result<(), Error> {
        match step {
            Step::Attach { node } => self.attach(world, &node).await,
            Step::Detach {
                node,
                attachment,
                is_forced,
            } => {
                self.detach(volume, &node, &attachment, world.nodes.get(&node))
                    .await?;
                tracing::info!(volume, node, is_forced, "detaching a volume");
                Ok(())
            }
            Step::Note {
                node,
                namespace,
                note,
            } => {
                let is_told = |pod: &&Arc<Pod>| {
                    let namespace = namespace.as_deref();
                    namespace.is_none_or(|namespace| pod.namespace() == namespace)
                };
                let pods = world.wanted.get(&node).into_iter().flatten();
                for pod in pods.filter(is_told) {
                    note::tell(&self.recorder, &**pod, [&note]);
                }
                Ok(())
            }
        }
    }

    async fn attach(&self, world: &World, node: &str) -> Result<(), Error> {
        let name = attachment_name(&world.handle, &world.driver, node);
        let volume = world.volume.as_ref();
        let inline = world.inline.as_ref().filter(|_| volume.is_none());
        let attachment = VolumeAttachment {
            metadata: ObjectMeta {
                name: Some(name),
                ..ObjectMeta::default()
            },
            spec: VolumeAttachmentSpec {
                attacher: world.driver.clone(),
                node_name: node.into(),
                source: VolumeAttachmentSource {
                    persistent_volume_name: volume.map(|volume| volume.name().into()),
                    inline_volume_spec: inline.and_then(|inline| inline.spec.clone()),
                },
            },
            status: None,
        };
        match self
            .attachments()
            .create(&PostParams::default(), &attachment)
            .await
        {
            Err(error) if !errors::is_already_exists(&error) => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// The node's status must not say that a volume is attached when it may be detached already:
    /// the node would mount what is gone.
    async fn detach(
        &self,
        volume: &str,
        node: &str,
        attachment: &str,
        cached: Option<&plan::Node>,
    ) -> Result<(), Error> {
        lock(&self.leaving)
            .entry(node.into())
            .or_default()
            .push(volume.into());
        let done = self.detach_once(volume, node, attachment, cached).await;
        if done.is_ok() {
            // Until the informer has seen the deletion, a sync of the node would list the volume again.
            let is_seen = async {
                while self
                    .informed
                    .attached_to(node)
                    .iter()
                    .any(|name| name == volume)
                {
                    sleep(INFORMER_POLL).await;
                }
            };
            _ = timeout(INFORMER_TIMEOUT, is_seen).await;
        }
        if let Some(leaving) = lock(&self.leaving).get_mut(node) {
            leaving.retain(|name| name != volume);
        }
        if done.is_err() {
            // The volume is still attached, and a pod may be waiting for the status to list it.
            self.queue.add(Wake::Node(node.into()));
        }
        done
    }

    async fn detach_once(
        &self,
        volume: &str,
        node: &str,
        attachment: &str,
        cached: Option<&plan::Node>,
    ) -> Result<(), Error> {
        // A write in flight may still list the volume, and the informer may not have seen the last one.
        drop(self.status_writes.write().await);
        let nodes: Api<Node> = Api::all(self.context.client.clone());
        if let Some(live) = nodes.get_opt(node).await? {
            self.report(&live).await?;
        }
        let live = nodes.get_opt(node).await?;
        let live = live.map(|node| node.for_volume(volume));
        if !plan::confirms_detach(cached, live.as_ref()) {
            return Err(Error::other(format!(
                "DetachVolume failed for volume {volume:?}: volume is still in use by node, \
                 according to Node status"
            )));
        }
        let (attachments, params) = (self.attachments(), DeleteParams::default());
        errors::if_found(attachments.delete(attachment, &params).await)?;
        Ok(())
    }

    fn attachments(&self) -> Api<VolumeAttachment> {
        Api::all(self.context.client.clone())
    }

    /// Brings the list of attached volumes in a node's status up to date.
    async fn sync_node(&self, name: &str) -> Result<Again, Error> {
        if let Some(node) = self.informed.nodes.get("", name) {
            self.report(&node).await?;
        }
        Ok(Again::Done)
    }

    async fn report(&self, node: &Node) -> Result<(), Error> {
        let _writing = self.status_writes.read().await;
        let name = node.name();
        let leaving = lock(&self.leaving).get(name).cloned().unwrap_or_default();
        let attached = self.informed.attached_to(name);
        if let Some(patch) = report::patch(node, &attached, &leaving) {
            let nodes: Api<k8s_openapi::api::core::v1::Node> =
                Api::all(self.context.client.clone());
            report::write(&nodes, name, &patch).await?;
        }
        Ok(())
    }
}

/// Pods that keep volumes attached.
fn keeps_volumes(pod: &Pod) -> bool {
    !pod.spec.node_name.is_empty() && !super::is_pod_terminated(pod)
}
