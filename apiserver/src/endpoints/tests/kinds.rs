//! Rules of single kinds that show only in a whole request.

use api::at::At;
use api::doc::Doc;
use api::minor::Minor;
use serde_json::json;

use crate::testing::Server;

#[tokio::test]
async fn zero_replicas_and_generations_need_1_37() {
    const GOOD: &str = r#"{"metadata":{"name":"a"},"spec":{"minReplicas":1,"maxReplicas":3,
        "scaleTargetRef":{"apiVersion":"apps/v1","kind":"Deployment","name":"d"}}}"#;
    const ALL: &str = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";
    const ZERO: &str = r#"{"spec":{"minReplicas":0,"metrics":[{"type":"External",
            "external":{"metric":{"name":"q"},"target":{"type":"Value","value":"1"}}}]}}"#;
    let server = Server::start_at(Minor::V1_36).await;
    let patch = async |body: &str| server.ask("PATCH", &format!("{ALL}/a"), body).await;
    let generation = |doc: Doc| At::root(&doc).path(&["metadata", "generation"]).opt_int();
    // Version 1 has the conditions in an annotation.
    let set_condition = async |version: &str, observed: i64| {
        let conditions =
            json!([{"type": "AbleToScale", "status": "True", "observedGeneration": observed}]);
        let body = match version {
            "v1" => json!({"metadata": {"annotations": {
                    "autoscaling.alpha.kubernetes.io/conditions": conditions.to_string()}}}),
            _ => json!({"status": {"conditions": conditions}}),
        };
        let path = format!("{ALL}/a/status").replace("v2", version);
        server.ask("PATCH", &path, &body.to_string()).await
    };
    assert_eq!(generation(server.create(ALL, GOOD).await.ok()), None);
    assert_eq!(
        generation(patch(r#"{"spec":{"maxReplicas":4}}"#).await.ok()),
        None
    );
    assert!(patch(ZERO).await.refusal().1.ends_with("equal to 1"));
    for version in ["v1", "v2"] {
        let stored = set_condition(version, 5).await.ok().to_string();
        assert!(!stored.contains("observedGeneration"), "{stored}");
    }

    server.finalize().await;
    assert_eq!(generation(patch(ZERO).await.ok()), Some(1));
    for (version, expected) in [
        ("v1", r#"observedGeneration\":5"#),
        ("v2", r#"observedGeneration":5"#),
    ] {
        let stored = set_condition(version, 5).await.ok();
        assert!(stored.to_string().contains(expected), "{stored}");
        assert_eq!(generation(stored), Some(1));
        assert_eq!(set_condition(version, -1).await.code, 422);
    }
    let second = GOOD.replace(r#""name":"a""#, r#""name":"b""#);
    assert_eq!(generation(server.create(ALL, &second).await.ok()), Some(1));
}

#[tokio::test]
async fn only_labels_taken_from_the_template_get_the_generated_ones() {
    let server = Server::start().await;
    server.namespace("n").await;
    let spec = r#"{"template":{"metadata":{"labels":{"name":"b"}},"spec":{"restartPolicy":"Never","containers":[{"name":"c","image":"i"}]}}}"#;
    for (metadata, want) in [
        (r#"{"name":"taken"}"#, "taken"),
        (r#"{"name":"sent","labels":{"name":"b"}}"#, ""),
    ] {
        let sent = format!(r#"{{"metadata":{metadata},"spec":{spec}}}"#);
        let jobs = "/apis/batch/v1/namespaces/n/jobs";
        let made = server.create(jobs, &sent).await.ok();
        assert_eq!(made.root().text(&["metadata", "labels", "job-name"]), want);
    }
}

#[tokio::test]
async fn limits_without_a_name_get_one() {
    let server = Server::start().await;
    let path = "/api/v1/namespaces/default/limitranges";
    let limits = r#"{"spec":{"limits":[{"type":"Pod","max":{"cpu":"1"}}]}}"#;
    let made = server.create(path, limits).await.ok();
    let name = At::root(&made).path(&["metadata", "name"]).str();
    assert!(!name.is_empty());
    let found = server.ask("GET", &format!("{path}/{name}"), "").await;
    assert_eq!(found.code, 200);
}
