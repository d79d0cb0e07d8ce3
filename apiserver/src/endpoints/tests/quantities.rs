//! An amount in another notation is stored, but is no change.

use api::doc::Doc;
use apiserver_strategies::validation::At;

use crate::testing::Server;

const CONTAINERS: &str =
    r#""containers":[{"name":"c","image":"i","resources":{"requests":{"memory":"1Gi"}}}]"#;
const CLAIM: &str =
    r#"{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1Gi"}}}"#;

fn generation(object: &Doc) -> i64 {
    At::root(object).path(&["metadata", "generation"]).int()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn immutable_fields_and_generations_go_by_amount() {
    let server = Server::start().await;
    server.namespace("n").await;
    let selected = format!(
        r#""selector":{{"matchLabels":{{"a":"b"}}}},"template":{{"metadata":{{"labels":{{"a":"b"}}}},"spec":{{{CONTAINERS}}}}}"#
    );
    let job = format!(r#"{{"template":{{"spec":{{"restartPolicy":"Never",{CONTAINERS}}}}}}}"#);
    let set = format!(
        r#"{{{selected},"volumeClaimTemplates":[{{"metadata":{{"name":"v"}},"spec":{CLAIM}}}]}}"#
    );
    for (api, resource, spec, is_immutable) in [
        ("api", "pods", format!("{{{CONTAINERS}}}"), true),
        ("api", "persistentvolumeclaims", CLAIM.to_string(), true),
        ("apis/batch", "jobs", job, true),
        ("apis/apps", "statefulsets", set, true),
        ("apis/apps", "deployments", format!("{{{selected}}}"), false),
    ] {
        let all = format!("/{api}/v1/namespaces/n/{resource}");
        let body = format!(r#"{{"metadata":{{"name":"a"}},"spec":{spec}}}"#);
        let created = server.create(&all, &body).await.ok();
        let one = format!("{all}/a");
        let with = |amount: &str| {
            created
                .to_string()
                .replace("\"1Gi\"", &format!("\"{amount}\""))
        };
        let other = server
            .ask("PUT", &format!("{one}?dryRun=All"), &with("1G"))
            .await;
        assert_eq!(
            other.code,
            if is_immutable { 422 } else { 200 },
            "{resource}"
        );
        let status = format!("{one}/status?dryRun=All");
        let kept = server.ask("PUT", &status, &with("1073741824")).await.ok();
        assert!(!kept.to_string().contains("1073741824"), "{kept}");
        let updated = server.ask("PUT", &one, &with("1073741824")).await.ok();
        assert!(!updated.to_string().contains("\"1Gi\""), "{updated}");
        assert_eq!(generation(&updated), generation(&created), "{resource}");
    }
}
