//! Validating and mutating admission policies.

use apiserver::testing::Server;
use apiserver::testing::webhooks::*;
use apiserver_protocol::user::User;
use serde_json::{Value, json};

const DENIED: &str = "configmaps \"m\" is forbidden: ValidatingAdmissionPolicy 'p' with binding 'p' denied request: ";

#[tokio::test]
async fn a_validation_denies_warns_or_audits() {
    let server = Server::start().await;
    let policy = json!({
        "matchConditions": [{"name": "c", "expression": "!('skip' in object.data)"}],
        "variables": [{"name": "n", "expression": "int(object.data.n)"}],
        "validations": [
            {"expression": "variables.n > 1", "messageExpression": "'got ' + string(variables.n)"},
            {"expression": "variables.n < 5", "reason": "Forbidden"},
            {"expression": "namespaceObject.metadata.name == request.namespace && oldObject == null"},
        ],
        "auditAnnotations": [{"key": "n", "valueExpression": "string(object.data.n)"}],
    });
    enforce(&server, "p", "configmaps", [policy.clone(), json!({})]).await;
    for (data, code, want) in [
        (json!({"n": "1"}), 422, "got 1"),
        (json!({"n": "5"}), 403, "failed expression: variables.n < 5"),
        (
            json!({"x": ""}),
            422,
            "expression 'variables.n > 1' resulted in error: composited variable \"n\" fails to evaluate: no such key: n",
        ),
    ] {
        let answer = try_config_map(&server, &data).await;
        assert_eq!(answer.refusal(), (code, &*format!("{DENIED}{want}")));
    }
    try_config_map(&server, &json!({"n": "3"})).await.ok();
    try_config_map(&server, &json!({"skip": ""})).await.ok();

    let lenient = merged(policy, &json!({"failurePolicy": "Ignore"}));
    let actions = json!({"validationActions": ["Warn", "Audit"]});
    enforce(&server, "p", "configmaps", [lenient, actions]).await;
    let answer = try_config_map(&server, &json!({"x": ""})).await;
    assert_eq!((answer.code, answer.warnings.len()), (201, 0));
    let answer = try_config_map(&server, &json!({"n": "1"})).await;
    let want = "Validation failed for ValidatingAdmissionPolicy 'p' with binding 'p': got 1";
    assert_eq!((answer.code, &*answer.warnings[0]), (201, want));
    let audited = annotations(&server, &json!({"n": "1"})).await;
    assert_eq!(audited["p/n"], "1");
    let failure = audited["validation.policy.admission.k8s.io/validation_failure"].as_str();
    let want = json!([{"message": "got 1", "policy": "p", "binding": "p", "expressionIndex": 0,
        "validationActions": ["Warn", "Audit"]}]);
    assert_eq!(
        serde_json::from_str::<Value>(failure.unwrap()).unwrap(),
        want
    );
}

#[tokio::test]
async fn a_binding_narrows_its_policy() {
    let server = Server::start().await;
    let with = |more: Value| merged(rule("configmaps"), &more);
    let name = |name: &str| json!({"matchLabels": {"kubernetes.io/metadata.name": name}});
    for (resources, code) in [
        (json!({}), 422),
        (json!({"namespaceSelector": name("default")}), 422),
        (json!({"namespaceSelector": name("other")}), 201),
        (json!({"objectSelector": name("default")}), 201),
        (
            json!({"resourceRules": [with(json!({"resourceNames": ["m"]}))]}),
            422,
        ),
        (
            json!({"resourceRules": [with(json!({"scope": "Cluster"}))]}),
            201,
        ),
        (
            json!({"resourceRules": [with(json!({"operations": ["UPDATE"]}))]}),
            201,
        ),
        (
            json!({"excludeResourceRules": [with(json!({"resourceNames": ["m"]}))]}),
            201,
        ),
    ] {
        let binding = json!({"matchResources": resources});
        enforce(&server, "p", "configmaps", [requiring("false"), binding]).await;
        assert_eq!(
            try_config_map(&server, &json!({})).await.code,
            code,
            "{resources}"
        );
    }
}

#[tokio::test]
async fn parameters_are_found_by_name_or_selector() {
    let server = Server::start().await;
    for (name, most) in [("high", "9"), ("low", "2")] {
        let metadata = json!({"name": name, "labels": {"limit": "yes"}});
        let body = json!({"metadata": metadata, "data": {"most": most}});
        server.create(MAPS, &body.to_string()).await.ok();
    }
    let policy = |kind: &str| {
        let kind = json!({"paramKind": {"apiVersion": "v1", "kind": kind}});
        merged(requiring("int(params.data.most) > 5"), &kind)
    };
    let failed = "denied request: failed expression";
    for (kind, reference, want) in [
        ("ConfigMap", json!({"name": "high"}), None),
        ("ConfigMap", json!({"name": "low"}), Some(failed)),
        (
            "ConfigMap",
            json!({"selector": {"matchLabels": {"limit": "yes"}}}),
            Some(failed),
        ),
        (
            "ConfigMap",
            json!({"name": "low", "namespace": "x", "parameterNotFoundAction": "Allow"}),
            None,
        ),
        (
            "ConfigMap",
            json!({"name": "none"}),
            Some("failed to configure binding: no params found"),
        ),
        (
            "Node",
            json!({"name": "n", "namespace": "x"}),
            Some("must not be provided for a cluster-scoped"),
        ),
        (
            "Nothing",
            json!({"name": "n"}),
            Some("'p' denied request: failed to configure policy: failed to find"),
        ),
    ] {
        let reference = merged(json!({"parameterNotFoundAction": "Deny"}), &reference);
        enforce(
            &server,
            "p",
            "configmaps",
            [policy(kind), json!({"paramRef": reference})],
        )
        .await;
        let answer = try_config_map(&server, &json!({})).await;
        match want {
            Some(want) => assert!(answer.refusal().1.contains(want), "{answer:?}"),
            None => assert_eq!(answer.code, 201, "{answer:?}"),
        }
    }
}

#[tokio::test]
async fn the_author_must_be_allowed_to_read_the_parameters() {
    let server = Server::start().await;
    // It may read PersistentVolumes, but no Secrets.
    let author = User::new("system:kube-scheduler", &[]);
    for (kind, code) in [("PersistentVolume", 201), ("Secret", 422)] {
        let more = json!({"paramKind": {"apiVersion": "v1", "kind": kind},
            "matchConstraints": {"resourceRules": [rule("secrets")]}});
        let policy = merged(requiring("true"), &more);
        enforce(&server, "p", "secrets", [policy.clone(), json!({})]).await;
        let reference = json!({"name": "x", "parameterNotFoundAction": "Allow"});
        let binding =
            json!({"policyName": "p", "validationActions": ["Deny"], "paramRef": reference});
        for (resource, spec, field) in [
            ("policies", policy, "spec.paramKind: Forbidden: user"),
            ("policybindings", binding, "spec.paramRef: Forbidden: user"),
        ] {
            let path = format!("{GROUP}/validatingadmission{resource}?dryRun=All");
            let body = json!({"metadata": {"name": "q"}, "spec": spec}).to_string();
            let answer = server.ask_as(&author, "POST", &path, &body).await;
            assert_eq!(answer.code, code, "{answer:?}");
            assert_eq!(answer.doc.to_string().contains(field), code == 422);
        }
    }
}

#[tokio::test]
async fn expressions_can_ask_the_authorizer() {
    let server = Server::start().await;
    let expression = "authorizer.group('').resource('pods').check('list').allowed() && \
                      !authorizer.serviceAccount('a', 'b').path('/metrics').check('get').allowed()";
    enforce(
        &server,
        "p",
        "configmaps",
        [requiring(expression), json!({})],
    )
    .await;
    for (user, code) in [("alice", 422), ("system:kube-scheduler", 201)] {
        let body = config_map("m", &json!({}));
        let answer = server
            .ask_as(&User::new(user, &[]), "POST", MAPS, &body)
            .await;
        assert_eq!(answer.code, code, "{answer:?}");
    }
}

#[tokio::test]
async fn expressions_are_compiled_when_written_and_bounded_when_run() {
    let server = Server::start().await;
    for (spec, want) in [
        (
            requiring("1 +"),
            "spec.validations[0].expression: Invalid value: \"1 +\": compilation failed",
        ),
        (
            requiring("object.spec"),
            "must evaluate to bool but got dyn",
        ),
        (
            requiring("params.a == 1"),
            "undeclared reference to 'params'",
        ),
        (
            json!({"validations": [{"expression": "true", "messageExpression": "1"}]}),
            "must evaluate to string",
        ),
        (
            merged(
                requiring("true"),
                &json!({"variables": [{"name": "v", "expression": "x"}]}),
            ),
            "spec.variables[0].expression",
        ),
    ] {
        let spec = merged(
            spec,
            &json!({"matchConstraints": {"resourceRules": [rule("pods")]}}),
        );
        let body = json!({"metadata": {"name": "p"}, "spec": spec}).to_string();
        let answer = server
            .create(&format!("{GROUP}/validatingadmissionpolicies"), &body)
            .await;
        assert!(answer.refusal().1.contains(want), "{answer:?}");
    }
    // Each costs more than 350 000.
    let check = json!({"expression": "authorizer.path('/').check('get').allowed()"});
    let policy = json!({"validations": vec![check; 30]});
    enforce(&server, "p", "configmaps", [policy, json!({})]).await;
    let answer = try_config_map(&server, &json!({})).await;
    assert!(
        answer.refusal().1.contains("running out of cost budget"),
        "{answer:?}"
    );
}

fn applying(expression: &str) -> Value {
    json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}})
}

fn patching(operations: &str) -> Value {
    json!({"patchType": "JSONPatch", "jsonPatch": {"expression": format!("[{operations}]")}})
}

#[tokio::test]
async fn mutations_are_applied_in_order_and_defaulted() {
    let server = Server::start().await;
    server.namespace("default").await;
    let mutations = [
        applying(
            "Object{spec: Object.spec{containers: [Object.spec.containers{name: 'side', image: 's'}]}}",
        ),
        patching(
            "JSONPatch{op: 'add', path: '/metadata/labels', value: {'n': string(size(object.spec.containers))}}",
        ),
        patching(
            "JSONPatch{op: 'test', path: '/metadata/name', value: 'q'}, JSONPatch{op: 'remove', path: '/spec'}",
        ),
    ];
    enforce(
        &server,
        "p",
        "pods",
        [json!({"mutations": mutations}), json!({})],
    )
    .await;
    let pod = value(server.create(PODS, POD).await);
    assert_eq!(pod["metadata"]["labels"], json!({"n": "2"}));
    for container in pod["spec"]["containers"].as_array().unwrap() {
        assert_eq!(container["terminationMessagePolicy"], "File");
        assert_eq!(
            container["volumeMounts"][0]["name"],
            pod["spec"]["volumes"][0]["name"]
        );
    }

    let atomic = json!({"mutations": [applying("Object{spec: Object.spec{tolerations: []}}")]});
    let (path, pod) = (format!("{PODS}?dryRun=All"), POD.replace("\"p\"", "\"q\""));
    enforce(&server, "p", "pods", [atomic.clone(), json!({})]).await;
    let want = "policy 'p' with binding 'p' denied request: error applying patch: invalid \
                ApplyConfiguration: may not mutate atomic arrays, maps or structs: .spec.tolerations";
    assert_eq!(server.create(&path, &pod).await.refusal(), (403, want));
    let lenient = merged(atomic, &json!({"failurePolicy": "Ignore"}));
    enforce(&server, "p", "pods", [lenient, json!({})]).await;
    server.create(&path, &pod).await.ok();
}

#[tokio::test]
async fn a_policy_is_reinvoked_after_a_webhook() {
    let server = Server::start().await;
    let add = json!([{"op": "add", "path": "/data/hook", "value": "x"}]);
    let backend = Backend::start(move |_, _| patch(&add)).await;
    configure(
        &server,
        MUTATING,
        &[backend.webhook("add", "configmaps", &json!({}))],
    )
    .await;
    let copy = applying("Object{data: {'copy': object.data.?hook.orValue('none')}}");
    for (reinvocation, want) in [("Never", "none"), ("IfNeeded", "x")] {
        let policy = json!({"mutations": [copy], "reinvocationPolicy": reinvocation});
        enforce(&server, "p", "configmaps", [policy, json!({})]).await;
        let created = value(try_config_map(&server, &json!({"a": ""})).await);
        assert_eq!(created["data"]["copy"], want);
    }
}

#[tokio::test]
async fn a_policy_guards_webhook_configurations_but_not_itself() {
    let server = Server::start().await;
    enforce(&server, "p", "*", [requiring("false"), json!({})]).await;
    let body = r#"{"metadata":{"name":"w"}}"#;
    for resource in [MUTATING, VALIDATING] {
        let answer = server.create(&format!("{GROUP}/{resource}"), body).await;
        assert!(answer.refusal().1.contains("denied request"));
    }
    let policy = format!("{GROUP}/validatingadmissionpolicies/p");
    server.ask("DELETE", &policy, "").await.ok();
}
