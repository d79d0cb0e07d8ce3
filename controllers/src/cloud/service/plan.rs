//! Which Services have load balancers, when they have to be looked at, and which nodes serve them.

use client::View;
use k8s_openapi::api::core::v1::{Service, ServiceSpec, Taint};

use crate::node::{EXCLUDE_BALANCERS_LABEL, Node};
use crate::note::Note;
use crate::service_endpoints::spec_of;

/// Keeps a Service until its load balancer is gone.
pub const FINALIZER: &str = "service.kubernetes.io/load-balancer-cleanup";
/// The taint of nodes that an autoscaler is about to remove.
const TO_BE_DELETED: &str = "ToBeDeletedByClusterAutoscaler";

/// What a Service needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Nothing.
    Nothing,
    /// A load balancer.
    Ensure,
    /// That its load balancer goes.
    Remove,
}

/// Whether a Service wants a load balancer of this place.
pub fn wants(service: &Service, class: Option<&str>) -> bool {
    let spec = spec_of(service);
    let wanted = spec.load_balancer_class.as_deref();
    spec.type_.as_deref() == Some("LoadBalancer") && (wanted.is_none() || wanted == class)
}

/// Whether a Service is kept for its load balancer.
pub fn is_held(service: &Service) -> bool {
    let finalizers = service.metadata.finalizers.as_deref().unwrap_or_default();
    finalizers.iter().any(|finalizer| finalizer == FINALIZER)
}

/// What a Service needs.
pub fn step(service: &Service, class: Option<&str>) -> Step {
    let is_balanced = spec_of(service).type_.as_deref() == Some("LoadBalancer");
    if is_held(service) && (service.metadata.deletion_timestamp.is_some() || !is_balanced) {
        Step::Remove
    } else if wants(service, class) && service.metadata.deletion_timestamp.is_none() {
        Step::Ensure
    } else {
        Step::Nothing
    }
}

/// Whether a change of a Service means that its load balancer has to be looked at, and what to say
/// about it. Annotations of this prefix are our own.
pub fn change(
    old: &Service,
    new: &Service,
    class: Option<&str>,
    own: &str,
) -> (bool, Option<Note>) {
    let (was, is) = (wants(old, class), wants(new, class));
    if !was && !is {
        return (is_held(new), None);
    }
    let note = difference(old, new, was != is);
    if note.is_some() {
        return (true, note);
    }
    let (a, b) = (spec_of(old), spec_of(new));
    let annotations = |service: &Service| {
        let mut all = service.metadata.annotations.clone().unwrap_or_default();
        all.retain(|key, _| !key.starts_with(own));
        all
    };
    let is_changed = a.ports != b.ports
        || a.external_ips != b.external_ips
        || a.session_affinity != b.session_affinity
        || a.session_affinity_config != b.session_affinity_config
        || a.ip_families != b.ip_families
        || annotations(old) != annotations(new)
        || step(old, class) != step(new, class);
    (is_changed, None)
}

/// The first difference of which users are told.
fn difference(old: &Service, new: &Service, is_other_type: bool) -> Option<Note> {
    let (a, b) = (spec_of(old), spec_of(new));
    let arrow = |from: &str, to: &str| format!("{from} -> {to}");
    let change = |text: fn(&ServiceSpec) -> String| {
        let (from, to) = (text(a), text(b));
        (from != to).then(|| arrow(&from, &to))
    };
    let messages = [
        (
            "Type",
            is_other_type.then(|| arrow(&text(&a.type_), &text(&b.type_))),
        ),
        (
            "LoadBalancerSourceRanges",
            change(|spec| format!("[{}]", list(&spec.load_balancer_source_ranges).join(" "))),
        ),
        (
            "LoadbalancerIP",
            change(|spec| text(&spec.load_balancer_ip)),
        ),
        ("ExternalIP", external_ips(a, b)),
        (
            "UID",
            (old.uid() != new.uid()).then(|| arrow(old.uid(), new.uid())),
        ),
        (
            "ExternalTrafficPolicy",
            change(|spec| text(&spec.external_traffic_policy)),
        ),
        (
            "HealthCheckNodePort",
            change(|spec| spec.health_check_node_port.unwrap_or_default().to_string()),
        ),
    ];
    let mut notes = messages
        .into_iter()
        .filter_map(|(reason, message)| Some(Note::normal(reason, message?)));
    notes.next()
}

fn text(text: &Option<String>) -> String {
    text.clone().unwrap_or_default()
}

fn list(list: &Option<Vec<String>>) -> &[String] {
    list.as_deref().unwrap_or_default()
}

/// What is told of other addresses.
fn external_ips(old: &ServiceSpec, new: &ServiceSpec) -> Option<String> {
    let (old, new) = (list(&old.external_ips), list(&new.external_ips));
    if old.len() != new.len() {
        return Some(format!("Count: {} -> {}", old.len(), new.len()));
    }
    let added = new.iter().find(|ip| !old.contains(ip))?;
    Some(format!("Added: {added}"))
}

/// Whether load balancers may send to a node. Whether it is ready they find out by themselves: when nobody
/// hears of any node, their traffic goes on.
pub fn serves(node: &Node) -> bool {
    let goes = |taint: &Taint| taint.key == TO_BE_DELETED;
    node.metadata.deletion_timestamp.is_none()
        && !node.has_label(EXCLUDE_BALANCERS_LABEL)
        && !node.spec.taints.iter().any(goes)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn service(metadata: Value, spec: Value) -> Service {
        client::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
    }

    #[test]
    fn who_has_a_load_balancer() {
        let going = "2026-01-01T00:00:00Z";
        let held = json!({"finalizers": [FINALIZER]});
        let balanced = json!({"type": "LoadBalancer"});
        for (metadata, spec, wanted) in [
            (json!({}), json!({"type": "ClusterIP"}), Step::Nothing),
            (json!({}), balanced.clone(), Step::Ensure),
            (held.clone(), balanced.clone(), Step::Ensure),
            (held, json!({"type": "NodePort"}), Step::Remove),
            (
                json!({"finalizers": [FINALIZER], "deletionTimestamp": going}),
                balanced.clone(),
                Step::Remove,
            ),
            (json!({"deletionTimestamp": going}), balanced, Step::Nothing),
            (
                json!({}),
                json!({"type": "LoadBalancer", "loadBalancerClass": "mine"}),
                Step::Ensure,
            ),
            (
                json!({}),
                json!({"type": "LoadBalancer", "loadBalancerClass": "other"}),
                Step::Nothing,
            ),
        ] {
            assert_eq!(
                step(&service(metadata.clone(), spec.clone()), Some("mine")),
                wanted,
                "{metadata} {spec}"
            );
        }
    }

    #[test]
    fn changes_that_matter_are_told() {
        let with = |change: Value| {
            let mut spec = json!({"type": "LoadBalancer"});
            for (key, value) in change.as_object().unwrap() {
                spec[key] = value.clone();
            }
            service(json!({}), spec)
        };
        let told = |old: Value, new: Value| change(&with(old), &with(new), None, "lb/");
        let note =
            |reason: &'static str, message: &str| (true, Some(Note::normal(reason, message)));
        assert_eq!(told(json!({}), json!({})), (false, None));
        assert_eq!(
            told(json!({"type": "ClusterIP"}), json!({})),
            note("Type", "ClusterIP -> LoadBalancer")
        );
        assert_eq!(
            told(json!({}), json!({"loadBalancerIP": "1.2.3.4"})),
            note("LoadbalancerIP", " -> 1.2.3.4")
        );
        assert_eq!(
            told(
                json!({"loadBalancerSourceRanges": ["10.0.0.0/8"]}),
                json!({})
            ),
            note("LoadBalancerSourceRanges", "[10.0.0.0/8] -> []")
        );
        assert_eq!(
            told(json!({"externalIPs": ["1.1.1.1"]}), json!({})),
            note("ExternalIP", "Count: 1 -> 0")
        );
        assert_eq!(
            told(
                json!({"externalTrafficPolicy": "Cluster"}),
                json!({"externalTrafficPolicy": "Local"})
            ),
            note("ExternalTrafficPolicy", "Cluster -> Local")
        );
        assert_eq!(
            told(json!({}), json!({"ports": [{"port": 1}]})),
            (true, None)
        );
        let annotated = |key: &str| {
            service(
                json!({"annotations": {key: "x"}}),
                json!({"type": "LoadBalancer"}),
            )
        };
        assert!(
            !change(&with(json!({})), &annotated("lb/x"), None, "lb/").0,
            "our own"
        );
        assert!(change(&with(json!({})), &annotated("x"), None, "lb/").0);
    }

    #[test]
    fn nodes_serve_unless_they_are_left_out() {
        let node = |metadata: Value, taints: Value| -> bool {
            let unknown = json!({"conditions": [{"type": "Ready", "status": "Unknown"}]});
            let node = json!({"metadata": metadata, "spec": {"taints": taints}, "status": unknown});
            serves(&client::from_value(node).unwrap())
        };
        assert!(node(json!({}), json!([])));
        let excluded = json!({"labels": {EXCLUDE_BALANCERS_LABEL: ""}});
        assert!(!node(excluded, json!([])));
        let going = json!({"deletionTimestamp": "2026-01-01T00:00:00Z"});
        assert!(!node(going, json!([])));
        let taint = json!([{"key": TO_BE_DELETED, "effect": "NoSchedule"}]);
        assert!(!node(json!({}), taint));
    }
}
