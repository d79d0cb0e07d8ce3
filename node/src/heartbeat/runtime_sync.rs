//! The exchange between the Node and the runtime: images one way, pod CIDRs the other. Each has its
//! own task, so that a hung runtime never delays the status that reports it.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::ContainerImage;
use node_base::context::Context;
use seams::{Backoff, Duty, Evidence};
use tokio::sync::watch;
use tokio::time::sleep;

use super::{Health, Registration, changed, publish};
use crate::machine::signed;
use crate::runtime::{Runtime, cri};

const IMAGE_LIST_INTERVAL: Duration = Duration::from_secs(60);
/// The kubelet's bound on the names of an image.
const MAX_NAMES: usize = 5;
pub(super) const IMAGES: Duty =
    Duty::new("node-images", "list images for the node status").optional();
pub(super) const POD_CIDRS: Duty =
    Duty::new("runtime-pod-cidrs", "pass the pod CIDRs to the runtime").quiet();

fn is_runtime_up(health: &Option<Health>) -> bool {
    health
        .as_ref()
        .is_some_and(|one| one.runtime_error.is_none())
}

/// Publishes the largest images. While the runtime fails, the last list stands.
pub(super) async fn list_images(
    ctx: Context,
    runtime: Arc<dyn Runtime>,
    mut health: watch::Receiver<Option<Health>>,
    images: watch::Sender<Option<Arc<Vec<ContainerImage>>>>,
    evidence: Evidence,
) {
    let most = ctx.config.status_max_images.unwrap_or(usize::MAX);
    while health.wait_for(is_runtime_up).await.is_ok() {
        if let Ok(listed) = evidence.attempt(runtime.list_images()).await {
            publish(&images, Some(Arc::new(largest(listed, most))));
        }
        sleep(ctx.seams.clock.until_tick(IMAGE_LIST_INTERVAL)).await;
    }
}

/// Runtimes list images and names in any order, which must not look like a change.
fn largest(mut images: Vec<cri::Image>, most: usize) -> Vec<ContainerImage> {
    images.sort_by(|a, b| (Reverse(a.size), &a.id).cmp(&(Reverse(b.size), &b.id)));
    let entry = |mut image: cri::Image| {
        image.repo_digests.sort();
        image.repo_tags.sort();
        let names = image.repo_digests.into_iter().chain(image.repo_tags);
        let names: Vec<String> = names.take(MAX_NAMES).collect();
        (!names.is_empty()).then(|| ContainerImage {
            names: Some(names),
            size_bytes: (image.size > 0).then(|| signed(image.size)),
        })
    };
    images.into_iter().filter_map(entry).take(most).collect()
}

/// Sends the pod CIDRs when they change and whenever the runtime comes back.
pub(super) async fn set_pod_cidrs(
    ctx: Context,
    runtime: Arc<dyn Runtime>,
    mut health: watch::Receiver<Option<Health>>,
    mut registration: watch::Receiver<Option<Registration>>,
    evidence: Evidence,
) {
    let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(30));
    let mut sent = None;
    loop {
        let is_up = is_runtime_up(&health.borrow_and_update());
        let node = registration.borrow_and_update().clone();
        let wanted = node.map(|node| node.pod_cidrs);
        let wanted = wanted.filter(|cidrs| is_up && !cidrs.is_empty());
        if let Some(cidrs) = wanted.as_ref().filter(|_| wanted != sent)
            && evidence
                .attempt(runtime.set_pod_cidrs(cidrs))
                .await
                .is_err()
        {
            sleep(backoff.next(&*ctx.seams.rng)).await;
            continue;
        }
        evidence.succeeded();
        sent = wanted;
        backoff.reset();
        tokio::select! {
            () = changed(&mut health) => {}
            () = changed(&mut registration) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_images_are_listed_with_digests_first() {
        let image = |size: u64| cri::Image {
            size,
            repo_tags: (0..9).rev().map(|tag| format!("app:{tag}")).collect(),
            repo_digests: vec!["app@sha256:1".into()],
            ..Default::default()
        };
        let listed = largest((1..=60).map(image).collect(), 50);
        assert_eq!((listed.len(), listed[0].size_bytes), (50, Some(60)));
        let names = listed[0].names.as_deref().unwrap();
        assert_eq!(names, ["app@sha256:1", "app:0", "app:1", "app:2", "app:3"]);
    }
}
