//! Impersonation, credential plugins and proxies against a real API server.

use api::kubeconfig::Exec;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};

use super::*;

const EXEC_V1: &str = "client.authentication.k8s.io/v1";

async fn list(remote: &Remote) -> Result<(), String> {
    let request = Request::get("/api/v1/namespaces").body(Body::empty());
    let response = remote.clone().call(request.unwrap()).await;
    match response.map_err(|error| error.to_string())?.status() {
        status if status.is_success() => Ok(()),
        status => Err(status.as_str().to_string()),
    }
}

#[tokio::test]
async fn requests_impersonate() {
    let mut world = World::start().await;
    world.config.headers = vec![("Impersonate-User".into(), "josé".into())];
    assert_eq!(list(&world.remote()).await.unwrap_err(), "403");
    let group = ("Impersonate-Group".into(), "system:masters".into());
    world.config.headers.push(group);
    list(&world.remote()).await.unwrap();
}

#[tokio::test]
async fn a_plugin_runs_again_once_its_token_is_rejected() {
    let mut world = World::start().await;
    let path = world.dir.path().join("credential");
    world.config.token = None;
    world.config.exec = Some(Exec {
        api_version: EXEC_V1.into(),
        command: "cat".into(),
        args: vec![path.display().to_string()],
        interactive_mode: "Never".into(),
        ..Exec::default()
    });
    let error = list(&world.remote()).await.unwrap_err();
    assert!(error.starts_with("exec plugin cat: failed"), "{error}");
    let issue = |token: &str| {
        let credential =
            json!({"kind": "ExecCredential", "apiVersion": EXEC_V1, "status": {"token": token}});
        world
            .seams
            .disk
            .write_atomic(&path, credential.to_string().as_bytes())
            .unwrap();
    };
    issue("revoked");
    let remote = world.remote();
    assert_eq!(list(&remote).await.unwrap_err(), "401");
    issue(ADMIN_TOKEN);
    let renewed = async {
        while list(&remote).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(PATIENCE, renewed).await.unwrap();
    let fixed = world.config.clone().logged_in(&world.seams).await.unwrap();
    assert_eq!(fixed.token, Some(Source::Bytes(ADMIN_TOKEN.into())));
}

#[tokio::test]
async fn connections_go_through_the_proxy() {
    let connect = "CONNECT 127.0.0.1:1 HTTP/1.1\r\nHost: 127.0.0.1:1\r\nProxy-Authorization: Basic dTpwQA==\r\n\r\n";
    let http: &[(&[u8], &[u8])] = &[(connect.as_bytes(), b"HTTP/1.1 200 OK\r\n\r\n")];
    let socks: &[(&[u8], &[u8])] = &[
        (&[5, 1, 0], &[5, 0]),
        (
            &[5, 1, 0, 1, 127, 0, 0, 1, 0, 1],
            &[5, 0, 0, 1, 0, 0, 0, 0, 0, 0],
        ),
    ];
    let mut world = World::start().await;
    // Only the proxy knows where this leads.
    world.config.servers = vec!["https://127.0.0.1:1".into()];
    for (prefix, dialogue) in [("http://u:p%40@", http), ("socks5://", socks)] {
        let mut listener = RealNet.listen("127.0.0.1:0").await.unwrap();
        world.config.proxy_url = Some(format!("{prefix}{}", listener.local_addr().unwrap()));
        let proxy = async {
            let (mut near, _) = listener.accept().await.unwrap();
            for (expected, reply) in dialogue {
                let mut sent = vec![0; expected.len()];
                near.read_exact(&mut sent).await.unwrap();
                assert!(
                    sent.eq_ignore_ascii_case(expected),
                    "{}",
                    sent.escape_ascii()
                );
                near.write_all(reply).await.unwrap();
            }
            let mut far = RealNet
                .connect(&world.addresses[0].to_string())
                .await
                .unwrap();
            copy_bidirectional(&mut near, &mut far).await
        };
        let remote = world.remote();
        tokio::select! {
            listed = list(&remote) => listed.unwrap(),
            ended = proxy => panic!("the tunnel ended: {ended:?}"),
        }
    }
    world.config.proxy_url = Some("https://proxy".into());
    let refused = Remote::new(&world.config, &world.seams, &world.tasks).err();
    assert!(refused.unwrap().to_string().starts_with("proxy-url"));
}
