//! The files of `manifests-dir` that differ between masters, and the errors of the master that applies them.

use controllers::manifests::{status_paths, warnings};

use super::leaders::first;
use crate::base::access::Cluster;
use crate::base::output::chain;

/// The warnings, for a cluster that has manifests.
pub(super) async fn ask(cluster: &Cluster) -> Vec<String> {
    let [inventory, records] = status_paths();
    let found = match tokio::try_join!(first(cluster, &inventory), first(cluster, &records)) {
        Ok((inventory, records)) => {
            warnings(&inventory.unwrap_or_default(), &records.unwrap_or_default())
        }
        Err(error) => vec![format!(
            "cannot compare the masters' copies: {}",
            chain(&error)
        )],
    };
    found
        .iter()
        .map(|warning| format!("manifests: {warning}"))
        .collect()
}
