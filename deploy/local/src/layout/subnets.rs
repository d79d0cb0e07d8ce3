//! The address ranges of a cluster with real nodes. The host routes to all of them, so they must
//! differ from those of other clusters and from the host's own networks.

use std::net::Ipv4Addr;

use deploy::config::values::text;
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

/// The number of clusters with real nodes that one machine can run at a time.
const CLUSTERS_MAX: u8 = 12;

/// The address ranges of a cluster with real nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Subnets {
    /// The bridge, with the host and the nodes.
    #[serde(with = "text")]
    pub nodes: Ipv4Net,
    /// All pods.
    #[serde(with = "text")]
    pub pods: Ipv4Net,
    /// All Services.
    #[serde(with = "text")]
    pub services: Ipv4Net,
}

impl Subnets {
    /// The disjoint ranges to choose from. The first has the default pod and Service ranges.
    pub(super) fn candidates() -> impl Iterator<Item = Subnets> {
        let net = |b, c, prefix| Ipv4Net::new_assert(Ipv4Addr::new(10, b, c, 0), prefix);
        (0..CLUSTERS_MAX).map(move |index| Subnets {
            nodes: net(243, index, 24),
            pods: net(244 + index, 0, 16),
            services: match index {
                0 => net(96, 0, 12),
                _ => net(111 + index, 0, 16),
            },
        })
    }

    /// The first of the host's routes that leads into one of the ranges. Wider routes, such as the
    /// default route, lose to the cluster's and do not conflict.
    pub(crate) fn conflict(&self, routes: &[Ipv4Net]) -> Option<Ipv4Net> {
        let ranges = [self.nodes, self.pods, self.services];
        let conflicts = |route: &Ipv4Net| ranges.iter().any(|range| range.contains(route));
        routes.iter().copied().find(conflicts)
    }

    /// The host's address on the bridge.
    pub fn gateway(&self) -> Ipv4Addr {
        nth(self.nodes, 1)
    }

    /// The address of a node, counted from 1.
    pub fn node(&self, number: u16) -> Ipv4Addr {
        nth(self.nodes, 10 + u32::from(number))
    }

    /// The address of the Service `kubernetes`.
    pub(super) fn api_service(&self) -> Ipv4Addr {
        nth(self.services, 1)
    }
}

fn nth(range: Ipv4Net, offset: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(range.network().to_bits().wrapping_add(offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn candidates_are_disjoint() {
        for one in Subnets::candidates() {
            for other in Subnets::candidates().filter(|other| *other != one) {
                let routes = [other.nodes, other.pods, other.services];
                assert_eq!(one.conflict(&routes), None, "{one:?}");
            }
        }
    }

    #[test]
    fn only_routes_into_a_range_conflict() {
        let first = Subnets::candidates().next().unwrap();
        let route = |text: &str| text.parse::<Ipv4Net>().unwrap();
        assert_eq!(first.conflict(&[route("10.0.0.0/8")]), None);
        let lan = route("10.100.3.0/24");
        assert_eq!(first.conflict(&[route("0.0.0.0/0"), lan]), Some(lan));
    }
}
