//! Mirror pods: one in the API for each static pod, owned by the Node.

use std::sync::Arc;
use std::time::Duration;

use client::{Informer, View, errors};
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::Api;
use kube::api::{DeleteParams, PostParams};
use node_base::context::Context;
use seams::{Backoff, Duty, Evidence};
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::{MIRROR_ANNOTATION, Manifests, is_mirror, is_mirror_of, mirror_changes};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const MIN_RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
/// Its failures are those of single pods.
pub(super) const DUTY: Duty = Duty::new("mirror-pods", "maintain the mirror pods").optional();

pub(super) async fn maintain(
    ctx: Context,
    mut manifests: Manifests,
    api_pods: Informer<Pod>,
    node: Informer<Node>,
    evidence: Evidence,
) {
    let (mut mirrors, _subscription) = mirror_changes(&api_pods);
    api_pods.synced().await;
    node.synced().await;
    let mut backoff = Backoff::new(MIN_RETRY_DELAY, MAX_RETRY_DELAY);
    loop {
        let pods = manifests.borrow_and_update().clone();
        let mut is_settled = true;
        if let Some(pods) = pods {
            let node = node.get("", &ctx.config.name);
            is_settled = reconcile(&ctx, &pods, &api_pods.list(), node.as_deref()).await;
        }
        if is_settled {
            backoff.reset();
            evidence.succeeded();
        } else {
            evidence.failed("one is missing or outdated");
        }
        let retry = async { sleep(backoff.next(&*ctx.seams.rng)).await };
        tokio::select! {
            Ok(()) = manifests.changed() => {}
            Ok(()) = mirrors.changed() => {}
            () = retry, if !is_settled => {}
            else => return,
        }
    }
}

/// Deletes outdated mirrors and creates missing ones. Returns whether there was nothing to do.
async fn reconcile(
    ctx: &Context,
    pods: &[Arc<Pod>],
    api_pods: &[Arc<Pod>],
    node: Option<&Node>,
) -> bool {
    let api = |pod: &Pod| Api::<Pod>::namespaced(ctx.client.clone(), pod.namespace());
    let mirrors: Vec<_> = api_pods.iter().filter(|pod| is_mirror(pod)).collect();
    let mut is_settled = true;
    for &mirror in &mirrors {
        if !pods.iter().any(|pod| is_mirror_of(mirror, pod)) {
            is_settled = false;
            let options = DeleteParams::default()
                .grace_period(0)
                .preconditions(mirror.only_this());
            let delete =
                async { errors::if_unchanged(api(mirror).delete(mirror.name(), &options).await) };
            log_failure("delete", mirror, delete).await;
        }
    }
    for pod in pods {
        if !mirrors.iter().any(|mirror| is_mirror_of(mirror, pod)) {
            is_settled = false;
            if let Some(node) = node {
                let (options, mirror) = (PostParams::default(), mirror_of(pod, node));
                log_failure("create", pod, api(pod).create(&options, &mirror)).await;
            }
        }
    }
    is_settled
}

async fn log_failure<T>(verb: &str, pod: &Pod, request: impl Future<Output = kube::Result<T>>) {
    let error = match timeout(REQUEST_TIMEOUT, request).await {
        Ok(Ok(_)) => return,
        Ok(Err(error)) => errors::message(&error),
        Err(elapsed) => elapsed.to_string(),
    };
    warn!(namespace = pod.namespace(), pod = pod.name(), %error, "cannot {verb} a mirror pod");
}

fn mirror_of(pod: &Pod, node: &Node) -> Pod {
    let mut metadata = pod.metadata.clone();
    (metadata.uid, metadata.creation_timestamp) = (None, None);
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.insert(MIRROR_ANNOTATION.into(), pod.uid().into());
    metadata.owner_references = Some(vec![OwnerReference {
        api_version: "v1".into(),
        kind: "Node".into(),
        name: node.name().into(),
        uid: node.uid().into(),
        controller: Some(true),
        block_owner_deletion: None,
    }]);
    Pod {
        metadata,
        spec: pod.spec.clone(),
        status: None,
    }
}
