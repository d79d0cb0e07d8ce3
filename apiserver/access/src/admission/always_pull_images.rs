//! AlwaysPullImages: a pod cannot use an image that a node pulled with another pod's credentials.

use std::collections::HashSet;

use api::doc::{Doc, Id};
use api::field::aggregate;
use apiserver_protocol::error::Outcome;
use apiserver_storage::Along;
use apiserver_strategies::validation::pod::walk::all_containers;
use apiserver_strategies::validation::{At, Errors};

use super::{Attempt, Operation, Plugin};

const ALWAYS: &str = "Always";

pub(super) struct AlwaysPullImages;

impl Plugin for AlwaysPullImages {
    fn resources(&self) -> &'static [(&'static str, &'static str)] {
        &[("", "pods")]
    }

    fn applies(&self, attempt: &Attempt<'_>) -> bool {
        matches!(attempt.operation, Operation::Create | Operation::Update)
            && attempt.subresource().is_empty()
    }

    async fn admit(
        &self,
        _attempt: &mut Attempt<'_>,
        new: Option<&mut Doc>,
        old: Option<&Doc>,
    ) -> Outcome<()> {
        let Some(pod) = new.filter(|new| has_new_image(new, old)) else {
            return Ok(());
        };
        let fields = image_users(pod).filter_map(|(user, field)| Some((user.node()?.id(), field)));
        let fields: Vec<(Id, &str)> = fields.collect();
        for (user, field) in fields {
            pod.set(user, field, ALWAYS);
        }
        Ok(())
    }

    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        let Some(pod) = new.filter(|new| has_new_image(new, old)) else {
            return Ok(());
        };
        let mut errors = Errors::default();
        for (user, field) in image_users(pod) {
            if user.get(field).str() != ALWAYS {
                errors.not_supported(user.get(field), &[ALWAYS]);
            }
        }
        match errors.is_empty() {
            true => Ok(()),
            false => Err(attempt.forbidden(aggregate(&errors.into_vec()))),
        }
    }
}

/// Containers and image volumes, each with the name of its pull policy field.
fn image_users(pod: &Doc) -> impl Iterator<Item = (At<'_>, &'static str)> {
    let spec = At::root(pod).get("spec");
    let containers = all_containers(spec).map(|container| (container, "imagePullPolicy"));
    let volumes = spec
        .get("volumes")
        .items()
        .map(|volume| volume.get("image"));
    containers.chain(
        volumes
            .filter(|image| image.is_set())
            .map(|image| (image, "pullPolicy")),
    )
}

/// Other updates pass, since the pull policy of an existing pod is immutable.
fn has_new_image(new: &Doc, old: Option<&Doc>) -> bool {
    old.is_none_or(|old| !images(new).is_subset(&images(old)))
}

fn images(pod: &Doc) -> HashSet<&str> {
    let containers = all_containers(At::root(pod).get("spec"));
    containers
        .map(|container| container.get("image").str())
        .collect()
}
