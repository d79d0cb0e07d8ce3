//! What is no resource, and what is done to one, as a stock server answers it.

use api::doc::Doc;
use apiserver_protocol::user::User;
use http::Request;
use http::header::WARNING;
use http_body_util::{BodyExt, Full};
use tower::Service;

use crate::controllers::bootstrap;
use crate::testing::{Server, until};

/// Code, warnings and text of the answer to a GET.
async fn get(
    server: &Server,
    user: User,
    path: &str,
    header: (&str, &str),
) -> (u16, String, String) {
    let request = Request::get(path).header(header.0, header.1);
    let request = request.body(Full::new(bytes::Bytes::new())).unwrap();
    let Ok(answer) = server.service(user).call(request).await;
    let warnings = answer.headers().get_all(WARNING).iter();
    let warnings: Vec<&str> = warnings.map(|value| value.to_str().unwrap()).collect();
    let (code, warnings) = (answer.status().as_u16(), warnings.join("\n"));
    let text = answer.into_body().collect().await.unwrap().to_bytes();
    (code, warnings, String::from_utf8_lossy(&text).into_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paths_answer_as_upstreams() {
    let server = Server::start().await;
    let accept = async |path: &str, accept: &str| {
        let (code, _, text) = get(&server, bootstrap::myself(), path, ("accept", accept)).await;
        (code, text)
    };
    let (code, text) = accept("/readyz?verbose&exclude=nope&exclude=x&exclude=etcd", "").await;
    assert_eq!(code, 200);
    assert!(text.contains("[+]etcd excluded: ok\n"), "{text}");
    let warning = "warn: some health checks cannot be excluded: no matches for \"nope\",\"x\"\n";
    assert!(text.contains(warning), "{text}");
    assert_eq!(accept("/healthz/", "").await.0, 404);

    let (code, text) = accept("/statusz", "*/*").await;
    assert_eq!(code, 200);
    assert!(text.starts_with("\napiserver statusz\nWarning: "), "{text}");
    assert!(text.contains("\nemulationVersion: 1.37\n"), "{text}");
    let object = "application/json;as=Statusz;v=v1beta1;g=config.k8s.io";
    let (code, text) = accept("/statusz", object).await;
    assert_eq!(code, 200);
    let status = Doc::literal(&text);
    let paths = status.root().get("paths").unwrap();
    assert_eq!(
        paths.to_string(),
        r#"["/flagz","/healthz","/livez","/metrics","/readyz","/statusz","/version"]"#
    );
    assert_eq!(status.root().text(&["apiVersion"]), "config.k8s.io/v1beta1");
    assert_eq!(accept("/flagz", object).await.0, 406);
    assert_eq!(accept("/flagz", "").await.0, 200);
    let alpha = object.replace("beta", "alpha");
    let (_, warning, _) = get(&server, bootstrap::myself(), "/statusz", ("accept", &alpha)).await;
    assert!(warning.contains("is deprecated"), "{warning}");

    let (_, metrics) = accept("/metrics", "").await;
    for sample in [
        "authentication_attempts{result=\"success\"} ",
        "authorization_attempts_total{result=\"allowed\"} ",
        "go_goroutines ",
    ] {
        assert!(metrics.contains(sample), "{sample}");
    }

    let flow = "/debug/api_priority_and_fairness";
    let (_, levels) = accept(&format!("{flow}/dump_priority_levels"), "").await;
    let exempt = levels.lines().find(|line| line.starts_with("exempt,"));
    let cells: Vec<&str> = exempt.unwrap().split(',').map(str::trim).collect();
    // No queues, not idle while it answers this, and not about to go.
    assert_eq!(
        cells[..6],
        ["exempt", "0", "false", "false", "0", "1"],
        "{levels}"
    );
    until("levels with queues are in force", || async {
        let (_, queues) = accept(&format!("{flow}/dump_queues"), "").await;
        queues.lines().any(|line| line.starts_with("workload-low,"))
    })
    .await;

    // Nobody in particular.
    let token = ("authorization", "Bearer  two-spaces");
    let (code, warnings, text) = get(&server, User::anonymous(), "/metrics", token).await;
    assert_eq!(code, 403);
    assert!(
        warnings.contains("extra space before the bearer token"),
        "{warnings}"
    );
    let refusal = Doc::literal(&text);
    assert!(refusal.root().get("details").is_some(), "{text}");
}

/// What is asked for one object and says another is no request for either.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn actions_are_on_what_the_path_names() {
    const ELSEWHERE: &str =
        "the namespace of the provided object does not match the namespace sent on the request";
    let server = Server::start().await;
    let default = "/api/v1/namespaces/default";
    for (path, namespace, name, message) in [
        ("pods/a/eviction", "b", "a", ELSEWHERE),
        ("pods/a/binding", "b", "a", ELSEWHERE),
        ("bindings", "b", "a", ELSEWHERE),
        ("serviceaccounts/a/token", "b", "a", ELSEWHERE),
        (
            "pods/a/eviction",
            "",
            "b",
            "name in URL does not match name in Eviction object",
        ),
        (
            "pods/a/binding",
            "",
            "b",
            "name in URL does not match name in Binding object",
        ),
    ] {
        let body = format!(
            r#"{{"metadata":{{"namespace":"{namespace}","name":"{name}"}},"target":{{"name":"n"}}}}"#
        );
        let answer = server.create(&format!("{default}/{path}"), &body).await;
        assert_eq!(answer.refusal(), (400, message), "{path}");
    }
}

#[tokio::test]
async fn errors_about_tables_are_readable_json() {
    let server = Server::start().await;
    for (encoding, query, want) in [
        ("yaml", "watch=1", "application/json;stream=watch"),
        ("vnd.kubernetes.protobuf", "", "application/json, "),
        ("json", "includeObject=x", "includeObject: Invalid value"),
    ] {
        let accept = format!("application/{encoding};as=Table;v=v1;g=meta.k8s.io");
        let path = format!("/api/v1/nodes?{query}");
        let (_, _, text) = get(&server, bootstrap::myself(), &path, ("accept", &accept)).await;
        assert!(text.starts_with('{') && text.contains(want), "{text}");
    }
}
