//! `trireme explain` on objects that are really stuck. Its advice is followed, and must help.

use std::process::{Command, Output};

use seams::wait::blocking::within;

use crate::support::{BOUND, Kubectl, succeeded, text, trireme};

const HOLD: &str = "example.com/hold";

pub(super) fn explain(kubectl: &Kubectl, line: &str) -> Output {
    let mut command = trireme(&["explain"]);
    command
        .args(line.split(' '))
        .env("KUBECONFIG", kubectl.kubeconfig());
    command.output().unwrap()
}

/// Waits until the explanation has all parts, and returns it.
#[track_caller]
pub(super) fn says(kubectl: &Kubectl, line: &str, parts: &[&str]) -> String {
    within(BOUND, || {
        let output = explain(kubectl, line);
        let said = text(&output.stdout);
        if output.status.success() && parts.iter().all(|part| said.contains(part)) {
            return Ok(said);
        }
        let errors = text(&output.stderr);
        Err(format!("explain {line} says {parts:?}:\n{said}{errors}"))
    })
}

/// Runs the first kubectl command of an explanation in a shell.
#[track_caller]
fn follow(kubectl: &Kubectl, explanation: &str) {
    let line = explanation
        .lines()
        .find(|line| line.starts_with("  kubectl "))
        .unwrap();
    // kubectl waits by name, and so for ever if a StatefulSet has replaced the pod before it looks.
    let line = &line.replace("kubectl delete ", "kubectl delete --wait=false ");
    let cache = kubectl.kubeconfig().with_file_name("kubectl-cache");
    let mut shell = Command::new("sh");
    shell
        .args(["-c", line])
        .env("KUBECONFIG", kubectl.kubeconfig())
        .env("KUBECACHEDIR", cache);
    succeeded(line, &shell.output().unwrap());
}

fn workload(kind: &str, image: &str, more: &str) -> String {
    format!(
        "apiVersion: apps/v1\nkind: {kind}\nmetadata: {{name: web}}\nspec:\n  selector: {{matchLabels: {{app: web}}}}
  template:\n    metadata: {{labels: {{app: web}}}}
    spec: {{terminationGracePeriodSeconds: 1, containers: [{{name: web, image: {image}}}]}}\n  {more}"
    )
}

pub(super) fn a_namespace_waits_for_a_custom_resource(kubectl: &Kubectl) {
    kubectl.apply(
        "apiVersion: apiextensions.k8s.io/v1\nkind: CustomResourceDefinition\nmetadata: {name: widgets.example.com}
spec:\n  group: example.com\n  scope: Namespaced\n  names: {plural: widgets, kind: Widget, shortNames: [wd]}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]",
    );
    let widget = format!(
        "apiVersion: example.com/v1\nkind: Widget\nmetadata: {{name: blue, finalizers: [{HOLD}]}}"
    );
    kubectl.must(&[
        "wait",
        "--for=condition=Established",
        "crd/widgets.example.com",
    ]);
    kubectl.feed(&["create", "--field-manager=operator", "-f", "-"], &widget);
    says(
        kubectl,
        "wd blue -n namespaces",
        &["widget.example.com/blue in namespace namespaces is not being deleted"],
    );

    kubectl.must(&[
        "delete",
        "namespace/namespaces",
        "crd/widgets.example.com",
        "--wait=false",
    ]);
    let cause = "widget.example.com/blue: finalizer example.com/hold, added by operator, has not been removed";
    says(
        kubectl,
        "crd widgets.example.com",
        &["waits for the deletion of widget.example.com/blue", cause],
    );
    says(
        kubectl,
        "widgets.example.com/blue -n namespaces -o json",
        &[r#""state":"Terminating""#, HOLD],
    );
    follow(
        kubectl,
        &says(
            kubectl,
            "ns namespaces",
            &["has been Terminating for", cause],
        ),
    );
    kubectl.is_gone("namespace/namespaces");
}

pub(super) fn a_namespace_waits_for_an_aggregated_api(kubectl: &Kubectl) {
    kubectl.must(&["create", "namespace", "aggregated"]);
    kubectl.apply(
        "apiVersion: apiregistration.k8s.io/v1\nkind: APIService\nmetadata: {name: v1.gone.example.com}
spec: {group: gone.example.com, version: v1, groupPriorityMinimum: 1, versionPriority: 1, service: {namespace: default, name: gone}}",
    );
    kubectl.shows(
        &["apiservice/v1.gone.example.com"],
        "{.status.conditions[0].status}",
        "False",
    );
    kubectl.must(&["delete", "namespace/aggregated", "--wait=false"]);
    follow(
        kubectl,
        &says(
            kubectl,
            "namespace/aggregated",
            &["the API gone.example.com/v1 is unavailable"],
        ),
    );
    kubectl.is_gone("apiservice/v1.gone.example.com");
}

pub(super) fn a_deployment_is_stuck(kubectl: &Kubectl) {
    let line = "deploy web -n deployments";
    kubectl.apply(&workload("Deployment", "web", "replicas: 2"));
    says(
        kubectl,
        line,
        &["is rolled out: 2 of 2 pods are updated, 2 are available"],
    );
    kubectl.must(&["rollout", "pause", "deployment/web"]);
    kubectl.must(&["set", "resources", "deployment/web", "--requests=cpu=1000"]);
    follow(
        kubectl,
        &says(kubectl, line, &["is stuck", "the rollout is paused"]),
    );
    says(
        kubectl,
        line,
        &[
            "is stuck: 1 of 2 pods are updated",
            "cannot be scheduled: 0/2 nodes are available: 2 Insufficient cpu",
        ],
    );
}

pub(super) fn a_rollout_has_a_timeline(kubectl: &Kubectl) {
    let line = "rollout deployment/web -n timelines";
    kubectl.apply(&workload("Deployment", "web", "minReadySeconds: 2"));
    says(
        kubectl,
        line,
        &[
            "rolled out in",
            "replicaset/web-",
            "pod/web-",
            "m minReadySeconds",
        ],
    );
    says(
        kubectl,
        "rollout deploy web -n timelines -o json",
        &[r#""state":"Complete""#, r#""notes":[]"#],
    );
    kubectl.must(&["set", "image", "deployment/web", "web=webserver:404"]);
    says(
        kubectl,
        line,
        &["has been rolling out", "p image pull", "still running"],
    );
    kubectl.must(&["rollout", "undo", "deployment/web"]);
    says(kubectl, line, &["rolled out in", "Found no pod"]);
    kubectl.must(&["delete", "deployment/web"]);

    for kind in ["StatefulSet", "DaemonSet"] {
        kubectl.apply(&workload(kind, "web", ""));
        says(
            kubectl,
            &format!("rollout {kind}/web -n timelines"),
            &["rolled out in", "pod/web-"],
        );
        kubectl.must(&["delete", kind, "web"]);
    }
    for (line, error) in [
        ("rollout web", "rollout deployment/NAME"),
        ("rollout service/web", "only Deployments"),
    ] {
        let output = explain(kubectl, line);
        assert!(!output.status.success(), "{line}");
        assert!(text(&output.stderr).contains(error), "{output:?}");
    }
}

pub(super) fn a_stateful_set_keeps_a_broken_pod(kubectl: &Kubectl) {
    let line = "sts web -n statefulsets";
    kubectl.apply(&workload("StatefulSet", "'webserver:404'", "replicas: 1"));
    says(
        kubectl,
        line,
        &["is stuck", "pod/web-0: container web is in", "ImagePull"],
    );
    says(
        kubectl,
        "pod web-0 -n statefulsets",
        &["is not ready", "ImagePull", "is bound to node-"],
    );
    kubectl.apply(&workload("StatefulSet", "web", "replicas: 1"));
    follow(
        kubectl,
        &says(kubectl, line, &["does not replace an outdated pod"]),
    );
    says(kubectl, line, &["is rolled out"]);
}

pub(super) fn a_daemon_set_lacks_a_quota(kubectl: &Kubectl) {
    kubectl.must(&["create", "quota", "one", "--hard=pods=1"]);
    kubectl.shows(&["quota/one"], "{.status.used.pods}", "0");
    kubectl.apply(&workload("DaemonSet", "web", ""));
    says(
        kubectl,
        "daemonsets.v1.apps web -n daemonsets",
        &[
            "is stuck: 1 of 2 pods",
            "FailedCreate",
            "exceeded quota: one",
        ],
    );
}

pub(super) fn objects_wait_for_others(kubectl: &Kubectl) {
    kubectl.apply(
        "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}, storageClassName: ''}",
    );
    kubectl.must(&["create", "configmap", "owner"]);
    let uid = kubectl.path(&["configmap/owner"], "{.metadata.uid}");
    kubectl.apply(&format!(
        "apiVersion: v1\nkind: Pod\nmetadata:\n  name: user\n  finalizers: [{HOLD}]
  ownerReferences: [{{apiVersion: v1, kind: ConfigMap, name: owner, uid: {uid}, blockOwnerDeletion: true}}]
spec:\n  nodeName: node-1\n  terminationGracePeriodSeconds: 0\n  containers: [{{name: c, image: web}}]
  volumes: [{{name: data, persistentVolumeClaim: {{claimName: data}}}}]"
    ));
    kubectl.must(&["delete", "pvc/data", "--wait=false"]);
    says(
        kubectl,
        "pvc data -n dependents",
        &[
            "pvc-protection waits for the deletion of pod/user",
            "pod/user: is not deleted yet",
        ],
    );
    kubectl.must(&[
        "delete",
        "configmap/owner",
        "--cascade=foreground",
        "--wait=false",
    ]);
    says(
        kubectl,
        "pod user -n dependents",
        &["has been Terminating", HOLD],
    );
    follow(
        kubectl,
        &says(
            kubectl,
            "cm owner -n dependents",
            &[
                "foregroundDeletion waits for the deletion of pod/user",
                HOLD,
            ],
        ),
    );
    kubectl.is_gone("configmap/owner");
    kubectl.is_gone("pvc/data");
}

pub(super) fn mistakes_are_named(kubectl: &Kubectl) {
    for (line, expected) in [
        (
            "gadget a",
            "the server doesn't have a resource type \"gadget\"",
        ),
        ("deployment a?b", "deployments.apps \"a?b\" not found"),
        ("deployment", "TYPE NAME or TYPE/NAME"),
        ("pod ../secrets", "invalid resource name"),
    ] {
        let output = explain(kubectl, line);
        assert!(
            !output.status.success() && text(&output.stderr).contains(expected),
            "{line}: {output:?}"
        );
    }
}

/// Waits until an object has a state and its explanation has a text.
#[track_caller]
fn is(kubectl: &Kubectl, line: &str, state: &str, part: &str) {
    let state = format!(r#""state":"{state}""#);
    says(kubectl, &format!("{line} -o json"), &[&state, part]);
}

pub(super) fn a_job_waits_for_a_claim_without_a_class(kubectl: &Kubectl) {
    kubectl.apply(
        "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: data}
spec: {storageClassName: absent, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---\napiVersion: batch/v1\nkind: Job\nmetadata: {name: once}\nspec:\n  suspend: true\n  template:
    metadata: {annotations: {hollow.trireme.io/run-for: 1s}}
    spec:\n      restartPolicy: Never\n      containers: [{name: c, image: c}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]",
    );
    let (job, claim) = ("job once -n jobs", "pvc data -n jobs");
    is(
        kubectl,
        claim,
        "Stuck",
        "StorageClass absent does not exist",
    );
    follow(kubectl, &says(kubectl, job, &["is suspended"]));
    is(kubectl, job, "Stuck", "cannot be scheduled");

    kubectl.apply(
        "apiVersion: v1\nkind: PersistentVolume\nmetadata: {name: spare}
spec: {storageClassName: absent, accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /spare}}",
    );
    is(kubectl, claim, "Healthy", "is bound to the volume spare");
    is(kubectl, job, "Healthy", "is complete");
    kubectl.must(&["delete", "job/once", "pvc/data", "--wait=false"]);
    follow(
        kubectl,
        &says(
            kubectl,
            "pv spare",
            &["was released by the claim jobs/data"],
        ),
    );
    is(
        kubectl,
        "pv spare",
        "Healthy",
        "is reserved for the claim jobs/data",
    );
}

pub(super) fn a_service_a_budget_and_an_autoscaler_lack_their_pods(kubectl: &Kubectl) {
    kubectl.apply(
        "apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec: {selector: {app: web}, ports: [{port: 80}]}
---\napiVersion: v1\nkind: Service\nmetadata: {name: typo}\nspec: {selector: {app: web}, ports: [{port: 80, targetPort: htp}]}
---\napiVersion: policy/v1\nkind: PodDisruptionBudget\nmetadata: {name: web}
spec: {minAvailable: 1, selector: {matchExpressions: [{key: app, operator: In, values: [web]}]}}
---\napiVersion: autoscaling/v2\nkind: HorizontalPodAutoscaler\nmetadata: {name: web}
spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: absent}, maxReplicas: 2}",
    );
    let (service, budget) = ("svc web -n selectors", "pdb web -n selectors");
    is(
        kubectl,
        service,
        "Unhealthy",
        "no pod matches its selector app=web",
    );
    is(
        kubectl,
        "svc kube-dns -n kube-system",
        "Unknown",
        "needs no endpoints",
    );
    is(kubectl, budget, "Pending", "matches no pod");
    kubectl.apply(&workload("ReplicaSet", "web", "replicas: 1"));
    is(kubectl, service, "Healthy", "has ready endpoints");
    is(kubectl, "svc typo -n selectors", "Unhealthy", "htp");
    is(kubectl, budget, "Stuck", "it requires every pod");
    kubectl.must(&["scale", "rs/web", "--replicas=2"]);
    is(kubectl, budget, "Healthy", r#""unreadable":[]"#);
    is(kubectl, "rs web -n selectors", "Healthy", "2 are available");
    is(
        kubectl,
        "hpa web -n selectors",
        "Stuck",
        "cannot scale Deployment absent",
    );
}

pub(super) fn a_status_cannot_control_the_terminal(kubectl: &Kubectl) {
    kubectl.prints(&["get", "serviceaccounts"], "default");
    kubectl.apply(
        "apiVersion: v1\nkind: Pod\nmetadata: {name: web}
spec: {schedulerName: absent, containers: [{name: web, image: web}]}",
    );
    let message = "a\x1b[2J\u{9b}\u{202e}\nforged";
    let condition =
        serde_json::json!({"type": "PodScheduled", "status": "False", "message": message});
    let patch = serde_json::json!({"status": {"conditions": [condition]}}).to_string();
    kubectl.must(&[
        "patch",
        "pod/web",
        "--subresource=status",
        "--patch",
        &patch,
    ]);
    says(kubectl, "pod web -n terminal", &["a [2J   forged"]);
    says(
        kubectl,
        "pod web -n terminal -o json",
        &[r"a\u001b[2J\u009b\u202e\nforged"],
    );
}
