//! Extended resources container by container: where a device class serves one, each container gets
//! devices of its own.

use super::RawSpec;
use crate::views::{is_extended, units};

/// The resource by which devices of a class can be asked for: this and the name of the class.
pub const OF_CLASS: &str = "deviceclass.resource.kubernetes.io/";

/// What one container asks for of a resource that devices may serve.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Extended {
    /// The resource.
    pub resource: String,
    /// How many.
    pub count: i64,
    /// The container.
    pub container: String,
    /// Its place among init containers and containers.
    pub at: usize,
    /// An init container that ends before the next one starts.
    pub is_brief: bool,
    /// What upstream calls a request for it in a claim.
    pub request: String,
}

/// In the order of containers.
pub(super) fn extended(spec: &RawSpec) -> Box<[Extended]> {
    let inits = spec.init_containers.len();
    let containers = spec.init_containers.iter().chain(&spec.containers);
    let of_all = containers.enumerate().flat_map(|(at, container)| {
        let requests = container.resources.requests.iter().enumerate();
        requests.filter_map(move |(nth, (resource, quantity))| {
            let may_be_devices = is_extended(resource) || resource.starts_with(OF_CLASS);
            let count = units(quantity);
            (may_be_devices && count > 0).then(|| Extended {
                resource: resource.clone(),
                count,
                container: container.name.clone(),
                at,
                is_brief: at < inits && !container.is_sidecar(),
                request: format!("container-{at}-request-{nth}"),
            })
        })
    });
    of_all.collect()
}
