//! Methods that paths do not take, and HEAD, as a stock server answers them.

use bytes::Bytes;
use http::Request;
use http::header::CONTENT_LENGTH;
use http_body::Body as _;
use http_body_util::{BodyExt, Empty};
use tower::Service;

use crate::controllers::bootstrap;
use crate::testing::Server;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paths_take_the_methods_that_upstreams_take() {
    let server = Server::start().await;
    let mut service = server.service(bootstrap::myself());
    for (path, [get, head, post]) in [
        ("/version", [200, 405, 405]),
        ("/api", [200, 405, 405]),
        ("/api/v1", [200, 405, 405]),
        ("/apis", [200, 200, 200]),
        ("/apis/apps", [200, 200, 200]),
        ("/apis/apps/v1", [200, 405, 405]),
        ("/apis/apps/v9", [404, 404, 404]),
        ("/openid/v1/jwks", [200, 405, 405]),
        ("/livez/ping", [200, 200, 200]),
        ("/nothing", [404, 404, 404]),
        ("/api/v1/pods", [200, 405, 405]),
        ("/api/v1/nodes/n?export=true", [400, 405, 405]),
        ("/api/v1/namespaces/n/bindings/b", [404, 405, 404]),
        ("/api/v1/nodes/n", [404, 405, 405]),
    ] {
        for (method, code) in [("GET", get), ("HEAD", head), ("POST", post)] {
            let request = Request::builder().method(method).uri(path);
            let request = request.body(Empty::<Bytes>::new()).unwrap();
            let Ok(answer) = service.call(request).await;
            assert_eq!(answer.status(), code, "{method} {path}");
            if method == "HEAD" {
                let length = answer.headers()[CONTENT_LENGTH].to_str().unwrap();
                assert!(length != "0" && answer.body().is_end_stream(), "{path}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_path_that_the_index_names_answers() {
    let server = Server::start().await;
    let mut service = server.service(bootstrap::myself());
    let mut get = async |path: &str| {
        let request = Request::builder().uri(path).body(Empty::<Bytes>::new());
        let Ok(answer) = service.call(request.unwrap()).await;
        let code = answer.status();
        (code, answer.into_body().collect().await.unwrap().to_bytes())
    };
    let (_, index) = get("/").await;
    let index: serde_json::Value = serde_json::from_slice(&index).unwrap();
    let paths = index["paths"].as_array().unwrap();
    for wanted in ["/apis/apps/v1", "/readyz/etcd", "/openapi/v3"] {
        assert!(paths.iter().any(|path| path == wanted), "{wanted}");
    }
    for path in paths {
        let path = path.as_str().unwrap();
        assert_eq!(get(path).await.0, 200, "{path}");
    }
    // What came of the checks is counted.
    let (_, page) = get("/metrics/slis").await;
    let page = String::from_utf8(page.to_vec()).unwrap();
    let seen = r#"kubernetes_healthcheck{name="etcd",type="readyz"} 1"#;
    assert!(page.contains(seen), "{page}");
    let (_, page) = get("/metrics").await;
    let page = String::from_utf8(page.to_vec()).unwrap();
    assert!(page.contains("kubernetes_build_info{build_date="), "{page}");
    let size = "apiserver_storage_size_bytes{storage_cluster_id=\"etcd-0\"}";
    assert!(page.contains(size), "{page}");
    let (code, text) = get("/apis/example.com/v1/namespaces/n/pods").await;
    assert_eq!(code, 404);
    assert_eq!(text, "404 page not found\n");
    // A version that a known group does not have is a mistake about the API.
    for path in [
        "/apis/apps/v9",
        "/apis/apps/v9/deployments",
        "/api/v9",
        "/version/x",
    ] {
        let (code, text) = get(path).await;
        assert_eq!(code, 404);
        let status: serde_json::Value = serde_json::from_slice(&text).unwrap();
        let message = "the server could not find the requested resource";
        assert_eq!(status["message"], message, "{path}");
    }
}
