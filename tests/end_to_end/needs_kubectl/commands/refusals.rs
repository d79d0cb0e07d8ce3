//! What is wrong is refused, in the words that people and programs know: upstream's own, taken from its sources.

use crate::support::{Kubectl, text};

/// What is in the way.
const THERE: &str = "
apiVersion: v1
kind: ConfigMap
metadata: {name: c}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: fixed}
data: {a: b}
immutable: true
---
apiVersion: v1
kind: Secret
metadata: {name: s}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: q}
spec: {hard: {secrets: '1'}}
---
apiVersion: v1
kind: LimitRange
metadata: {name: l}
spec: {limits: [{type: Container, max: {cpu: '1'}}]}
---
apiVersion: v1
kind: Service
metadata: {name: taken}
spec: {type: NodePort, ports: [{port: 80, nodePort: 30001}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 0
  selector: {matchLabels: {app: web}}
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: a, image: a}]}}
---
apiVersion: v1
kind: Pod
metadata: {name: waiting}
spec: {nodeSelector: {no: where}, containers: [{name: a, image: a}, {name: b, image: b}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: r}
rules: [{apiGroups: [rbac.authorization.k8s.io], resources: [roles], verbs: [create]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: rb}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: r}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: jack}]
";

/// Commands, and what the server says to them.
const REFUSED: &[(&str, &str)] = &[
    // What is not there, and what is there already.
    (
        "get cm none",
        r#"Error from server (NotFound): configmaps "none" not found"#,
    ),
    (
        "scale deploy none --replicas=1",
        r#"error: no objects passed to scale deployments.apps "none" not found"#,
    ),
    (
        "get nothing",
        r#"error: the server doesn't have a resource type "nothing""#,
    ),
    (
        "get --raw /apis/apps/v1/nothing",
        "(NotFound): the server could not find the requested resource",
    ),
    (
        "delete --raw /api/v1/namespaces/refusals/configmaps/none",
        r#"(NotFound): configmaps "none" not found"#,
    ),
    (
        "delete --raw /api/v1/namespaces/refusals/serviceaccounts/default/token",
        "(MethodNotAllowed): the server does not allow this method on the requested resource",
    ),
    (
        "create cm a --namespace=none",
        r#"namespaces "none" not found"#,
    ),
    ("create token none", r#"serviceaccounts "none" not found"#),
    (
        "certificate approve none",
        r#"(NotFound): certificatesigningrequests.certificates.k8s.io "none" not found"#,
    ),
    ("create cm c", r#"configmaps "c" already exists"#),
    // What cannot be asked for.
    (
        "get pods --field-selector=spec.none=1",
        "field label not supported: spec.none",
    ),
    (
        "get cm --field-selector=data.a=b",
        r#""data.a" is not a known field selector: only "metadata.name", "metadata.namespace""#,
    ),
    (
        "get cm -l a=!",
        "(BadRequest): Unable to find \"/v1, Resource=configmaps\" that match label selector \"a=!\", field selector \"\": unable to parse requirement: found '!', expected: identifier",
    ),
    // What may not change.
    (
        r#"patch cm fixed -p {"data":{"a":"c"}}"#,
        "data: Forbidden: field is immutable when `immutable` is set",
    ),
    (
        r#"patch secret s -p {"type":"other"}"#,
        r#"The Secret "s" is invalid: type: Invalid value: "other": field is immutable"#,
    ),
    (
        r#"patch deploy web -p {"spec":{"selector":{"matchLabels":{"app":"x"}}}}"#,
        r#"* spec.selector: Invalid value: {"matchLabels":{"app":"x"}}: field is immutable"#,
    ),
    (
        r#"patch rolebinding rb -p {"roleRef":{"name":"x"}}"#,
        r#"roleRef: Invalid value: {"APIGroup":"rbac.authorization.k8s.io","Kind":"Role","Name":"x"}: cannot change roleRef"#,
    ),
    (
        r#"patch cm c --type=json -p [{"op":"test","path":"/kind","value":"a"}]"#,
        "The request is invalid: the server rejected our request due to an error in our request",
    ),
    // What breaks a rule of the cluster or of the namespace.
    (
        "delete ns default",
        r#"Error from server (Forbidden): namespaces "default" is forbidden: this namespace may not be deleted"#,
    ),
    (
        "create secret generic t",
        r#"secrets "t" is forbidden: exceeded quota: q, requested: secrets=1, used: secrets=1, limited: secrets=1"#,
    ),
    (
        r#"run p --image=i --overrides={"spec":{"containers":[{"name":"p","image":"i","resources":{"limits":{"cpu":"2"}}}]}}"#,
        r#"pods "p" is forbidden: maximum cpu usage per Container is 1, but limit is 2"#,
    ),
    (
        r#"run p --image=i --overrides={"spec":{"serviceAccountName":"none"}}"#,
        r#"pods "p" is forbidden: error looking up service account refusals/none: serviceaccount "none" not found"#,
    ),
    (
        r#"run p --image=i --overrides={"spec":{"priorityClassName":"none"}}"#,
        r#"pods "p" is forbidden: no PriorityClass with name none was found"#,
    ),
    (
        "create service nodeport t --tcp=80 --node-port=30001",
        "spec.ports[0].nodePort: Invalid value: 30001: provided port is already allocated",
    ),
    (
        "create service nodeport t --tcp=80 --node-port=80",
        "spec.ports[0].nodePort: Invalid value: 80: provided port is not in the valid range. The range of valid ports is 30000-32767",
    ),
    (
        "create service clusterip t --tcp=80 --clusterip=192.0.2.1",
        r#"spec.clusterIPs: Invalid value: ["192.0.2.1"]: failed to allocate IP 192.0.2.1: the provided network does not match the current range"#,
    ),
    (
        "create token default --duration=1m",
        "spec.expirationSeconds: Invalid value: 60: may not specify a duration less than 10 minutes",
    ),
    (
        "create role more --verb=get --resource=secrets --as=jack",
        "roles.rbac.authorization.k8s.io \"more\" is forbidden: user \"jack\" (groups=[\"system:authenticated\"]) is attempting to grant RBAC permissions not currently held:\n{APIGroups:[\"\"], Resources:[\"secrets\"], Verbs:[\"get\"]}",
    ),
    // What nobody runs yet.
    (
        "get --raw /api/v1/namespaces/refusals/pods/waiting/log",
        "a container name must be specified for pod waiting, choose one of: [a b]",
    ),
    (
        "logs waiting -c c",
        "error: container c is not valid for pod waiting",
    ),
    (
        "exec waiting -c a -- ls",
        "pod waiting does not have a host assigned",
    ),
    (
        "cp -c a waiting:/a /tmp/a",
        "pod waiting does not have a host assigned",
    ),
    ("top nodes", "error: metrics not available yet"),
];

/// The same for commands that read a manifest.
const REFUSED_MANIFESTS: &[(&str, &str, &str)] = &[
    (
        "create -f -",
        r#"{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": {"containrs": []}}"#,
        r#"Pod in version "v1" cannot be handled as a Pod: strict decoding error: unknown field "spec.containrs""#,
    ),
    (
        "replace -f -",
        r#"{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c", "resourceVersion": "1"}}"#,
        r#"Operation cannot be fulfilled on configmaps "c": the object has been modified; please apply your changes to the latest version and try again"#,
    ),
    (
        "replace --raw /api/v1/namespaces/refusals/configmaps/c -f -",
        r#"{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "d"}}"#,
        "(BadRequest): the name of the object (d) does not match the name on the URL (c)",
    ),
    (
        "create --raw /api/v1/namespaces/refusals/configmaps -f -",
        r#"{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "d", "namespace": "default"}}"#,
        "(BadRequest): the namespace of the provided object does not match the namespace sent on the request",
    ),
];

const INVALID: &str = r#"{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "A"}, "spec": {"containers": [{"name": "c"}]}}"#;

pub(super) fn are_told_in_upstreams_words(kubectl: &Kubectl) {
    kubectl.apply(THERE);
    kubectl.shows(&["quota", "q"], "{.status.used.secrets}", "1");
    let mut wrong = Vec::new();
    let mut told = |command: &str, said: String, wanted: &str| {
        if !said.contains(wanted) {
            wrong.push(format!("kubectl {command}\nsaid   {said}wanted {wanted}"));
        }
    };
    for (command, wanted) in REFUSED {
        let output = kubectl.command(&words(command)).output().unwrap();
        assert!(!output.status.success(), "{command}");
        told(command, text(&output.stderr), wanted);
    }
    for (command, manifest, wanted) in REFUSED_MANIFESTS {
        told(
            command,
            kubectl.feed_refused(&words(command), manifest),
            wanted,
        );
    }
    let said = kubectl.feed_refused(&["create", "--validate=false", "-f", "-"], INVALID);
    for wanted in [
        r#"The Pod "A" is invalid"#,
        r#"metadata.name: Invalid value: "A": a lowercase RFC 1123 subdomain must consist of"#,
        "spec.containers[0].image: Required value",
    ] {
        told("create -f -", said.clone(), wanted);
    }

    // From now on pods must be harmless.
    let level = "pod-security.kubernetes.io/enforce=restricted";
    kubectl.must(&["label", "ns", "refusals", level]);
    let said = kubectl.refused(&["run", "p", "--image=i"]);
    let wanted = r#"pods "p" is forbidden: violates PodSecurity "restricted:latest": allowPrivilegeEscalation != false (container "p" must set securityContext.allowPrivilegeEscalation=false), unrestricted capabilities (container "p" must set securityContext.capabilities.drop=["ALL"]), runAsNonRoot != true (pod or container "p" must set securityContext.runAsNonRoot=true), seccompProfile (pod or container "p" must set securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost")"#;
    told("run p", said, wanted);
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}
