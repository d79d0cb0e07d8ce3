//! The policies of kubescape/cel-admission-library with their cases, from `$TEST_DATA/corpus`.
#![allow(clippy::disallowed_methods, reason = "reads test data")]

use std::path::{Path, PathBuf};

use api::resources::split_group_version;
use apiserver::testing::webhooks::GROUP;
use apiserver::testing::{Answer, Server};
use serde_json::{Value, json};

fn read(path: &Path) -> Value {
    let text = std::fs::read(path).expect("the corpus in $TEST_DATA");
    let (doc, _) = api::codec::yaml::parse(&text).unwrap();
    serde_json::from_str(&doc.to_string()).unwrap()
}

/// Applies `a.b.[0].c=VALUE`. The value is JSON, or else a string.
fn change(object: &mut Value, assignment: &str) {
    let (path, text) = assignment.split_once('=').unwrap();
    let mut place = object;
    for step in path.split('.') {
        let Some(index) = step
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'))
        else {
            place = &mut place[step];
            continue;
        };
        let index: usize = index.parse().unwrap();
        let mut items = place.as_array().cloned().unwrap_or_default();
        items.resize(items.len().max(index + 1), Value::Null);
        *place = Value::Array(items);
        place = &mut place[index];
    }
    *place = serde_json::from_str(text).unwrap_or_else(|_| json!(text));
}

async fn create(server: &Server, object: &Value, query: &str) -> Answer {
    let api_version = object["apiVersion"].as_str().unwrap();
    let (group, version) = split_group_version(api_version);
    server.ask("GET", "/api/v1/namespaces", "").await.ok();
    let catalog = server.api.registry.catalog();
    let mut resources = catalog.version(group, version).unwrap().resources.iter();
    let resource = resources.find(|one| object["kind"] == *one.kind).unwrap();
    let namespace = object["metadata"]["namespace"]
        .as_str()
        .unwrap_or("default");
    let root = if group.is_empty() { "api" } else { "apis" };
    let place = match resource.namespaced {
        true => format!("namespaces/{namespace}/"),
        false => String::new(),
    };
    let path = format!("/{root}/{api_version}/{place}{}{query}", resource.name);
    server.create(&path, &object.to_string()).await
}

#[tokio::test]
async fn every_case_has_the_expected_verdict() {
    let corpus = PathBuf::from(std::env::var_os("TEST_DATA").expect("cargo sets TEST_DATA"))
        .join("corpus/kubescape");
    let template = |name: &str| read(&corpus.join("test-resources").join(name));
    let server = Server::start().await;
    for namespace in ["default", "test-namespace"] {
        server.namespace(namespace).await;
    }
    let definition = read(&corpus.join("configuration/policy-configuration-definition.yaml"));
    create(&server, &definition, "").await.ok();
    for name in [
        "default-control-configuration.yaml",
        "empty-control-configuration.yaml",
    ] {
        let mut parameters = template(name);
        parameters["metadata"]["name"] = json!(name);
        create(&server, &parameters, "").await.ok();
    }
    let (mut count, mut wrong) = (0, Vec::new());
    for control in std::fs::read_dir(corpus.join("controls")).unwrap() {
        let control = control.unwrap().path();
        if !control.is_dir() {
            continue;
        }
        let policy = read(&control.join("policy.yaml"));
        create(&server, &policy, "").await.ok();
        let mut bound = Value::Null;
        for case in read(&control.join("tests.json")).as_array().unwrap() {
            let text = |key: &str, default| case[key].as_str().unwrap_or(default);
            let mut binding = template(text("binding_template", "policy-binding.yaml"));
            binding["spec"]["policyName"] = policy["metadata"]["name"].clone();
            let parameters = text("param_template", "default-control-configuration.yaml");
            binding["spec"]["paramRef"]["name"] = json!(parameters);
            if binding != bound {
                let path = format!("{GROUP}/validatingadmissionpolicybindings/placeholder");
                server.ask("DELETE", &path, "").await;
                create(&server, &binding, "").await.ok();
                bound = binding;
            }
            let mut object = template(text("template", ""));
            for assignment in case["field_change_list"].as_array().into_iter().flatten() {
                change(&mut object, assignment.as_str().unwrap());
            }
            let answer = create(&server, &object, "?dryRun=All").await;
            let message = answer.doc.root().text(&["message"]);
            let is_warned = answer
                .warnings
                .iter()
                .any(|text| text.contains("AdmissionPolicy"));
            let verdict = match answer.code {
                201 if is_warned => "warn",
                // The ServiceAccount `default` exists, which is found after admission.
                201 | 409 => "pass",
                _ if message.contains("denied request") => "fail",
                _ => "invalid",
            };
            count += 1;
            if verdict != text("expected", "") {
                wrong.push(format!(
                    "{}: {}: {verdict} {message}",
                    policy["metadata"]["name"], case["name"]
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(count, 628);
}
