//! One object that is written through several versions. The answers are those of kube-apiserver 1.34.

use api::doc::Doc;

use crate::testing::Server;

const V1: &str = "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers";
const V2: &str = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";
const AUTOSCALER: &str = r#"{"metadata":{"name":"a"},"spec":{"maxReplicas":3,"scaleTargetRef":{"kind":"Deployment","name":"d","apiVersion":"apps/v1"}}}"#;

#[tokio::test]
async fn a_target_is_owned_in_the_words_of_whoever_set_it_last() {
    let owned = |doc: &Doc| {
        ["f:targetCPUUtilizationPercentage", "f:metrics"].map(|key| doc.to_string().contains(key))
    };
    let server = Server::start().await;
    assert_eq!(
        owned(&server.create(V1, AUTOSCALER).await.ok()),
        [true, false]
    );

    let path = format!("{V2}/a");
    let older = r#"{"apiVersion":"autoscaling/v1","spec":{"targetCPUUtilizationPercentage":7}}"#;
    let patched = server.ask("PATCH", &path, older).await.ok();
    assert!(patched.to_string().contains(r#""averageUtilization":7}"#));
    assert_eq!(owned(&patched), [false, true]);

    let secret = r#"{"apiVersion":"v1","kind":"Secret"}"#;
    let answer = server.ask("PATCH", &path, secret).await;
    let (code, message) = answer.refusal();
    let why = "converting (v1.Secret) to (autoscaling.HorizontalPodAutoscaler): unknown conversion";
    assert!(code == 422 && message.ends_with(why), "{code} {message}");
}
