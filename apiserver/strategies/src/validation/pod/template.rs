//! Templates of pods, as workloads have them.

use api::minor::Minor;

use super::options::{Options, fails};
use super::{annotations, spec};
use crate::validation::{At, Errors, labels};

/// A PodTemplateSpec. Upstream tells of its labels and annotations as if they stood outside of its
/// metadata.
pub fn validate(errors: &mut Errors, template: At<'_>, options: &Options) {
    let meta = template.get("metadata");
    let pod = template.get("spec");
    metadata(errors, template, options);
    spec::validate(errors, pod, None, options);
    annotations::agree_with_fields(errors, meta, pod);
    let detail = "ephemeral containers not allowed in pod template";
    errors.deny(pod.get("ephemeralContainers"), detail);
}

/// Its labels and annotations.
pub(crate) fn metadata(errors: &mut Errors, template: At<'_>, options: &Options) {
    let meta = template.get("metadata");
    errors.renamed("metadata.labels", "labels", |errors| {
        labels::labels(errors, meta.get("labels"));
    });
    errors.renamed("metadata.annotations", "annotations", |errors| {
        labels::annotations(errors, meta.get("annotations"));
        let annotations = meta.get("annotations");
        annotations::validate(errors, annotations, template.get("spec"), options);
    });
}

/// Since 1.37 an image volume needs a reference, as in a pod, unless the old template lacks one too.
pub(crate) fn image_references(
    errors: &mut Errors,
    new: At<'_>,
    old: Option<At<'_>>,
    minor: Minor,
) {
    let check = |errors: &mut Errors, template: At<'_>| {
        let volumes = template.path(&["spec", "volumes"]).items();
        for volume in volumes.filter(|volume| volume.has("image")) {
            errors.need(volume.path(&["image", "reference"]), "");
        }
    };
    if minor >= Minor::V1_37 && !old.is_some_and(|old| fails(|errors| check(errors, old))) {
        check(errors, new);
    }
}
