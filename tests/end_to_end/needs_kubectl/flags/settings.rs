//! A master with settings that differ from the defaults, and what each one changes.

use std::time::Duration;

use super::status_code;
use crate::support::stories::tell;
use crate::support::{Dev, Kubectl, port_base};

const SETTINGS: [&str; 11] = [
    "service-node-port-range=8000+1",
    "api-audiences=first,second",
    "enable-admission-plugins=AlwaysPullImages,DenyServiceExternalIPs,ExtendedResourceToleration,\
     LimitPodHardAntiAffinityTopology,OwnerReferencesPermissionEnforcement,PodNodeSelector",
    "disable-admission-plugins=DefaultTolerationSeconds",
    "allow-privileged=false",
    "enable-bootstrap-token-auth=false",
    "feature-gates=MutatingAdmissionPolicy=false",
    "runtime-config=autoscaling/v1=false,v1/podtemplates=false",
    "tls-cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "event-ttl=2s",
    "node-monitor-grace-period=1s",
];

const CREATE: [&str; 3] = ["create", "-f", "-"];

#[test]
fn each_setting_has_its_effect() {
    let dir = tempfile::tempdir().unwrap();
    let base = port_base().to_string();
    let mut options = vec!["--masters", "1", "--port-base", &base];
    options.extend(SETTINGS.iter().flat_map(|setting| ["--set", setting]));
    let dev = Dev::run(dir.path(), &options);
    tell(
        &dev.kubectl(),
        &[
            ("nodes", a_silent_node_is_noticed_sooner),
            ("events", events_expire),
            ("services", services_are_restricted),
            ("tokens", tokens_need_an_audience),
            ("pods", pods_are_changed_and_rejected),
            ("owners", owner_references_need_permissions),
            ("apis", disabled_apis_are_not_served),
            ("tls", only_the_listed_cipher_suite_is_accepted),
        ],
    );
    dev.stop();
}

fn a_silent_node_is_noticed_sooner(kubectl: &Kubectl) {
    kubectl.apply("apiVersion: v1\nkind: Node\nmetadata: {name: silent}\nstatus: {conditions: [{type: Ready, status: 'True'}]}");
    // The default is 50 s.
    let ready = r#"{.status.conditions[?(@.type=="Ready")].status}"#;
    kubectl.shows_within(Duration::from_secs(45), &["node/silent"], ready, "Unknown");
}

fn events_expire(kubectl: &Kubectl) {
    kubectl.feed(
        &CREATE,
        "apiVersion: v1\nkind: Event\nmetadata: {name: e}\ninvolvedObject: {namespace: events}",
    );
    kubectl.is_gone("event/e");
}

fn services_are_restricted(kubectl: &Kubectl) {
    let service = |spec: &str| {
        format!("apiVersion: v1\nkind: Service\nmetadata: {{name: s}}\nspec: {{{spec}}}")
    };
    let why = kubectl.feed_refused(
        &CREATE,
        &service("type: NodePort, ports: [{port: 80, nodePort: 30000}]"),
    );
    assert!(
        why.contains("The range of valid ports is 8000-8001"),
        "{why}"
    );
    let why = kubectl.feed_refused(
        &CREATE,
        &service("externalIPs: [192.0.2.1], ports: [{port: 80}]"),
    );
    assert!(
        why.contains("Use of external IPs is denied by admission control"),
        "{why}"
    );
    kubectl.feed(&CREATE, &service("type: NodePort, ports: [{port: 80}]"));
    let port = kubectl.path(&["service/s"], "{.spec.ports[0].nodePort}");
    assert!(port == "8000" || port == "8001", "{port}");
}

fn tokens_need_an_audience(kubectl: &Kubectl) {
    let accepts = |token: &str| {
        kubectl
            .stranger(&["--token", token.trim()])
            .succeeds(&["auth", "whoami"])
    };
    let token =
        |options: &[&str]| kubectl.must(&[&["create", "token", "default"], options].concat());
    assert!(accepts(&token(&[])) && accepts(&token(&["--audience=second"])));
    assert!(!accepts(&token(&[
        "--audience=https://kubernetes.default.svc.cluster.local"
    ])));
    kubectl.with(&["--namespace=kube-system"]).apply(
        "apiVersion: v1\nkind: Secret\ntype: bootstrap.kubernetes.io/token\nmetadata: {name: bootstrap-token-abcdef}
stringData: {token-id: abcdef, token-secret: 0123456789abcdef, usage-bootstrap-authentication: 'true'}",
    );
    assert!(!accepts("abcdef.0123456789abcdef"));
}

fn pods_are_changed_and_rejected(kubectl: &Kubectl) {
    let pod = |spec: &str, container: &str| {
        format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: p}}\nspec: {{{spec} containers: [{{name: c, image: 'a:1', {container}}}]}}"
        )
    };
    kubectl.must(&[
        "annotate",
        "namespace/pods",
        "scheduler.alpha.kubernetes.io/node-selector=team=a",
    ]);
    let apart = "affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone}]}},";
    for (manifest, expected) in [
        (
            pod("nodeSelector: {team: b},", ""),
            "conflicts with its namespace node label selector",
        ),
        (
            pod(apart, ""),
            "has TopologyKey zone but only key kubernetes.io/hostname is allowed",
        ),
        (
            pod("", "securityContext: {privileged: true}"),
            "spec.containers[0].securityContext.privileged: Forbidden: disallowed by cluster policy",
        ),
    ] {
        let why = kubectl.feed_refused(&CREATE, &manifest);
        assert!(why.contains(expected), "{why}");
    }
    kubectl.feed(
        &CREATE,
        &pod("", "resources: {limits: {example.com/gpu: 1}}"),
    );
    kubectl.must(&["label", "pod/p", "updated=yes"]);
    let fields = "{.spec.containers[0].imagePullPolicy} {.spec.nodeSelector.team} {.spec.tolerations[*].key}";
    assert_eq!(kubectl.path(&["pod/p"], fields), "Always a example.com/gpu");

    kubectl.create_web("web", 0, &[]);
    let patch = r#"{"spec":{"template":{"spec":{"containers":[{"name":"web","securityContext":{"privileged":true}}]}}}}"#;
    let why = kubectl.refused(&["patch", "deployment/web", "--patch", patch]);
    assert!(
        why.contains("spec.template.spec.containers[0].securityContext.privileged: Forbidden"),
        "{why}"
    );
}

fn owner_references_need_permissions(kubectl: &Kubectl) {
    kubectl.must(&[
        "create",
        "role",
        "writer",
        "--verb=create,get,patch",
        "--resource=configmaps",
    ]);
    kubectl.must(&[
        "create",
        "rolebinding",
        "writer",
        "--role=writer",
        "--user=writer",
    ]);
    let uid = kubectl.path(&["serviceaccount/default"], "{.metadata.uid}");
    let owned = |blocks: bool| {
        let owner = format!(
            "{{apiVersion: v1, kind: ServiceAccount, name: default, uid: {uid}, blockOwnerDeletion: {blocks}}}"
        );
        format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: c, ownerReferences: [{owner}]}}"
        )
    };
    let writer = kubectl.with(&["--as=writer"]);
    let why = writer.feed_refused(&CREATE, &owned(true));
    assert!(
        why.contains("a resource you can't set finalizers on"),
        "{why}"
    );
    writer.feed(&CREATE, &owned(false));
    writer.must(&["label", "configmap/c", "updated=yes"]);
    let why = writer.refused(&[
        "patch",
        "configmap/c",
        "--type=merge",
        r#"--patch={"metadata":{"ownerReferences":null}}"#,
    ]);
    assert!(why.contains("a resource you can't delete"), "{why}");
    // The built-in controllers have the permissions.
    kubectl.create_web("web", 1, &[]);
    kubectl.shows(&["deployment/web"], "{.status.replicas}", "1");
}

fn disabled_apis_are_not_served(kubectl: &Kubectl) {
    for path in [
        "/apis/autoscaling/v1",
        "/apis/autoscaling/v1/horizontalpodautoscalers",
        "/api/v1/podtemplates",
        "/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicies",
        "/apis/apiregistration.k8s.io/v1/apiservices/v1.autoscaling",
    ] {
        let why = kubectl.refused(&["get", "--raw", path]);
        assert!(why.contains("NotFound"), "{path}: {why}");
    }
    let served = kubectl.must(&["api-resources", "--output=name"]);
    assert!(
        served.contains("horizontalpodautoscalers") && !served.contains("podtemplates"),
        "{served}"
    );
    kubectl.must(&["create", "namespace", "brief"]);
    kubectl.must(&["delete", "namespace", "brief", "--timeout=60s"]);
}

fn only_the_listed_cipher_suite_is_accepted(kubectl: &Kubectl) {
    let url = kubectl.must(&[
        "config",
        "view",
        "--minify",
        "--output=jsonpath={.clusters[0].cluster.server}",
    ]) + "/livez";
    let with = |suite| status_code(&url, &["--tls-max", "1.2", "--ciphers", suite]);
    assert_eq!(with("ECDHE-ECDSA-AES256-GCM-SHA384"), "200");
    assert_eq!(with("ECDHE-ECDSA-AES128-GCM-SHA256"), "000");
}
