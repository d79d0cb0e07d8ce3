//! The policy of image garbage collection: when to collect, how much, and in which order.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::image::Reference;
use k8s_openapi::api::core::v1::Pod;
use node_base::config::Config;
use node_base::spec::PodExt;
use tokio::time::Instant;

use crate::runtime::cri;

/// An image is kept this long after its last use, so that its container can be created.
const MIN_IDLE_TIME: Duration = Duration::from_secs(120);

/// The bytes to free on a filesystem: none below the high threshold, else down to the low one.
pub(super) fn bytes_to_free(capacity: u64, available: u64, high: u8, low: u8) -> u64 {
    let used = capacity.saturating_sub(available);
    let share = |percent: u8| capacity / 100 * u64::from(percent);
    // A high threshold of 100 turns collection off.
    match high < 100 && used >= share(high) {
        true => used.saturating_sub(share(low)),
        false => 0,
    }
}

/// The IDs and normalized names of images that are needed.
#[derive(Default)]
pub(super) struct InUse(BTreeSet<String>);

impl InUse {
    pub(super) fn add_name(&mut self, name: &str) {
        self.0.insert(name.into());
        let reference = Reference::parse(name).ok();
        self.0.extend(reference.map(|one| one.normalized()));
    }

    pub(super) fn add_container(&mut self, container: &cri::Container) {
        self.add_name(&container.image_ref);
        self.add_name(&container.image_id);
        if let Some(spec) = &container.image {
            self.add_name(&spec.image);
        }
    }

    /// Covers containers that are yet to be created, and image volumes.
    pub(super) fn add_pod(&mut self, pod: &Pod) {
        let spec = pod.pod_spec();
        let containers = pod.init_containers().iter().chain(&spec.containers);
        let volumes = spec.volumes.iter().flatten();
        let names = containers
            .filter_map(|container| container.image.as_ref())
            .chain(volumes.filter_map(|volume| volume.image.as_ref()?.reference.as_ref()));
        names.for_each(|name| self.add_name(name));
    }

    fn contains(&self, image: &cri::Image) -> bool {
        self.0.contains(&image.id) || names(image).any(|name| self.0.contains(&name.normalized()))
    }
}

/// The tags and digests of an image.
pub(super) fn names(image: &cri::Image) -> impl Iterator<Item = Reference> {
    let names = image.repo_tags.iter().chain(&image.repo_digests);
    names.filter_map(|name| Reference::parse(name).ok())
}

/// The history of each image since the agent started, by ID.
#[derive(Default)]
pub(super) struct Usage {
    images: BTreeMap<String, History>,
    min_age: Duration,
    max_age: Option<Duration>,
}

/// It sorts in the order of removal.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct History {
    last_used: Option<Instant>,
    first_seen: Instant,
}

impl History {
    fn is_idle(&self, now: Instant) -> bool {
        self.last_used.is_none_or(|at| now >= at + MIN_IDLE_TIME)
    }
}

impl Usage {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            images: BTreeMap::new(),
            min_age: config.image_min_age,
            max_age: config.image_max_age,
        }
    }

    pub(super) fn touch(&mut self, id: &str, now: Instant) {
        self.history(id, now).last_used = Some(now);
    }

    pub(super) fn see(&mut self, images: &[cri::Image], now: Instant) {
        for image in images {
            self.history(&image.id, now);
        }
    }

    fn history(&mut self, id: &str, first_seen: Instant) -> &mut History {
        self.images.entry(id.into()).or_insert(History {
            last_used: None,
            first_seen,
        })
    }

    pub(super) fn is_idle(&self, id: &str, now: Instant) -> bool {
        self.images
            .get(id)
            .is_some_and(|it| it.is_idle(now) && now - it.first_seen >= self.min_age)
    }

    /// Whether it has been unused for the maximum age.
    pub(super) fn is_expired(&self, id: &str, now: Instant) -> bool {
        let unused_since = self
            .images
            .get(id)
            .map(|it| it.last_used.unwrap_or(it.first_seen));
        unused_since
            .zip(self.max_age)
            .is_some_and(|(since, age)| now - since >= age)
    }

    /// Notes which images are in use, and returns the removable ones: the expired first, then the least recently used.
    pub(super) fn removable(
        &mut self,
        mut images: Vec<cri::Image>,
        in_use: &InUse,
        now: Instant,
    ) -> Vec<cri::Image> {
        let listed: BTreeSet<_> = images.iter().map(|image| &image.id).collect();
        // An image that was pulled after the list was taken is not in it.
        self.images
            .retain(|id, history| listed.contains(id) || !history.is_idle(now));
        self.see(&images, now);
        for image in images.iter().filter(|image| in_use.contains(image)) {
            self.touch(&image.id, now);
        }
        images.retain(|image| {
            let is_local_only = names(image).any(|name| name.is_local_only());
            !image.pinned && !is_local_only && self.is_idle(&image.id, now)
        });
        images.sort_by_key(|image| (!self.is_expired(&image.id, now), self.images.get(&image.id)));
        images
    }
}

#[cfg(test)]
mod tests {
    use client::from_value;
    use serde_json::json;

    use super::*;

    fn image(id: &str, tag: &str) -> cri::Image {
        cri::Image {
            id: id.into(),
            repo_tags: vec![tag.into()],
            ..Default::default()
        }
    }

    fn ids(images: Vec<cri::Image>) -> Vec<String> {
        images.into_iter().map(|image| image.id).collect()
    }

    #[test]
    fn collection_starts_at_the_high_threshold_and_aims_at_the_low_one() {
        assert_eq!(bytes_to_free(1000, 151, 85, 80), 0);
        assert_eq!(bytes_to_free(1000, 150, 85, 80), 50);
        assert_eq!(bytes_to_free(1000, 0, 85, 80), 200);
        assert_eq!(bytes_to_free(1000, 0, 100, 80), 0);
        assert_eq!(bytes_to_free(0, 0, 85, 80), 0);
    }

    #[test]
    fn needed_images_are_never_removable() {
        let mut in_use = InUse::default();
        in_use.add_name("a.example/pause:3");
        in_use.add_container(&cri::Container {
            image_ref: "sha256:running".into(),
            ..Default::default()
        });
        let pod = json!({ "spec": {
            "containers": [{ "name": "c", "image": "nginx" }],
            "volumes": [{ "name": "v", "image": { "reference": "a.example/data:1" } }],
        } });
        in_use.add_pod(&from_value(pod).unwrap());
        let mut pinned = image("pinned", "a.example/pinned:1");
        pinned.pinned = true;
        let images = vec![
            pinned,
            image("sandbox", "a.example/pause:3"),
            image("sha256:running", "a.example/retagged:1"),
            image("named", "docker.io/library/nginx:latest"),
            image("volume", "a.example/data:1"),
            image("local", "trireme.local/demo:1"),
            image("unused", "a.example/data:2"),
        ];
        let removable = Usage::default().removable(images, &in_use, Instant::now());
        assert_eq!(ids(removable), ["unused"]);
    }

    #[test]
    fn an_image_stays_for_the_minimum_age_and_expires_after_the_maximum() {
        let mut usage = Usage::new(&Config {
            image_max_age: Some(Duration::from_secs(600)),
            ..Config::new("n")
        });
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let images = vec![image("a", "a"), image("b", "b")];
        for (seconds, count) in [(0, 0), (119, 0), (120, 2)] {
            assert_eq!(
                usage
                    .removable(images.clone(), &InUse::default(), at(seconds))
                    .len(),
                count
            );
        }
        usage.touch("b", at(200));
        for (seconds, expected) in [
            (599, [false, false]),
            (600, [true, false]),
            (800, [true, true]),
        ] {
            assert_eq!(
                ["a", "b"].map(|id| usage.is_expired(id, at(seconds))),
                expected
            );
        }
    }

    #[test]
    fn the_least_recently_used_image_comes_first() {
        let (mut usage, start) = (Usage::default(), Instant::now());
        usage.touch("old", start);
        usage.touch("newer", start + MIN_IDLE_TIME);
        usage.touch("recent", start + 3 * MIN_IDLE_TIME);
        let images = ["recent", "newer", "old", "never"].map(|id| image(id, id));
        let removable =
            usage.removable(images.into(), &InUse::default(), start + 3 * MIN_IDLE_TIME);
        assert_eq!(ids(removable), ["never", "old", "newer"]);
    }
}
