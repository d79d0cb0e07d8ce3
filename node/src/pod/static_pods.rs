//! Static pods: pods defined by files on the node, which run without an API server. Each has a
//! mirror pod that shows it in the API; deleting the mirror does not affect it.

mod directory;
mod manifest;
mod mirror;
#[cfg(test)]
mod tests;
mod validate;

use std::sync::Arc;

use client::{Informer, View};
use k8s_openapi::api::core::v1::{Node, Pod};
use node_base::context::Context;
use node_base::spec::SOURCE_ANNOTATION;
use seams::Duty;
use tokio::sync::watch;

const HASH_ANNOTATION: &str = "kubernetes.io/config.hash";
const SEEN_ANNOTATION: &str = "kubernetes.io/config.seen";
const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";

/// A pod from a manifest. Any change to the manifest gives it a new UID.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct StaticPod {
    pub(crate) pod: Arc<Pod>,
    /// The mirror of this version of the pod, if the API has one.
    pub(crate) mirror: Option<Arc<Pod>>,
}

/// The pods of the manifest directory; `None` until it has been read.
type Manifests = watch::Receiver<Option<Vec<Arc<Pod>>>>;

/// Follows the manifest directory and maintains the mirror pods. `api_pods` are the pods bound to
/// this node. The value is `None` until the directory has been read.
pub(crate) fn start(
    ctx: &Context,
    api_pods: Informer<Pod>,
    node: Informer<Node>,
) -> watch::Receiver<Option<Vec<StaticPod>>> {
    let (sender, manifests) = watch::channel(None);
    ctx.keep(directory::DUTY, |evidence| {
        directory::follow(ctx.clone(), sender, evidence)
    });
    ctx.keep(mirror::DUTY, |evidence| {
        let (manifests, api_pods) = (manifests.clone(), api_pods.clone());
        mirror::maintain(ctx.clone(), manifests, api_pods, node, evidence)
    });
    let (sender, static_pods) = watch::channel(None);
    let duty = Duty::new("static-pods", "pair static pods with their mirrors");
    ctx.keep(duty, |evidence| {
        evidence.each_poll(publish(manifests, api_pods, sender))
    });
    static_pods
}

pub(crate) fn is_mirror(pod: &Pod) -> bool {
    pod.annotation(MIRROR_ANNOTATION).is_some()
}

/// Whether `mirror` shows this version of a static pod and is not being deleted.
fn is_mirror_of(mirror: &Pod, pod: &Pod) -> bool {
    (mirror.namespace(), mirror.name()) == (pod.namespace(), pod.name())
        && mirror.annotation(MIRROR_ANNOTATION) == Some(pod.uid())
        && !mirror.is_deleted()
}

/// A receiver that changes whenever a mirror pod does, for as long as the subscription lives.
fn mirror_changes(api_pods: &Informer<Pod>) -> (watch::Receiver<()>, client::Subscription) {
    let (sender, changes) = watch::channel(());
    let subscription = api_pods.on_change(move |old, new| {
        if old.into_iter().chain(new).any(|pod| is_mirror(pod)) {
            sender.send_replace(());
        }
    });
    (changes, subscription)
}

/// Pairs pods with their mirrors. It makes no request, so the API cannot delay it.
async fn publish(
    mut manifests: Manifests,
    api_pods: Informer<Pod>,
    sender: watch::Sender<Option<Vec<StaticPod>>>,
) {
    let (mut mirrors, _subscription) = mirror_changes(&api_pods);
    let with_mirror = |pod: Arc<Pod>| {
        let named = api_pods.get(pod.namespace(), pod.name());
        let mirror = named.filter(|named| is_mirror_of(named, &pod));
        StaticPod { pod, mirror }
    };
    loop {
        let pods = manifests.borrow_and_update().clone();
        let pods = pods.map(|pods| pods.into_iter().map(with_mirror).collect());
        if *sender.borrow() != pods {
            sender.send_replace(pods);
        }
        tokio::select! {
            Ok(()) = manifests.changed() => {}
            Ok(()) = mirrors.changed() => {}
            else => return,
        }
    }
}
