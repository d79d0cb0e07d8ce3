//! One trace leads from the creation of a Deployment to its ready pod, as an OTLP collector receives it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::iter::successors;
use std::net::TcpStream;

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value::StringValue;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;
use seams::wait::blocking::within;
use serde_json::json;
use tokio::runtime::Runtime;

use super::cluster::{Cluster, IDLE, isolated};
use super::outside::{self, PASSWORD, REGISTRY, USER};
use crate::support::sink::Sink;
use crate::support::{BOUND, Kubectl, Talk, text, trireme, until};

const MASTERS: [&str; 3] = ["master-1", "master-2", "master-3"];
/// Parts of the names of spans, each an ancestor of the next.
const TO_SCHEDULER: &str = "POST /apis/apps > transaction > raft apply > sync deployment > replicasets > sync replicaset > pods > schedule";

/// The spans of one trace by their IDs, with the instance that recorded each.
struct Trace(BTreeMap<Vec<u8>, (String, Span)>);

impl Trace {
    fn received(collector: &Sink, id: u128) -> Trace {
        let mut all = BTreeMap::new();
        for body in collector.bytes() {
            for process in ExportTraceServiceRequest::decode(&body[5..])
                .unwrap()
                .resource_spans
            {
                let mut attributes = process.resource.unwrap().attributes.into_iter();
                let instance = attributes.find(|one| one.key == "service.instance.id");
                let Some(StringValue(instance)) = instance.unwrap().value.unwrap().value else {
                    panic!("a process has no name");
                };
                let spans = process.scope_spans.into_iter().flat_map(|one| one.spans);
                for span in spans.filter(|span| span.trace_id == id.to_be_bytes()) {
                    all.insert(span.span_id.clone(), (instance.clone(), span));
                }
            }
        }
        Trace(all)
    }

    /// The instances on which a chain of spans ends.
    fn ends_of(&self, chain: &str) -> BTreeSet<&str> {
        let is_end = |last: &&(String, Span)| {
            let mut ancestors =
                successors(Some(*last), |(_, span)| self.0.get(&span.parent_span_id));
            last.1.name.contains(chain.rsplit(" > ").next().unwrap())
                && chain
                    .rsplit(" > ")
                    .all(|name| ancestors.any(|(_, span)| span.name.contains(name)))
        };
        self.0
            .values()
            .filter(is_end)
            .map(|(instance, _)| &**instance)
            .collect()
    }
}

/// Waits until a chain ends on at least this many instances.
#[track_caller]
fn await_chain(collector: &Sink, id: u128, chain: &str, instances: usize) {
    within(BOUND, || {
        let trace = Trace::received(collector, id);
        let names = BTreeSet::from_iter(
            trace
                .0
                .values()
                .map(|(instance, span)| (instance, &span.name)),
        );
        (trace.ends_of(chain).len() >= instances)
            .then_some(())
            .ok_or(format!("{chain} in {names:?}"))
    });
}

/// Creates a Deployment in a sampled trace. kubectl cannot send the header, but its proxy passes it on.
fn create(kubectl: &Kubectl, id: u128) {
    let name = format!("web-{id}");
    let container = json!({
        "name": "main",
        "image": format!("{REGISTRY}/web:1"),
        "command": ["sh", "-c", IDLE],
        "env": [{"name": "KEY", "valueFrom": {"secretKeyRef": {"name": "pull", "key": ".dockerconfigjson"}}}],
        "readinessProbe": {"exec": {"command": ["true"]}, "periodSeconds": 1},
    });
    let spec = json!({"containers": [container], "imagePullSecrets": [{"name": "pull"}]});
    let template = json!({"metadata": {"labels": {"app": name}}, "spec": spec});
    let spec = json!({"selector": {"matchLabels": {"app": name}}, "template": template});
    let body = json!({"metadata": {"name": name}, "spec": spec}).to_string();
    let proxy = Talk::start(kubectl.command(&["proxy", "--port=0"]));
    let mut stream = TcpStream::connect(proxy.line().rsplit(' ').next().unwrap()).unwrap();
    let request = format!(
        "POST /apis/apps/v1/namespaces/default/deployments HTTP/1.0\r\nHost: localhost\r\n\
         traceparent: 00-{id:032x}-00000000000000aa-01\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.contains("201 Created"), "{response}");
}

#[test]
fn a_trace_leads_from_a_create_to_ready_also_across_a_failover() {
    isolated(
        "traces::a_trace_leads_from_a_create_to_ready_also_across_a_failover",
        |dir| {
            let _remote = outside::connect(dir);
            let runtime = Runtime::new().unwrap();
            let collector = Sink::start(&runtime, outside::SERVERS);
            let options = format!(
                "--masters 3 --nodes 1 --set otlp-endpoint={} --set tracing-sampling-rate-per-million=0",
                collector.url
            );
            let cluster = Cluster::start(&dir.join("cluster"), &options);
            outside::serve_registry(&cluster.dir);
            let secret = format!(
                "create secret docker-registry pull --docker-server={REGISTRY} --docker-username={USER} --docker-password={PASSWORD}"
            );
            cluster.kubectl.must(&Vec::from_iter(secret.split(' ')));

            every_hop_has_a_span(&cluster, &collector);
            the_trace_survives(&cluster, &collector, 2, "kube-scheduler", "schedule");
            the_trace_survives(
                &cluster,
                &collector,
                3,
                "kube-controller-manager",
                "sync replicaset",
            );

            assert!(!collector.bodies().concat().contains(PASSWORD));
            let objects =
                cluster
                    .kubectl
                    .must(&["get", "all,events", "-oyaml", "--show-managed-fields"]);
            assert!(
                !objects.contains("traceparent") && !objects.contains(&"0".repeat(31)),
                "{objects}"
            );
        },
    );
}

fn every_hop_has_a_span(cluster: &Cluster, collector: &Sink) {
    move_leader(cluster, "master-1");
    let follower = cluster.kubectl.with(&["--context=master-2"]);
    follower.apply(
        "apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: absent}
webhooks:
- name: absent.example.com
  clientConfig: {url: 'https://127.0.0.1:1'}
  rules: [{apiGroups: [apps], apiVersions: [v1], operations: [CREATE], resources: [deployments]}]
  failurePolicy: Ignore
  sideEffects: None
  admissionReviewVersions: [v1]",
    );
    create(&follower, 1);
    for (part, instances) in [
        ("validate > webhook absent.example.com", 1),
        ("transaction > raft forward", 1),
        ("transaction > raft replicate", 1),
        ("transaction > raft sync", 3),
        ("transaction > raft apply", 3),
    ] {
        await_chain(
            collector,
            1,
            &format!("POST /apis/apps > {part}"),
            instances,
        );
    }
    for part in [
        "mount volumes",
        "run sandbox > cri run_podsandbox",
        "start container > pull image",
        "start container > cri start_container",
        "readiness",
        "events",
        "pods/{:name}/status > sync replicaset > sync deployment > deployments/{:name}/status",
    ] {
        await_chain(
            collector,
            1,
            &format!("{TO_SCHEDULER} > bind > binding > start pod > {part}"),
            1,
        );
    }
}

/// While the pod is pending, kills the master that holds a Lease and leads the store.
fn the_trace_survives(cluster: &Cluster, collector: &Sink, id: u128, lease: &str, work: &str) {
    let holder = cluster.kubectl.path(
        &["lease", "--namespace=kube-system", lease],
        "{.spec.holderIdentity}",
    );
    let leader = holder.split('_').next().unwrap();
    move_leader(cluster, leader);
    let survivor = MASTERS.into_iter().find(|one| *one != leader).unwrap();
    let kubectl = cluster.kubectl.with(&["--context", survivor]);
    kubectl.must(&["cordon", "node-1"]);
    create(&kubectl, id);
    // A killed master loses the spans that it has not sent.
    await_chain(collector, id, TO_SCHEDULER, 1);
    await_chain(
        collector,
        id,
        "POST /apis/apps > pods/{:name}/status > raft apply",
        3,
    );

    cluster.kill(&format!("{leader}/pid"));
    kubectl.prints(&["uncordon", "node-1"], "uncordoned");
    await_chain(
        collector,
        id,
        &format!("{TO_SCHEDULER} > bind > start pod > readiness"),
        1,
    );
    await_chain(collector, id, work, 2);
    cluster.control("start", leader);
    cluster
        .kubectl
        .with(&["--context", leader])
        .prints(&["get", "--raw=/readyz"], "ok");
}

fn move_leader(cluster: &Cluster, to: &str) {
    let member = |words: &[&str]| {
        trireme(&["member"])
            .args(words)
            .arg("--data")
            .arg(&cluster.dir)
            .output()
            .unwrap()
    };
    until("the leader has moved", || {
        member(&["move-leader", to]);
        let list = text(&member(&["list"]).stdout);
        list.lines()
            .any(|line| line.contains(to) && line.contains(" leader"))
    });
}
