//! Acknowledged configuration is obeyed by a server whose watch of the store is held back.

use std::pin::pin;
use std::sync::Arc;

use apiserver::testing::webhooks::*;
use apiserver::testing::{Answer, Lossy, Server, until};
use serde_json::{Value, json};

struct Pair {
    first: Server,
    lagging: Server,
    stream: Arc<Lossy>,
}

impl Pair {
    async fn start() -> Self {
        let first = Server::start().await;
        let (lagging, stream) = first.another_with_losses("two").await;
        Self {
            first,
            lagging,
            stream,
        }
    }

    /// Makes a change that the lagging server does not see, then sends that server a request. Its
    /// watch resumes only once it waits for it.
    async fn ask_after(&self, change: impl Future, method: &str, path: &str, body: &str) -> Answer {
        self.lagging.ask("GET", MAPS, "").await.ok();
        self.stream.silence(true);
        change.await;
        let mut request = pin!(self.lagging.ask(method, path, body));
        let answer = tokio::select! {
            biased;
            () = self.stream.progress_requested() => None,
            answer = &mut request => Some(answer),
        };
        self.stream.silence(false);
        match answer {
            Some(answer) => answer,
            None => request.await,
        }
    }

    async fn forbid(&self, resource: &str, binding: Value) {
        enforce(&self.first, "p", resource, [requiring("false"), binding]).await;
    }

    async fn permit(&self) {
        let path = format!("{GROUP}/validatingadmissionpolicybindings/p");
        self.first.ask("DELETE", &path, "").await.ok();
    }
}

/// Fails with all the cases that differ.
fn assert_codes(found: &[(String, u16)], want: u16) {
    let wrong: Vec<_> = found.iter().filter(|(_, code)| *code != want).collect();
    assert!(wrong.is_empty(), "{wrong:?} are not {want}");
}

#[tokio::test]
async fn no_write_passes_a_policy_that_was_acknowledged_before_it() {
    let pair = Pair::start().await;
    pair.first.namespace("default").await;
    pair.first.create(PODS, POD).await.ok();
    pair.first
        .create(MAPS, &config_map("m", &json!({})))
        .await
        .ok();
    // The first create in a namespace waits for the cache to look for quotas.
    pair.lagging
        .create(MAPS, &config_map("first", &json!({})))
        .await
        .ok();
    let (one, new) = (format!("{MAPS}/m"), config_map("new", &json!({})));
    let binding = r#"{"metadata":{"name":"p"},"target":{"name":"n"}}"#;
    let tokens = "/api/v1/namespaces/default/serviceaccounts/default/token";
    let mut found = Vec::new();
    for (resource, method, path, body) in [
        ("configmaps", "POST", MAPS.to_string(), &*new),
        (
            "configmaps",
            "POST",
            format!("{MAPS}?dryRun=All"),
            &config_map("dry", &json!({})),
        ),
        ("configmaps", "PATCH", one.clone(), r#"{"data":{"a":"b"}}"#),
        ("configmaps", "PATCH", one.clone(), "{}"),
        ("configmaps", "DELETE", format!("{one}?dryRun=All"), ""),
        ("configmaps", "DELETE", one.clone(), ""),
        ("pods/binding", "POST", format!("{PODS}/p/binding"), binding),
        ("serviceaccounts/token", "POST", tokens.to_string(), "{}"),
    ] {
        let answer = pair
            .ask_after(pair.forbid(resource, json!({})), method, &path, body)
            .await;
        found.push((format!("{method} {path} {body}"), answer.code));
        pair.permit().await;
    }
    assert_codes(&found, 422);
}

#[tokio::test]
async fn no_write_is_denied_by_a_policy_that_was_deleted_before_it() {
    let pair = Pair::start().await;
    let (one, body) = (format!("{MAPS}/m"), config_map("m", &json!({"a": "b"})));
    for (method, path, body) in [
        ("POST", MAPS, &*body),
        ("PATCH", &one, "{}"),
        ("DELETE", &one, ""),
    ] {
        pair.forbid("configmaps", json!({})).await;
        pair.ask_after(pair.permit(), method, path, body).await.ok();
    }
}

#[tokio::test]
async fn a_write_sees_the_latest_labels_of_its_namespace() {
    let pair = Pair::start().await;
    pair.lagging
        .create(MAPS, &config_map("m", &json!({})))
        .await
        .ok();
    let selector = json!({"namespaceSelector": {"matchLabels": {"strict": "yes"}}});
    pair.forbid("configmaps", json!({"matchResources": selector}))
        .await;
    let labels = r#"{"metadata":{"labels":{"strict":"yes"}}}"#;
    let label = pair
        .first
        .ask("PATCH", "/api/v1/namespaces/default", labels);
    let (path, body) = (format!("{MAPS}/m"), r#"{"data":{"a":"b"}}"#);
    assert_eq!(pair.ask_after(label, "PATCH", &path, body).await.code, 422);
}

#[tokio::test]
async fn a_write_sees_the_latest_parameters() {
    let pair = Pair::start().await;
    let [open, closed] = ["yes", "no"].map(|open| config_map("m", &json!({"open": open})));
    pair.first.create(MAPS, &open).await.ok();
    let kind = json!({"paramKind": {"apiVersion": "v1", "kind": "ConfigMap"}});
    let policy = merged(requiring("params.data.open == 'yes'"), &kind);
    let binding = json!({"paramRef": {"name": "m", "parameterNotFoundAction": "Deny"}});
    enforce(&pair.first, "p", "secrets", [policy, binding]).await;
    let secrets = "/api/v1/namespaces/default/secrets";
    let secret = r#"{"metadata":{"generateName":"s"}}"#;
    pair.lagging.create(secrets, secret).await.ok();
    let path = format!("{MAPS}/m");
    let close = pair.first.ask("PATCH", &path, &closed);
    assert_eq!(
        pair.ask_after(close, "POST", secrets, secret).await.code,
        422
    );
}

#[tokio::test]
async fn a_retry_calls_no_webhook_twice() {
    let server = Server::start().await;
    server.namespace("default").await;
    let service =
        r#"{"metadata":{"generateName":"s-"},"spec":{"type":"NodePort","ports":[{"port":1}]}}"#;
    for (resource, body) in [("pods", POD), ("services", service)] {
        let backend = Backend::start(|_, _| allow()).await;
        configure(
            &server,
            MUTATING,
            &[backend.webhook("first", resource, &json!({}))],
        )
        .await;
        configure(
            &server,
            VALIDATING,
            &[backend.webhook("gated", resource, &json!({}))],
        )
        .await;
        server.ask("GET", MAPS, "").await.ok();
        let move_epoch = async {
            until("both are called", || async {
                backend.received().len() == 2
            })
            .await;
            enforce(
                &server,
                "p",
                resource,
                [requiring("false"), json!({"validationActions": ["Warn"]})],
            )
            .await;
            backend.open_gate();
        };
        let path = format!("/api/v1/namespaces/default/{resource}");
        let (answer, ()) = tokio::join!(server.create(&path, body), move_epoch);
        // The warning shows that there was a second attempt.
        assert_eq!((answer.code, answer.warnings.len()), (201, 1), "{answer:?}");
        assert_eq!(backend.take_paths(), ["/first", "/gated"]);
    }
}

#[tokio::test]
async fn a_status_update_does_not_move_the_epoch() {
    let server = Server::start().await;
    enforce(&server, "p", "pods", [requiring("true"), json!({})]).await;
    let epoch = async || {
        server.ask("GET", MAPS, "").await.ok();
        server.api.storage.cache.policies()
    };
    let (before, path) = (
        epoch().await,
        format!("{GROUP}/validatingadmissionpolicies/p/status"),
    );
    server
        .ask("PATCH", &path, r#"{"status":{"observedGeneration":1}}"#)
        .await
        .ok();
    assert_eq!(epoch().await, before);
}

#[tokio::test]
async fn stored_policies_that_cannot_be_used_admit_nothing() {
    let server = Server::start().await;
    enforce(&server, "p", "configmaps", [requiring("true"), json!({})]).await;
    let path = format!("{GROUP}/validatingadmissionpolicies/p");
    let stored = server.ask("GET", &path, "").await.ok().to_string();
    for (value, code, want) in [
        (
            stored.replace("\"true\"", "\"1 +\""),
            422,
            "compilation error: compilation failed",
        ),
        ("garbage".to_string(), 500, "validatingadmissionpolicies/p"),
    ] {
        let key = "/registry/validatingadmissionpolicies/p";
        server.put_raw(key, &value).await;
        server.ask("GET", MAPS, "").await.ok();
        let answer = try_config_map(&server, &json!({})).await;
        let (found, message) = answer.refusal();
        assert!(found == code && message.contains(want), "{found} {message}");
    }
}
