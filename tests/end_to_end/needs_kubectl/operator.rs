//! An operator that is written with kube's `Controller` keeps reconciling while masters are killed.

use std::sync::Arc;
use std::time::Duration;

use client::Identity;
use client::remote::{Config, Remote};
use futures::StreamExt;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube::runtime::controller::Action;
use kube::runtime::{Controller, watcher};
use kube::{Api, ResourceExt};
use seams::Seams;
use serde_json::json;
use tokio::runtime::Runtime;

use crate::support::{Dev, must, until};

const CRD: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: counters.example.com}
spec:
  group: example.com
  scope: Cluster
  names: {kind: Counter, plural: counters}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec: {type: object, properties: {value: {type: integer, default: 0}}}
          status: {type: object, properties: {value: {type: integer}}}
";
const COUNTER: &str =
    "{apiVersion: example.com/v1, kind: Counter, metadata: {name: one}, spec: {}}";

/// Copies `spec.value` to the status.
async fn reconcile(
    counter: Arc<DynamicObject>,
    counters: Arc<Api<DynamicObject>>,
) -> kube::Result<Action> {
    let status = Patch::Merge(json!({"status": {"value": counter.data["spec"]["value"]}}));
    counters
        .patch_status(&counter.name_any(), &PatchParams::default(), &status)
        .await?;
    Ok(Action::await_change())
}

#[test]
fn an_operator_reconciles_while_masters_are_killed() {
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::of_apis(dir.path());
    let kubectl = dev.kubectl();
    kubectl.feed(&["create", "-f", "-"], CRD);
    kubectl.feed(&["create", "-f", "-"], &format!("---\n{COUNTER}"));

    let runtime = Runtime::new().unwrap();
    let _inside = runtime.enter();
    let seams = Seams::real();
    let tasks = seams.tasks();
    let config = Config::kubeconfig(&dev.dir.join("kubeconfig"), None, &*seams.disk).unwrap();
    let access = Remote::access("operator", &config, &seams, &tasks).unwrap();
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("example.com", "v1", "Counter"));
    let counters = Api::all_with(access.client(&Identity::Component, None), &resource);
    let controller = Controller::new_with(counters.clone(), watcher::Config::default(), resource);
    let retry = |_, _: &_, _| Action::requeue(Duration::from_millis(200));
    runtime.spawn(controller.run(reconcile, retry, Arc::new(counters)).count());
    kubectl.shows(&["counter", "one"], "{.status.value}", "0");

    for master in 1..=3 {
        dev.kill(master);
        let patch = json!({"spec": {"value": master}}).to_string();
        until("the spec is changed", || {
            kubectl.succeeds(&["patch", "counter", "one", "--type=merge", "-p", &patch])
        });
        kubectl.shows(&["counter", "one"], "{.status.value}", &master.to_string());
        must(&[
            "dev",
            "start",
            &format!("master-{master}"),
            "--data",
            dev.data(),
        ]);
    }
    dev.stop();
}
