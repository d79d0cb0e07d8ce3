//! Fixtures of the unit tests and the suite: API objects, and network namespaces with real rules and traffic.
#![allow(dead_code, reason = "each test binary uses a part")]

pub(crate) mod firewalls;
mod host;
mod site;

use client::transport::{Transport, transport};
use serde_json::{Value, json};

pub(crate) use self::host::Host;
pub(crate) use self::site::{Node, Pod, Site};

pub(crate) const SERVICE_CIDRS: &str = "/apis/networking.k8s.io/v1/servicecidrs";
pub(crate) const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";

/// An API on which every request fails.
pub(crate) fn no_master() -> Transport {
    transport(tower::service_fn(|_| async {
        Err::<http::Response<kube::client::Body>, _>(std::io::Error::other("no master"))
    }))
}

/// A Service in `default` with the port `http` (80/TCP), and with `spec` on top.
pub(crate) fn service_json(name: &str, spec: Value) -> Value {
    let mut service = json!({
        "metadata": { "name": name, "namespace": "default" },
        "spec": { "ports": [{ "name": "http", "port": 80 }] },
    });
    for (field, value) in spec.as_object().unwrap() {
        service["spec"][field] = value.clone();
    }
    service
}

/// An EndpointSlice in `default` with port 8080 as `http` (TCP), `echo` (UDP) and `sctp`.
pub(crate) fn slice_json(service: &str, endpoints: &[Value]) -> Value {
    let is_v6 = |endpoint: &Value| endpoint["addresses"][0].as_str().unwrap().contains(':');
    let family = if endpoints.iter().any(is_v6) { 6 } else { 4 };
    json!({
        "metadata": {
            "name": format!("{service}-{family}"),
            "namespace": "default",
            "labels": { "kubernetes.io/service-name": service },
        },
        "addressType": format!("IPv{family}"),
        "ports": [
            { "name": "http", "port": 8080 },
            { "name": "echo", "port": 8080, "protocol": "UDP" },
            { "name": "sctp", "port": 8080, "protocol": "SCTP" },
        ],
        "endpoints": endpoints,
    })
}

/// A ready endpoint.
pub(crate) fn endpoint(address: impl ToString, node: &str) -> Value {
    json!({ "addresses": [address.to_string()], "nodeName": node })
}
