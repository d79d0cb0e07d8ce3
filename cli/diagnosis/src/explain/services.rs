//! Why a Service has no endpoints or no external address. It sends no traffic.

use serde_json::Value;

use super::conditions::last_warning;
use super::facts::{Facts, Object, items, text};
use super::pods;
use super::related::label_selector;
use super::report::{Finding, Report, State};

pub(super) fn report(facts: &Facts) -> Report {
    let service = &facts.subject;
    let report = |state, summary: &str, findings| Report::new(service, state, summary, findings);
    if service.spec()["type"] == "ExternalName" {
        let name = text(&service.spec()["externalName"]);
        return report(
            State::Unknown,
            &format!("is a DNS alias of {name}, whose health is unknown"),
            Vec::new(),
        );
    }
    let mut findings = pods::findings(pods::delays(facts, facts.pods()));
    let lacks_address = service.spec()["type"] == "LoadBalancer"
        && items(&service.status()["loadBalancer"]["ingress"]).is_empty();
    if lacks_address {
        let advice = match service.spec()["loadBalancerClass"]
            == controllers::cloud::node_addresses::CLASS
        {
            true => {
                "Its class works only in kube-system, and publishes the addresses of nodes that can serve it."
            }
            false => {
                "The cluster needs a free address in the masters' load-balancer-pools, or another load balancer controller."
            }
        };
        findings.push(
            Finding::new(service, "no load balancer has assigned it an address").advise(advice),
        );
        findings.extend(last_warning(facts, service));
    }
    if !facts.has_all("EndpointSlice") {
        return report(
            State::Unknown,
            "has unreadable endpoints, so its health is unknown",
            findings,
        );
    }
    let slices = facts.of_kind("EndpointSlice");
    let serving = Vec::from_iter(
        slices.filter(|slice| items(&slice.value["endpoints"]).iter().any(is_ready)),
    );
    if serving.is_empty() && is_node_dns(service) {
        let summary =
            "needs no endpoints while the node agents serve DNS; whether they do is unknown";
        return report(State::Unknown, summary, findings);
    }
    if serving.is_empty() {
        findings.extend(without_pods(facts));
        return report(State::Unhealthy, "has no ready endpoints", findings);
    }
    let ports = items(&service.spec()["ports"]).iter();
    let unserved =
        Vec::from_iter(ports.filter(|port| !serving.iter().any(|slice| has_port(slice, port))));
    findings.extend(unserved.iter().map(|port| {
        Finding::new(
            service,
            format!(
                "no ready endpoint has the target port {} of port {}",
                port["targetPort"], port["port"]
            ),
        )
    }));
    if !unserved.is_empty() {
        report(State::Unhealthy, "has a port without endpoints", findings)
    } else if lacks_address {
        report(
            State::Pending,
            "has ready endpoints, but no external address",
            findings,
        )
    } else {
        report(State::Healthy, "has ready endpoints", findings)
    }
}

/// The built-in Service on whose address every node agent listens.
pub(super) fn is_node_dns(service: &Object) -> bool {
    service.namespace() == Some("kube-system")
        && service.name() == "kube-dns"
        && label_selector(service).is_none()
}

/// An absent condition means true. With `publishNotReadyAddresses`, only `serving` follows the pod.
fn is_ready(endpoint: &Value) -> bool {
    endpoint["conditions"]["ready"] != false && endpoint["conditions"]["serving"] != false
}

fn has_port(slice: &Object, port: &Value) -> bool {
    let mut ports = items(&slice.value["ports"]).iter();
    ports.any(|one| text(&one["name"]) == text(&port["name"]))
}

fn without_pods(facts: &Facts) -> Option<Finding> {
    let service = &facts.subject;
    let reason = match label_selector(service) {
        None => "it has no selector, so its EndpointSlices must come from elsewhere".to_string(),
        Some(selector) if facts.has_all("Pod") && facts.pods().next().is_none() => {
            format!("no pod matches its selector {selector}")
        }
        Some(_) => return None,
    };
    Some(Finding::new(service, reason))
}
