//! The fields of each resource that node agents read.
//!
//! Agents rely on the fields of a released projection, and deltas on its exact text. To add a field, add a projection
//! with a new name, and keep the old one in [`PROJECTIONS`] while its agents are supported. One without deltas may lose
//! what no supported agent reads.

use std::time::Duration;

use api::codec::json;
use api::doc::{Kind, Node};

use self::Keep::{All, Fields, Prefix, Unless, Where};

/// All that a server offers.
pub const PROJECTIONS: [&Projection; 3] = [&NODES, &SERVICES, &ENDPOINT_SLICES];

/// The inputs of routes, encryption and topology. A periodic status write changes none of them.
pub const NODES: Projection = Projection {
    name: "nodes.v1",
    group: "",
    resource: "nodes",
    pause_max: None,
    has_deltas: false,
    keep: Fields(&[
        ("metadata", NODE_METADATA),
        ("spec", NODE_SPEC),
        ("status", NODE_STATUS),
    ]),
};
const NODE_METADATA: Keep = Fields(&[
    ("name", All),
    ("uid", All),
    ("creationTimestamp", All),
    ("deletionTimestamp", All),
    ("labels", NODE_LABELS),
    ("annotations", NODE_ANNOTATIONS),
]);
const NODE_LABELS: Keep = Fields(&[
    ("topology.kubernetes.io/region", All),
    ("topology.kubernetes.io/zone", All),
]);
const NODE_ANNOTATIONS: Keep = Fields(&[
    ("trireme.io/cluster-cidr", All),
    ("trireme.io/pod-encryption", All),
    ("trireme.io/private-address", All),
    ("trireme.io/wireguard-endpoint", All),
    ("trireme.io/wireguard-key", All),
    ("trireme.io/wireguard-problem", All),
]);
const NODE_SPEC: Keep = Fields(&[
    ("podCIDR", All),
    ("podCIDRs", All),
    (
        "taints",
        Where("key", "ToBeDeletedByClusterAutoscaler", &All),
    ),
]);
const NODE_STATUS: Keep = Fields(&[
    ("addresses", All),
    (
        "conditions",
        Where("type", "Ready", &Fields(&[("type", All), ("status", All)])),
    ),
    ("nodeInfo", Fields(&[("containerRuntimeVersion", All)])),
]);

/// The inputs of the service proxy, DNS, announcements and Service variables.
pub const SERVICES: Projection = Projection {
    name: "services.v1",
    group: "",
    resource: "services",
    // A container gets its Service variables only once.
    pause_max: Some(Duration::from_millis(30)),
    has_deltas: false,
    keep: Fields(&[
        ("metadata", SERVICE_METADATA),
        ("spec", All),
        ("status", All),
    ]),
};
const SERVICE_METADATA: Keep = Fields(&[
    ("name", All),
    ("namespace", All),
    ("uid", All),
    ("creationTimestamp", All),
    ("deletionTimestamp", All),
    ("labels", SERVICE_LABELS),
    ("annotations", SERVICE_ANNOTATIONS),
]);
const SERVICE_LABELS: Keep = Fields(&[
    ("service.kubernetes.io/headless", All),
    ("service.kubernetes.io/service-proxy-name", All),
]);
const SERVICE_ANNOTATIONS: Keep = Fields(&[
    ("lb.trireme.io/announced-by", OBJECT_NAME),
    ("lb.trireme.io/forwards-for", OBJECT_NAME),
]);
/// Any tenant can put 256 KiB there. One more than the longest name, so that a cut value names no object.
const OBJECT_NAME: Keep = Prefix(254);

/// The inputs of the service proxy and DNS.
pub const ENDPOINT_SLICES: Projection = Projection {
    name: "endpointslices.v1",
    group: "discovery.k8s.io",
    resource: "endpointslices",
    pause_max: None,
    has_deltas: true,
    keep: Fields(&[
        ("metadata", SLICE_METADATA),
        ("endpoints", ENDPOINT),
        ("addressType", All),
        ("ports", All),
    ]),
};
const SLICE_METADATA: Keep = Fields(&[
    ("name", All),
    ("namespace", All),
    ("uid", All),
    ("labels", SLICE_LABELS),
    (
        "annotations",
        Fields(&[("endpoints.kubernetes.io/last-change-trigger-time", All)]),
    ),
]);
const SLICE_LABELS: Keep = Fields(&[
    ("kubernetes.io/service-name", All),
    ("service.kubernetes.io/headless", All),
]);
const ENDPOINT: Keep = Fields(&[
    ("addresses", All),
    ("conditions", ENDPOINT_CONDITIONS),
    ("hostname", All),
    ("hints", All),
    ("nodeName", All),
]);
const ENDPOINT_CONDITIONS: Keep = Fields(&[
    ("ready", Unless(true)),
    ("serving", Unless(true)),
    ("terminating", Unless(false)),
]);

/// A versioned subset of the fields of one resource.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct Projection {
    /// Identifies the fields and the wire format.
    pub name: &'static str,
    /// The resource's API group.
    pub group: &'static str,
    /// The resource's plural name.
    pub resource: &'static str,
    /// Limits the pause between deliveries, if changes must not arrive much later than the next pod. It is no part of
    /// the protocol.
    pub pause_max: Option<Duration>,
    /// Whether changes are deltas, for which a client keeps the text of every object.
    pub has_deltas: bool,
    pub(crate) keep: Keep,
}

/// The part of a value to keep. A rule for a list applies to each item.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) enum Keep {
    All,
    /// These fields, in this order.
    Fields(&'static [(&'static str, Keep)]),
    /// So many characters of a string.
    Prefix(usize),
    /// Objects in which a field has a value.
    Where(&'static str, &'static str, &'static Keep),
    /// A boolean, unless its absence means the same.
    Unless(bool),
}

impl Projection {
    /// The `Accept` header that requests it. Servers that do not know the name respond with plain JSON.
    pub fn accept(&self) -> String {
        format!("application/json;{}={}", crate::PARAMETER, self.name)
    }

    /// A pause, shortened to [`Self::pause_max`].
    pub fn limit(&self, pause: Duration) -> Duration {
        self.pause_max.unwrap_or(pause).min(pause)
    }

    /// The kept fields as compact JSON, with `metadata` first and without `resourceVersion`.
    pub fn apply(&self, object: Node<'_>) -> String {
        let mut out = Vec::new();
        self.keep.write(object, &mut out);
        String::from_utf8_lossy(&out).into_owned()
    }
}

impl Keep {
    /// Returns whether anything of the value was kept.
    fn write(&self, value: Node<'_>, out: &mut Vec<u8>) -> bool {
        match self {
            Unless(default) if value.as_bool() == Some(*default) => false,
            All | Unless(_) => {
                json::write(value, out);
                true
            }
            Prefix(length) => {
                let text = value.as_str().unwrap_or_default();
                json::write_string(&String::from_iter(text.chars().take(*length)), out);
                true
            }
            _ if value.kind() == Kind::List => {
                write_children(*b"[]", value.children().map(|item| (item, self)), out)
            }
            Where(field, wanted, keep) => value.text(&[field]) == *wanted && keep.write(value, out),
            Fields(fields) => {
                let kept = fields
                    .iter()
                    .filter_map(|(name, keep)| Some((value.get(name)?, keep)));
                write_children(*b"{}", kept, out)
            }
        }
    }
}

fn write_children<'a>(
    [open, close]: [u8; 2],
    children: impl Iterator<Item = (Node<'a>, &'a Keep)>,
    out: &mut Vec<u8>,
) -> bool {
    let mut has_any = false;
    out.push(open);
    for (child, keep) in children {
        let start = out.len();
        if has_any {
            out.push(b',');
        }
        if open == b'{' {
            json::write_string(child.key(), out);
            out.push(b':');
        }
        match keep.write(child, out) {
            true => has_any = true,
            false => out.truncate(start),
        }
    }
    out.push(close);
    has_any
}
