//! Requests to webhooks, and the effects of their responses.

use apiserver::testing::Server;
use apiserver::testing::webhooks::*;
use apiserver_protocol::user::User;
use serde_json::{Value, json};

#[tokio::test]
async fn a_validating_webhook_sees_and_denies_each_operation() {
    let server = Server::start().await;
    let backend = Backend::start(|_, request| {
        let refuses = |key: &str| request[key]["data"]["refuse"] == request["operation"];
        match refuses("object") || refuses("oldObject") {
            true => deny("unwanted"),
            false => Reply::Response(json!({"allowed": true, "warnings": ["careful"]})),
        }
    })
    .await;
    let webhook = backend.webhook("check", "configmaps", &json!({}));
    let mut unselected = backend.webhook("other", "configmaps", &json!({}));
    unselected["objectSelector"] = json!({"matchLabels": {"a": "b"}});
    configure(&server, VALIDATING, &[webhook, unselected]).await;
    let denied = (
        400,
        "admission webhook \"check.example.com\" denied the request: unwanted",
    );
    let refusing = |operation: &str| config_map("m", &json!({"refuse": operation}));
    let one = format!("{MAPS}/m");
    assert_eq!(
        server.create(MAPS, &refusing("CREATE")).await.refusal(),
        denied
    );
    let path = format!("{MAPS}?fieldManager=me");
    let created = server.create(&path, &refusing("DELETE")).await;
    assert_eq!(created.warnings, ["careful"]);
    assert_eq!(
        server
            .ask("PATCH", &one, &refusing("UPDATE"))
            .await
            .refusal(),
        denied
    );
    let options = r#"{"gracePeriodSeconds":3,"dryRun":["All"]}"#;
    assert_eq!(server.ask("DELETE", &one, options).await.refusal(), denied);
    assert_eq!(server.ask("DELETE", MAPS, "").await.refusal(), denied);

    let received = backend.received();
    let mut create = received[1].request.clone();
    assert_eq!(
        create["object"].take()["metadata"]["uid"],
        value(created)["metadata"]["uid"]
    );
    assert_eq!(create["uid"].take().as_str().unwrap().len(), 36);
    let kind = json!({"group": "", "version": "v1", "kind": "ConfigMap"});
    let resource = json!({"group": "", "version": "v1", "resource": "configmaps"});
    let want = json!({
        "uid": null, "kind": kind, "resource": resource, "requestKind": kind, "requestResource": resource,
        "name": "m", "namespace": "default", "operation": "CREATE", "dryRun": false,
        "userInfo": {"username": "system:apiserver", "groups": ["system:masters"]},
        "object": null, "oldObject": null,
        "options": {"kind": "CreateOptions", "apiVersion": "meta.k8s.io/v1", "fieldManager": "me"},
    });
    assert_eq!(create, want);
    let delete = &received[3].request;
    assert_eq!(
        (&delete["object"], &delete["dryRun"]),
        (&Value::Null, &json!(true))
    );
    assert_eq!(delete["options"]["gracePeriodSeconds"], 3);
    assert_eq!(backend.take_paths(), ["/check"; 5]);
    assert_eq!(backend.connections(), 1);
    let labels = [
        "check.example.com",
        "validating",
        "CREATE",
        "no_error",
        "400",
    ];
    assert_eq!(server.api.metrics.webhook_rejections.of(&labels).get(), 1);
}

#[tokio::test]
async fn a_mutated_pod_is_defaulted_and_passes_the_built_in_plugins_again() {
    let server = Server::start().await;
    server.namespace("default").await;
    let backend = Backend::start(|_, _| {
        patch(&json!([
            {"op": "add", "path": "/spec/initContainers", "value": [{"name": "init", "image": "i"}]},
            {"op": "add", "path": "/metadata/uid", "value": "forged"},
            {"op": "add", "path": "/metadata/managedFields", "value": [{"manager": "x", "operation": "?"}]},
        ]))
    })
    .await;
    configure(
        &server,
        MUTATING,
        &[backend.webhook("init", "pods", &json!({}))],
    )
    .await;
    let answer = server
        .create(
            PODS,
            &POD.replace(r#""name":"p""#, r#""generateName":"p-""#),
        )
        .await;
    assert!(answer.warnings[0].starts_with(".metadata.managedFields was in an invalid state"));
    let pod = value(answer);
    let init = &pod["spec"]["initContainers"][0];
    assert_eq!(init["terminationMessagePolicy"], "File");
    assert_eq!(pod["spec"]["volumes"].as_array().unwrap().len(), 1);
    assert_eq!(
        init["volumeMounts"][0]["name"],
        pod["spec"]["volumes"][0]["name"]
    );
    assert_ne!(pod["metadata"]["uid"], "forged");
    let [call] = &backend.received()[..] else {
        panic!("{:?}", backend.received());
    };
    assert_eq!(call.request["name"], Value::Null);
    for key in ["name", "uid", "creationTimestamp"] {
        assert_eq!(
            call.request["object"]["metadata"][key],
            Value::Null,
            "{key}"
        );
    }
}

#[tokio::test]
async fn only_webhooks_that_ask_are_reinvoked_after_a_later_change() {
    let server = Server::start().await;
    let backend = Backend::start(|path, request| {
        let so_far = request["object"]["data"]["calls"].as_str().unwrap();
        let calls = format!("{so_far}{path}");
        patch(&json!([{"op": "add", "path": "/data/calls", "value": calls}]))
    })
    .await;
    let webhook = |name, policy: &str| {
        backend.webhook(name, "configmaps", &json!({"reinvocationPolicy": policy}))
    };
    let data = json!({"calls": ""});
    for (webhooks, want) in [
        (vec![webhook("a", "IfNeeded")], "/a"),
        (
            vec![webhook("a", "Never"), webhook("b", "IfNeeded")],
            "/a/b",
        ),
        (
            vec![webhook("a", "IfNeeded"), webhook("b", "IfNeeded")],
            "/a/b/a/b",
        ),
        (
            vec![webhook("a", "IfNeeded"), webhook("b", "Never")],
            "/a/b/a",
        ),
    ] {
        configure(&server, MUTATING, &webhooks).await;
        assert_eq!(
            value(try_config_map(&server, &data).await)["data"]["calls"],
            want
        );
    }
    let audited = annotations(&server, &data).await;
    assert_eq!(
        audited["mutation.webhook.admission.k8s.io/round_1_index_0"],
        r#"{"configuration":"hooks","webhook":"a.example.com","mutated":true}"#
    );
    let patch = audited["patch.webhook.admission.k8s.io/round_0_index_1"].as_str();
    let patch: Value = serde_json::from_str(patch.unwrap()).unwrap();
    assert_eq!(patch["patch"][0]["value"], "/a/b");
}

#[tokio::test]
async fn a_patch_cannot_move_an_object_or_escalate() {
    let server = Server::start().await;
    let backend = Backend::start(
        |_, request| match request["object"]["data"]["set"].as_str() {
            Some(path) => patch(&json!([{"op": "replace", "path": path, "value": "other"}])),
            None => {
                patch(&json!([{"op": "add", "path": "/rules/0/resources/-", "value": "secrets"}]))
            }
        },
    )
    .await;
    let roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
    let role = |name: &str| {
        let rule = json!({"apiGroups": ["*"], "resources": ["clusterroles"], "verbs": ["create"]});
        json!({"metadata": {"name": name}, "rules": [rule]}).to_string()
    };
    server.create(roles, &role("own")).await.ok();
    let binding = json!({"metadata": {"name": "own"}, "roleRef": {"kind": "ClusterRole", "name": "own"},
        "subjects": [{"kind": "User", "name": "alice"}]});
    let bindings = roles.replace("roles", "rolebindings");
    server.create(&bindings, &binding.to_string()).await.ok();
    server.ask("GET", &bindings, "").await.ok();
    let alice = User::new("alice", &[]);
    server.ask_as(&alice, "POST", roles, &role("a")).await.ok();
    let rules = json!({"rules": [rule("configmaps"), rule("clusterroles")]});
    configure(&server, MUTATING, &[backend.webhook("move", "", &rules)]).await;
    assert_eq!(
        server.ask_as(&alice, "POST", roles, &role("b")).await.code,
        403
    );
    for (path, code, want) in [
        ("/metadata/namespace", 400, "does not match the namespace"),
        ("/kind", 500, "may not change the kind"),
        ("/data", 500, "cannot unmarshal"),
        ("/no/such", 500, "missing"),
    ] {
        let answer = try_config_map(&server, &json!({"set": path})).await;
        let (found, message) = answer.refusal();
        assert!(
            found == code && message.contains(want),
            "{path}: {found} {message}"
        );
    }
}

#[tokio::test]
async fn subresources_and_reviews_are_shown_in_their_own_kinds() {
    let server = Server::start_at(api::minor::Minor::V1_36).await;
    server.namespace("default").await;
    server.create(PODS, POD).await.ok();
    server.create(DEPLOYMENTS, DEPLOYMENT).await.ok();
    let backend = Backend::start(|_, request| match request["kind"]["kind"].as_str() {
        Some("Scale") => patch(&json!([{"op": "add", "path": "/spec/replicas", "value": 7}])),
        _ => allow(),
    })
    .await;
    let rules = ["deployments/scale", "pods/*", "selfsubjectreviews"].map(rule);
    configure(
        &server,
        MUTATING,
        &[backend.webhook("all", "", &json!({"rules": rules}))],
    )
    .await;
    let path = format!("{DEPLOYMENTS}/d/scale");
    let scaled = server
        .ask("PATCH", &path, r#"{"spec":{"replicas":2}}"#)
        .await;
    assert_eq!(value(scaled)["spec"]["replicas"], 7);
    let reviews = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    for (path, body) in [
        (
            format!("{PODS}/p/binding"),
            r#"{"metadata":{"name":"p"},"target":{"name":"n"}}"#,
        ),
        (format!("{PODS}/p/eviction"), r#"{"metadata":{"name":"p"}}"#),
        (reviews.to_string(), "{}"),
    ] {
        server.create(&path, body).await.ok();
    }
    let seen = backend.received().into_iter().map(|call| {
        let request = &call.request;
        assert_eq!(request["kind"]["kind"], request["object"]["kind"]);
        json!([
            request["operation"],
            request["kind"]["kind"],
            request["oldObject"]["kind"]
        ])
    });
    let want = json!([
        ["UPDATE", "Scale", "Scale"],
        ["CREATE", "Binding", null],
        ["CREATE", "Eviction", null],
        ["CREATE", "SelfSubjectReview", null],
    ]);
    assert_eq!(seen.collect::<Value>(), want);
    server.finalize().await;
    server.create(reviews, "{}").await.ok();
    assert_eq!(backend.received().len(), 4, "1.37 shows webhooks no review");
}

#[tokio::test]
async fn a_connection_can_be_denied() {
    let server = Server::start().await;
    let backend =
        Backend::start(|_, _| Reply::Response(json!({"warnings": ["no attaching"]}))).await;
    configure(
        &server,
        VALIDATING,
        &[backend.webhook("attach", "pods/attach", &json!({}))],
    )
    .await;
    let request = http::Request::post(format!("{PODS}/p/attach?stdin=true&container=c"));
    let request = request.body(http_body_util::Empty::<bytes::Bytes>::new());
    let mut service = server.service(apiserver::registry::myself());
    let response = tower::Service::call(&mut service, request.unwrap()).await;
    let response = response.unwrap();
    assert_eq!(response.status(), 400);
    assert_eq!(response.headers()["warning"], "299 - \"no attaching\"");
    let request = &backend.received()[0].request;
    assert_eq!(request["operation"], "CONNECT");
    assert_eq!(request["kind"]["kind"], "PodAttachOptions");
    assert_eq!(request["object"]["stdin"], true);
    assert_eq!(request["options"], Value::Null);
}

#[tokio::test]
async fn an_equivalent_version_is_converted_both_ways() {
    let server = Server::start().await;
    let backend = Backend::start(|_, _| {
        patch(&json!([{"op": "add", "path": "/spec/targetCPUUtilizationPercentage", "value": 33}]))
    })
    .await;
    let rule = merged(
        rule("horizontalpodautoscalers"),
        &json!({"apiVersions": ["v1"]}),
    );
    let path = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers?dryRun=All";
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"});
    let body =
        json!({"metadata": {"name": "h"}, "spec": {"scaleTargetRef": target, "maxReplicas": 2}});
    for (policy, want) in [("Exact", 80), ("Equivalent", 33)] {
        let more = json!({"rules": [rule], "matchPolicy": policy});
        configure(&server, MUTATING, &[backend.webhook("cpu", "", &more)]).await;
        let created = value(server.create(path, &body.to_string()).await);
        let target = &created["spec"]["metrics"][0]["resource"]["target"];
        assert_eq!(target["averageUtilization"], want);
    }
    let request = &backend.received()[0].request;
    assert_eq!(request["object"]["apiVersion"], "autoscaling/v1");
    assert_eq!(request["kind"]["version"], "v1");
    assert_eq!(request["requestKind"]["version"], "v2");
}

#[tokio::test]
async fn match_conditions_are_compiled_and_evaluated() {
    let server = Server::start().await;
    let backend = Backend::start(|_, _| deny("called")).await;
    let webhook = |expression: &str, policy: &str| {
        let conditions = json!([{"name": "c", "expression": expression}]);
        let more = json!({"matchConditions": conditions, "failurePolicy": policy});
        backend.webhook("check", "configmaps", &more)
    };
    let body = json!({"metadata": {"name": "bad"}, "webhooks": [webhook("... [] bad", "Fail")]});
    let refused = server
        .create(&format!("{GROUP}/{VALIDATING}"), &body.to_string())
        .await;
    assert!(refused.refusal().1.contains("compilation failed"));
    for (policy, data, code) in [
        ("Fail", json!({"a": "yes"}), 400),
        ("Fail", json!({"a": "no"}), 201),
        ("Fail", json!({"b": ""}), 403),
        ("Ignore", json!({"b": ""}), 201),
    ] {
        configure(
            &server,
            VALIDATING,
            &[webhook("object.data.a == 'yes'", policy)],
        )
        .await;
        assert_eq!(
            try_config_map(&server, &data).await.code,
            code,
            "{policy} {data}"
        );
    }
}

#[tokio::test]
async fn a_custom_resource_is_mutated_in_another_version_and_pruned() {
    let server = Server::start().await;
    let version = |name: &str, is_stored: bool| {
        let schema = json!({"type": "object", "properties": {"known": {"type": "string"}}});
        json!({"name": name, "served": true, "storage": is_stored, "schema": {"openAPIV3Schema": schema}})
    };
    let spec = json!({"group": "a.io", "scope": "Cluster", "names": {"plural": "things", "kind": "Thing"},
        "versions": [version("v1", true), version("v2", false), version("v3", false)]});
    let definition = json!({"metadata": {"name": "things.a.io"}, "spec": spec});
    let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    server
        .create(definitions, &definition.to_string())
        .await
        .ok();
    let backend = Backend::start(|_, request| match request["operation"].as_str() {
        Some("DELETE") => deny("it stays"),
        _ => patch(&json!([
            {"op": "add", "path": "/known", "value": request["object"]["apiVersion"]},
            {"op": "add", "path": "/unknown", "value": 1},
        ])),
    })
    .await;
    let rule = merged(rule("things"), &json!({"apiVersions": ["v3"]}));
    configure(
        &server,
        MUTATING,
        &[backend.webhook("add", "", &json!({"rules": [rule]}))],
    )
    .await;
    let thing = r#"{"apiVersion":"a.io/v2","kind":"Thing","metadata":{"name":"t"}}"#;
    let thing = value(server.create("/apis/a.io/v2/things", thing).await);
    let found = json!([thing["apiVersion"], thing["known"], thing["unknown"]]);
    assert_eq!(found, json!(["a.io/v2", "a.io/v3", null]));
    assert_eq!(
        server
            .ask("DELETE", "/apis/a.io/v1/things/t", "")
            .await
            .code,
        400
    );
}

#[tokio::test]
async fn the_deletion_of_a_collection_has_no_request_name() {
    let server = Server::start().await;
    server.create(MAPS, &config_map("m", &json!({}))).await.ok();
    let backend = Backend::start(|_, _| allow()).await;
    let webhook = backend.webhook("check", "configmaps", &json!({}));
    configure(&server, VALIDATING, &[webhook]).await;
    server.ask("DELETE", MAPS, "").await.ok();
    let request = backend.received().remove(0).request;
    assert_eq!(request["oldObject"]["metadata"]["name"], "m");
    assert_eq!(request.get("name"), None);
}

#[tokio::test]
async fn only_a_webhooks_null_satisfies_a_required_field_without_a_type() {
    const THINGS: &str = "/apis/a.io/v1/things";
    let server = Server::start().await;
    let any = json!({"x-kubernetes-preserve-unknown-fields": true});
    let schema = json!({"type": "object", "required": ["a"], "properties": {"a": any, "b": any}});
    let spec = json!({"group": "a.io", "scope": "Cluster", "names": {"plural": "things", "kind": "Thing"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}]});
    let definition = json!({"metadata": {"name": "things.a.io"}, "spec": spec}).to_string();
    let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    server.create(definitions, &definition).await.ok();
    let thing = r#"{"apiVersion":"a.io/v1","kind":"Thing","metadata":{"name":"t"},"a":null}"#;
    assert_eq!(server.create(THINGS, thing).await.code, 422);

    let backend = Backend::start(|_, _| {
        patch(&json!([
            {"op": "add", "path": "/a", "value": null},
            {"op": "add", "path": "/b", "value": null},
        ]))
    })
    .await;
    let webhook = backend.webhook("add", "things", &json!({}));
    configure(&server, MUTATING, &[webhook]).await;
    let created = value(server.create(THINGS, thing).await);
    assert_eq!(created["metadata"]["name"], "t");
    assert_eq!(created.get("b"), None);
    let read = value(server.ask("GET", &format!("{THINGS}/t"), "").await);
    assert_eq!(read.get("a"), None);
}
