//! A smallest object of every kind, for tests to which it only matters that one is there.

use api::resources::Resource;
use apiserver_strategies::kinds::certificates::testing::{authority, key, request};

const TEMPLATE: &str =
    r#"{"metadata":{"labels":{"a":"b"}},"spec":{"containers":[{"name":"c","image":"i"}]}}"#;

/// What makes a smallest object of a kind, besides its metadata.
pub(super) fn body(resource: &Resource) -> String {
    let selector = r#""selector":{"matchLabels":{"a":"b"}}"#;
    match (resource.group, resource.name) {
        ("", "endpoints") => r#""subsets":[]"#.into(),
        ("", "events") => r#""involvedObject":{"namespace":"n","name":"x"},"reason":"r""#.into(),
        ("events.k8s.io", "events") => r#""regarding":{"namespace":"n","name":"x"},"reason":"r","action":"a","type":"Normal","reportingController":"c.io/c","reportingInstance":"i","eventTime":"2026-01-01T00:00:00.000000Z""#.into(),
        ("", "limitranges") => r#""spec":{"limits":[{"type":"Pod","max":{"cpu":"1"}}]}"#.into(),
        ("", "persistentvolumeclaims") => r#""spec":{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1Gi"}}}"#.into(),
        ("", "persistentvolumes") => r#""spec":{"accessModes":["ReadWriteOnce"],"capacity":{"storage":"1Gi"},"hostPath":{"path":"/a"}}"#.into(),
        ("", "pods") => r#""spec":{"containers":[{"name":"c","image":"i"}]}"#.into(),
        ("", "podtemplates") => format!(r#""template":{TEMPLATE}"#),
        ("", "replicationcontrollers") => format!(r#""spec":{{"selector":{{"a":"b"}},"template":{TEMPLATE}}}"#),
        ("", "resourcequotas") => r#""spec":{"hard":{"services":"9"}}"#.into(),
        ("", "services") => r#""spec":{"ports":[{"port":80}]}"#.into(),
        ("apps", "controllerrevisions") => r#""data":{"a":1},"revision":1"#.into(),
        ("apps", "statefulsets") => format!(r#""spec":{{"serviceName":"s",{selector},"template":{TEMPLATE}}}"#),
        ("apps", _) => format!(r#""spec":{{{selector},"template":{TEMPLATE}}}"#),
        ("batch", "jobs") => r#""spec":{"template":{"spec":{"restartPolicy":"Never","containers":[{"name":"c","image":"i"}]}}}"#.into(),
        ("batch", "cronjobs") => r#""spec":{"schedule":"* * * * *","jobTemplate":{"spec":{"template":{"spec":{"restartPolicy":"Never","containers":[{"name":"c","image":"i"}]}}}}}"#.into(),
        ("autoscaling", _) => r#""spec":{"maxReplicas":3,"scaleTargetRef":{"kind":"Deployment","name":"d","apiVersion":"apps/v1"}}"#.into(),
        ("policy", _) => format!(r#""spec":{{"minAvailable":1,{selector}}}"#),
        ("networking.k8s.io", "ingresses") => r#""spec":{"defaultBackend":{"service":{"name":"s","port":{"number":80}}}}"#.into(),
        ("networking.k8s.io", "ingressclasses") => r#""spec":{"controller":"a.io/b"}"#.into(),
        ("networking.k8s.io", "ipaddresses") => r#""spec":{"parentRef":{"resource":"services","namespace":"n","name":"s"}}"#.into(),
        ("networking.k8s.io", "networkpolicies") => r#""spec":{"podSelector":{}}"#.into(),
        ("networking.k8s.io", "servicecidrs") => r#""spec":{"cidrs":["10.10.0.0/24"]}"#.into(),
        ("discovery.k8s.io", _) => r#""addressType":"IPv4","endpoints":[{"addresses":["10.0.0.1"]}]"#.into(),
        ("rbac.authorization.k8s.io", "roles" | "clusterroles") => r#""rules":[{"apiGroups":[""],"resources":["pods"],"verbs":["get"]}]"#.into(),
        ("rbac.authorization.k8s.io", _) => r#""roleRef":{"apiGroup":"rbac.authorization.k8s.io","kind":"ClusterRole","name":"view"}"#.into(),
        ("coordination.k8s.io", _) => r#""spec":{"holderIdentity":"a","leaseDurationSeconds":10}"#.into(),
        ("scheduling.k8s.io", _) => r#""value":5"#.into(),
        ("node.k8s.io", _) => r#""handler":"h""#.into(),
        ("storage.k8s.io", "csidrivers") => r#""spec":{}"#.into(),
        ("storage.k8s.io", "csinodes") => r#""spec":{"drivers":[{"name":"d.io","nodeID":"n"}]}"#.into(),
        ("storage.k8s.io", "csistoragecapacities") => r#""storageClassName":"s""#.into(),
        ("storage.k8s.io", "storageclasses") => r#""provisioner":"a.io/b""#.into(),
        ("storage.k8s.io", "volumeattachments") => r#""spec":{"attacher":"a","nodeName":"n","source":{"persistentVolumeName":"p"}}"#.into(),
        ("storage.k8s.io", "volumeattributesclasses") => r#""driverName":"d.io","parameters":{"a":"b"}"#.into(),
        ("resource.k8s.io", "deviceclasses") => r#""spec":{"selectors":[{"cel":{"expression":"true"}}]}"#.into(),
        ("resource.k8s.io", "devicetaintrules") => r#""spec":{"taint":{"key":"k","effect":"None"}}"#.into(),
        ("storagemigration.k8s.io", _) => r#""spec":{"resource":{"group":"","resource":"secrets"}}"#.into(),
        ("resource.k8s.io", "resourceclaims") => r#""spec":{"devices":{"requests":[{"name":"r","exactly":{"deviceClassName":"c.io"}}]}}"#.into(),
        ("resource.k8s.io", "resourceclaimtemplates") => r#""spec":{"spec":{"devices":{"requests":[{"name":"r","exactly":{"deviceClassName":"c.io"}}]}}}"#.into(),
        ("resource.k8s.io", "resourceslices") => r#""spec":{"driver":"d.io","nodeName":"n","pool":{"name":"p","generation":1,"resourceSliceCount":1},"devices":[]}"#.into(),
        ("admissionregistration.k8s.io", "mutatingwebhookconfigurations" | "validatingwebhookconfigurations") => r#""webhooks":[{"name":"a.b.io","sideEffects":"None","admissionReviewVersions":["v1"],"clientConfig":{"url":"https://a.b/c"}}]"#.into(),
        ("admissionregistration.k8s.io", "validatingadmissionpolicies") => r#""spec":{"matchConstraints":{"resourceRules":[{"apiGroups":[""],"apiVersions":["v1"],"operations":["CREATE"],"resources":["pods"]}]},"validations":[{"expression":"true"}]}"#.into(),
        ("admissionregistration.k8s.io", "mutatingadmissionpolicies") => r#""spec":{"reinvocationPolicy":"Never","matchConstraints":{"resourceRules":[{"apiGroups":[""],"apiVersions":["v1"],"operations":["CREATE"],"resources":["pods"]}]},"mutations":[{"patchType":"JSONPatch","jsonPatch":{"expression":"[JSONPatch{op: 'test', path: '/kind', value: 'Pod'}]"}}]}"#.into(),
        ("admissionregistration.k8s.io", "validatingadmissionpolicybindings") => r#""spec":{"policyName":"p","validationActions":["Deny"]}"#.into(),
        ("admissionregistration.k8s.io", _) => r#""spec":{"policyName":"p"}"#.into(),
        ("flowcontrol.apiserver.k8s.io", "flowschemas") => r#""spec":{"priorityLevelConfiguration":{"name":"p"},"rules":[{"subjects":[{"kind":"User","user":{"name":"u"}}],"nonResourceRules":[{"verbs":["get"],"nonResourceURLs":["/a"]}]}]}"#.into(),
        ("flowcontrol.apiserver.k8s.io", _) => r#""spec":{"type":"Limited","limited":{"nominalConcurrencyShares":1,"limitResponse":{"type":"Reject"}}}"#.into(),
        ("apiregistration.k8s.io", _) => r#""spec":{"group":"things.io","version":"v1","groupPriorityMinimum":100,"versionPriority":10,"insecureSkipTLSVerify":true,"service":{"namespace":"n","name":"s"}}"#.into(),
        ("apiextensions.k8s.io", _) => r#""spec":{"group":"things.io","scope":"Namespaced","names":{"plural":"things","singular":"thing","kind":"Thing","listKind":"ThingList"},"versions":[{"name":"v1","served":true,"storage":true,"schema":{"openAPIV3Schema":{"type":"object"}}}]}"#.into(),
        ("certificates.k8s.io", "clustertrustbundles") => format!(r#""spec":{{"trustBundle":{:?}}}"#, authority()),
        ("certificates.k8s.io", "podcertificaterequests") => format!(r#""spec":{}"#, request(&key())["spec"]),
        ("certificates.k8s.io", _) => format!(r#""spec":{{"signerName":"a.io/b","usages":["client auth"],"request":"{REQUEST}"}}"#),
        _ => String::new(),
    }
}

/// A certificate signing request in PEM, in base64.
const REQUEST: &str = include_str!("request.b64");

/// Names that some kinds insist on.
pub(super) fn name(resource: &Resource) -> &'static str {
    match resource.name {
        "ipaddresses" => "10.96.7.7",
        "apiservices" => "v1.things.io",
        "customresourcedefinitions" => "things.things.io",
        _ => "x",
    }
}

/// What the paths of its version begin with.
pub(super) fn root(resource: &Resource) -> String {
    match resource.group {
        "" => format!("/api/{}", resource.version),
        group => format!("/apis/{group}/{}", resource.version),
    }
}
