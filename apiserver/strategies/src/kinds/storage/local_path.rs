//! Which StorageClass may replace the built-in class `local-path`: Rancher's provisioner has a class of that name.

use crate::validation::At;

/// The name of the class.
pub const NAME: &str = "local-path";
const PROVISIONER: &str = "trireme.io/local-path";

/// Whether a class has the built-in one's name and another local-path provisioner. Rancher's is
/// `rancher.io/local-path`, or `cluster.local/RELEASE-local-path-provisioner` from its chart.
pub fn is_replacement(class: At<'_>) -> bool {
    let provisioner = class.get("provisioner").str();
    has_name(class) && provisioner != PROVISIONER && provisioner.contains(NAME)
}

/// Whether a class provisions as the one that the controller creates. Any other is a user's, and is not replaced.
pub fn is_built_in(class: At<'_>) -> bool {
    has_name(class)
        && class.get("provisioner").str() == PROVISIONER
        && class.get("reclaimPolicy").str() == "Delete"
        && class.get("allowedTopologies").is_empty()
}

fn has_name(class: At<'_>) -> bool {
    class.path(&["metadata", "name"]).str() == NAME
}
