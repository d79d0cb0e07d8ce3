//! Reads of bounded staleness on a server that is cut off from the store.

use crate::registry::myself;
use crate::testing::Server;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const HEADER: &str = "trireme-max-staleness";

async fn send(server: &Server, method: &str, suffix: &str, bound: &str) -> (u16, String) {
    let (user, path) = (myself(), format!("{MAPS}{suffix}"));
    let headers = [(HEADER, bound)];
    let (parts, body) = server.send(&user, method, &path, &headers, b"").await;
    (parts.status.as_u16(), String::from_utf8_lossy(&body).into())
}

#[tokio::test]
async fn a_bounded_read_is_local_within_its_bound_and_consistent_beyond() {
    let server = Server::start().await;
    let (apart, store) = server.another_with_losses("two").await;
    store.cut_off(true);
    let new = r#"{"metadata":{"name":"new"}}"#;
    server.create(MAPS, new).await.ok();
    assert_eq!(send(&apart, "GET", "", "1h").await.0, 200);
    let beyond = [
        "",
        "/new",
        "?resourceVersion=0",
        "?resourceVersion=1",
        "?watch=1&resourceVersion=0",
    ];
    let beyond = beyond.map(|suffix| send(&apart, "GET", suffix, "1ns"));
    for (code, body) in futures::future::join_all(beyond).await {
        assert_eq!(code, 503, "{body}");
        assert!(body.contains("maximum staleness of 1ns"), "{body}");
    }
    // A deletion selects from the current state, whatever the header says.
    assert_ne!(
        send(&apart, "DELETE", "?labelSelector=a", "1h").await.0,
        200
    );
    store.cut_off(false);
    assert_eq!(send(&apart, "GET", "/new", "0").await.0, 200);
}

#[tokio::test]
async fn an_invalid_bound_is_rejected() {
    let server = Server::start().await;
    for (bound, reason) in [
        ("5", "missing unit"),
        ("-1s", "is negative"),
        ("soon", "invalid duration"),
        ("", "invalid duration"),
        ("9999999h", "invalid duration"),
    ] {
        for suffix in ["", "/a", "?watch=1", "?resourceVersion=1&limit=1"] {
            let (code, body) = send(&server, "GET", suffix, bound).await;
            assert_eq!(code, 400, "{bound}: {body}");
            assert!(body.contains(HEADER) && body.contains(reason), "{body}");
        }
    }
    let (user, twice) = (myself(), [(HEADER, "1s"), (HEADER, "2s")]);
    let (parts, _) = server.send(&user, "GET", MAPS, &twice, b"").await;
    assert_eq!(parts.status, 400);
}
