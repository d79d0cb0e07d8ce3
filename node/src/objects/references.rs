//! The names of the ConfigMaps and Secrets in a pod's spec.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{EnvFromSource, EnvVar, Pod, Volume};
use node_base::spec::PodExt;

use crate::resources::amounts::all_containers;

#[derive(Default)]
pub(super) struct References<'a> {
    pub(super) config_maps: BTreeSet<&'a str>,
    pub(super) secrets: BTreeSet<&'a str>,
}

impl<'a> References<'a> {
    pub(super) fn of(pod: &'a Pod) -> Self {
        let spec = pod.pod_spec();
        let mut references = Self::default();
        for secret in spec.image_pull_secrets.iter().flatten() {
            references.secrets.insert(&secret.name);
        }
        for container in all_containers(pod) {
            references.add_environment(&container.env_from, &container.env);
        }
        for container in spec.ephemeral_containers.iter().flatten() {
            references.add_environment(&container.env_from, &container.env);
        }
        for volume in spec.volumes.iter().flatten() {
            references.add_volume(volume);
        }
        references
    }

    fn add(&mut self, config_map: Option<&'a str>, secret: Option<&'a str>) {
        self.config_maps.extend(config_map);
        self.secrets.extend(secret);
    }

    fn add_environment(
        &mut self,
        env_from: &'a Option<Vec<EnvFromSource>>,
        env: &'a Option<Vec<EnvVar>>,
    ) {
        for source in env_from.iter().flatten() {
            self.add(
                source.config_map_ref.as_ref().map(|one| &*one.name),
                source.secret_ref.as_ref().map(|one| &*one.name),
            );
        }
        for source in env.iter().flatten().flat_map(|one| &one.value_from) {
            self.add(
                source.config_map_key_ref.as_ref().map(|one| &*one.name),
                source.secret_key_ref.as_ref().map(|one| &*one.name),
            );
        }
    }

    fn add_volume(&mut self, volume: &'a Volume) {
        let secret = volume.secret.as_ref();
        self.add(
            volume.config_map.as_ref().map(|one| &*one.name),
            secret.and_then(|one| one.secret_name.as_deref()),
        );
        let sources = volume.projected.iter().flat_map(|one| &one.sources);
        for source in sources.flatten() {
            self.add(
                source.config_map.as_ref().map(|one| &*one.name),
                source.secret.as_ref().map(|one| &*one.name),
            );
        }
    }
}
