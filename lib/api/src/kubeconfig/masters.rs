//! The other masters of a context's cluster, for failover. A kubeconfig has one server per entry, so Trireme writes
//! an entry for each master and recognises it by its name. A shared CA alone proves nothing: separate clusters may
//! have the same one.

use super::Kubeconfig;
use super::file::Cluster;
use crate::config::ConfigError;

/// The entries of `trireme dev`: the load balancer's name, and the prefix before each master's number.
const LOCAL_CLUSTERS: [(&str, &str); 2] = [
    ("trireme", "master-"),
    ("trireme-dev", "trireme-dev-master-"),
];

/// An API server that a kubeconfig names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Server {
    /// The name of the cluster's entry.
    pub name: String,
    /// Where it is.
    pub url: String,
}

/// The name of the entry for another master of a cluster.
pub fn master_entry(cluster: &str, url: &str) -> String {
    format!("{cluster}@{url}")
}

impl Kubeconfig {
    /// The entry of a context's cluster, then the entries that Trireme wrote for the cluster's other masters.
    ///
    /// # Errors
    ///
    /// If the context or its cluster is missing.
    pub fn servers(&self, context: Option<&str>) -> Result<Vec<Server>, ConfigError> {
        let (context, cluster) = self.select(context)?;
        let own = &context.cluster;
        let alike = self.clusters.iter();
        let alike =
            Vec::from_iter(alike.filter(|(name, other)| name != own && is_alike(cluster, other)));
        // Earlier releases named an entry by its URL alone, and left no other cluster of the same CA in the file.
        let is_only_cluster = alike.iter().all(|(name, other)| *name == other.server);
        let is_used = |name: &String| {
            self.contexts
                .iter()
                .any(|(_, context)| context.cluster == *name)
        };
        let is_local = |name: &str| {
            LOCAL_CLUSTERS.iter().any(|(balancer, prefix)| {
                let is_member = |name: &str| {
                    let number = name.strip_prefix(prefix);
                    name == *balancer || number.is_some_and(|number| number.parse::<u16>().is_ok())
                };
                let has_balancer =
                    own == balancer || alike.iter().any(|(name, _)| name == balancer);
                has_balancer && is_member(own) && is_member(name)
            })
        };
        let masters = alike.iter().filter(|(name, other)| {
            *name == master_entry(own, &other.server)
                || (is_only_cluster && !is_used(name))
                || is_local(name)
        });
        let all = [(own, cluster)]
            .into_iter()
            .chain(masters.map(|(name, other)| (name, other)));
        let server = |(name, cluster): (&String, &Cluster)| Server {
            name: name.clone(),
            url: cluster.server.clone(),
        };
        Ok(all.map(server).collect())
    }
}

/// Whether two entries have a CA and differ in nothing but the server.
fn is_alike(own: &Cluster, other: &Cluster) -> bool {
    let mut moved = other.clone();
    moved.server.clone_from(&own.server);
    let has_ca =
        !own.certificate_authority.is_empty() || !own.certificate_authority_data.0.is_empty();
    has_ca && moved == *own
}
