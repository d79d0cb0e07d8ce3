//! Keeps the host's routes to the pod ranges that masters allocate to real nodes.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use ipnet::Ipv4Net;

use super::readiness::api_probe;
use crate::health::Probe;
use crate::nodes::Nodes;
use crate::{Layout, LocalError, Unit};

/// A range changes only when its Node is deleted and registers again.
pub(super) const SYNC_INTERVAL: Duration = Duration::from_secs(15);

/// The host's routes to pods.
pub(super) struct PodRoutes {
    layout: Layout,
    api: Probe,
    route: Box<dyn Fn(u16, Ipv4Net) -> io::Result<()> + Send + Sync>,
    routed: BTreeMap<u16, Ipv4Net>,
}

impl PodRoutes {
    pub(super) fn new(layout: &Layout, nodes: &Nodes) -> Result<Self, LocalError> {
        Ok(Self {
            layout: layout.clone(),
            api: api_probe(layout)?,
            route: Box::new(nodes.router()),
            routed: BTreeMap::new(),
        })
    }

    /// Adds the routes that are missing. What fails is left to the next call.
    pub(super) async fn sync(&mut self) {
        let Some(url) = self.layout.balancer() else {
            return;
        };
        for number in self.layout.real_nodes() {
            let path = format!(
                "/api/v1/nodes/{}",
                self.layout.node_name(Unit::Node(number))
            );
            let node = self.api.object(&url, &path).await;
            let mut ranges = node["spec"]["podCIDRs"].as_array().into_iter().flatten();
            if let Some(pods) = ranges.find_map(|range| range.as_str()?.parse().ok())
                && self.routed.get(&number) != Some(&pods)
                && (self.route)(number, pods).is_ok()
            {
                // The range may have been that of a deleted node.
                self.routed.retain(|_, routed| *routed != pods);
                self.routed.insert(number, pods);
            }
        }
    }
}
