//! Users and roles on clusters, through the JSON gateway. [`random`] compares the responses with etcd's.
#![allow(clippy::unwrap_used, reason = "helpers of a test")]

mod random;
mod takeover;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use raft_store::member::Member;
use raft_store::pb::etcdserverpb::{MemberRemoveRequest, MemberRemoveResponse};
use raft_store::remote::{Login, RemoteConfig, RemoteStore};
use serde_json::{Value, json};
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::client::Grpc;
use tonic_prost::ProstCodec;

use crate::gateway::{line, send_as};
use crate::probes::channel;
use crate::support::{Cluster, PATIENCE, eventually, put};

const DENIED: &str = "etcdserver: permission denied";

#[derive(Clone)]
struct Client {
    address: String,
    /// Empty for none.
    token: String,
}

/// The messages of one response.
struct Messages(BufReader<TcpStream>);

impl Messages {
    async fn next(&mut self) -> Value {
        let line = timeout(PATIENCE, line(&mut self.0)).await.unwrap();
        serde_json::from_str(&line).unwrap()
    }
}

impl Client {
    fn anonymous(member: &Member) -> Client {
        Client {
            address: member.client_addresses()[0].to_string(),
            token: String::new(),
        }
    }

    fn at(&self, member: &Member) -> Client {
        Client {
            token: self.token.clone(),
            ..Client::anonymous(member)
        }
    }

    async fn open(&self, path: &str, body: &Value) -> Messages {
        Messages(send_as(&self.address, &self.token, path, body).await.1)
    }

    async fn call(&self, path: &str, body: &Value) -> Value {
        self.open(path, body).await.next().await
    }

    async fn must(&self, path: &str, body: Value) -> Value {
        let response = self.call(path, &body).await;
        assert!(response["code"].is_null(), "{path}: {response}");
        response
    }

    /// Each user's password is its name.
    async fn login(&self, name: &str) -> Client {
        let login = json!({ "name": name, "password": name });
        let response = self.must("auth/authenticate", login).await;
        Client {
            token: response["token"].as_str().unwrap().to_owned(),
            ..self.clone()
        }
    }

    async fn add_user(&self, name: &str) {
        self.must("auth/user/add", json!({ "name": name, "password": name }))
            .await;
        self.must("auth/role/add", json!({ "name": name })).await;
        self.must("auth/user/grant", json!({ "user": name, "role": name }))
            .await;
    }

    async fn grant(&self, key: &str, end: &str) {
        let perm = json!({ "permType": 2, "key": b64(key), "range_end": b64(end) });
        self.must("auth/role/grant", json!({ "name": "app", "perm": perm }))
            .await;
    }

    async fn revoke(&self, key: &str, end: &str) {
        let revoke = json!({ "role": "app", "key": b64(key), "range_end": b64(end) });
        self.must("auth/role/revoke", revoke).await;
    }
}

fn b64(text: &str) -> String {
    STANDARD.encode(text)
}

/// Enables authentication. Returns the clients of `root` and of `app`, which may use the keys from `a` to `b`.
async fn enable(member: &Member) -> (Client, Client) {
    let client = Client::anonymous(member);
    client.add_user("root").await;
    client.add_user("app").await;
    client.grant("a", "b").await;
    client.must("auth/enable", json!({})).await;
    (client.login("root").await, client.login("app").await)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_store_has_users_without_being_finalized() {
    let cluster = Cluster::start(1).await;
    let member = cluster.member(0);
    Client::anonymous(member).add_user("app").await;
    assert_eq!(member.mvcc().revision(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn grants_and_revocations_hold_on_every_member_once_acknowledged() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.member(cluster.leader().await);
    let (root, app) = enable(leader).await;
    let request = json!({ "key": b64("k"), "serializable": true });
    // Followers learn of a commit some milliseconds after its acknowledgement.
    for (_, member) in cluster.running() {
        let app = app.at(member);
        for path in ["kv/range", "kv/put"] {
            root.grant("k", "").await;
            app.must(path, request.clone()).await;
            root.revoke("k", "").await;
            assert_eq!(app.call(path, &request).await["message"], DENIED);
        }
        root.grant("k", "").await;
        let create = json!({ "create_request": request });
        let mut watch = app.open("watch", &create).await;
        assert!(watch.next().await["result"]["canceled"].is_null());
        put(leader, "k", "public").await.unwrap();
        assert!(watch.next().await["result"]["events"].is_array());
        root.revoke("k", "").await;
        put(leader, "k", "secret").await.unwrap();
        let reason = format!("rpc error: code = PermissionDenied desc = {DENIED}");
        for response in [watch.next().await, app.call("watch", &create).await] {
            assert_eq!(response["result"]["cancel_reason"], reason, "{response}");
        }
    }
    let create = json!({ "create_request": { "key": b64("a") } });
    let mut idle = app.open("watch", &create).await;
    idle.next().await;
    root.must("auth/user/delete", json!({ "name": "app" }))
        .await;
    assert_eq!(
        idle.next().await["error"]["message"],
        "etcdserver: invalid auth token"
    );
    cluster.converge().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_service_checks_permissions() {
    let cluster = Cluster::start(1).await;
    let (root, app) = enable(cluster.member(0)).await;
    let secret = b64("secret");
    root.must("lease/grant", json!({ "ID": 7, "TTL": 600 }))
        .await;
    root.must("kv/put", json!({ "key": secret, "lease": 7 }))
        .await;
    // Each method ignores the fields of the others.
    let body = json!({
        "ID": 7, "keys": true, "key": secret, "name": secret, "action": 1,
        "leader": { "key": secret }, "compare": [{ "key": secret }],
    });
    let paths = "kv/range kv/put kv/deleterange kv/txn kv/compaction lease/revoke lease/keepalive lease/timetolive
        lease/leases cluster/member/add cluster/member/remove cluster/member/update cluster/member/promote
        maintenance/alarm maintenance/defragment maintenance/hash maintenance/hashkv maintenance/snapshot
        maintenance/transfer-leadership maintenance/downgrade auth/disable lock/lock lock/unlock
        election/campaign election/proclaim election/leader election/observe election/resign";
    let anonymous = Client::anonymous(cluster.member(0));
    for path in paths.split_whitespace() {
        for (client, error) in [(&app, DENIED), (&anonymous, "user name is empty")] {
            let response = client.call(path, &body).await.to_string();
            assert!(response.contains(error), "{path}: {response}");
        }
    }
    let for_users = "lease/grant maintenance/status maintenance/alarm cluster/member/list";
    for path in for_users.split(' ') {
        app.must(path, json!({})).await;
        assert_eq!(anonymous.call(path, &json!({})).await["code"], 3, "{path}");
    }
    let status = anonymous.call("auth/status", &json!({})).await;
    assert_eq!(status["enabled"], true, "{status}");

    let election = json!({ "name": b64("a") });
    app.must("election/campaign", election.clone()).await;
    let mut observer = app.open("election/observe", &election).await;
    assert!(observer.next().await["result"]["kv"].is_object());
    root.revoke("a", "b").await;
    assert_eq!(observer.next().await["error"]["message"], DENIED);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_change_is_denied_if_its_message_arrives_after_a_revocation() {
    let cluster = Cluster::start(1).await;
    let (root, app) = enable(cluster.member(0)).await;
    let grant = json!({ "user": "app", "name": "app", "role": "root" });
    root.must("auth/user/grant", grant.clone()).await;
    // Polled only after the request's headers are queued.
    let message = futures::stream::once(async move {
        root.must("auth/user/revoke", grant).await;
        MemberRemoveRequest { id: 1 }
    });
    let mut request = tonic::Request::new(message);
    request
        .metadata_mut()
        .insert("token", app.token.parse().unwrap());
    let mut grpc = Grpc::new(channel(cluster.member(0)).await);
    grpc.ready().await.unwrap();
    let path = "/etcdserverpb.Cluster/MemberRemove".parse().unwrap();
    let codec = ProstCodec::<MemberRemoveRequest, MemberRemoveResponse>::default();
    let response = grpc.client_streaming(request, path, codec).await;
    assert_eq!(response.unwrap_err().message(), DENIED);
}

#[tokio::test(flavor = "multi_thread")]
async fn users_and_tokens_survive_a_restart_and_reach_a_new_member_by_snapshot() {
    let mut cluster = Cluster::start_tuned(1, |config| {
        config.limits.log_entries_kept = 1;
        config.limits.checkpoint_log_bytes = 4096;
    })
    .await;
    let (_, app) = enable(cluster.member(0)).await;
    let enabled_at = cluster.member(0).applied_index();
    cluster.stop(0).await;
    cluster.restart(0).await;
    eventually("a purged log", || async {
        put(cluster.member(0), "k", &"x".repeat(4096)).await.ok()?;
        (cluster.member(0).log_start() > enabled_at).then_some(())
    })
    .await;
    cluster.join(true).await;
    cluster.converge().await;
    for (_, member) in cluster.running() {
        let read = |key| json!({ "key": b64(key), "serializable": true });
        let app = app.at(member);
        app.must("kv/range", read("a")).await;
        assert_eq!(app.call("kv/range", &read("k")).await["message"], DENIED);
    }
    put(cluster.member(0), "k", "hashed with the users")
        .await
        .unwrap();
    cluster.converge().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_remote_store_logs_in_again_and_a_file_disables_authentication() {
    let cluster = Cluster::start(1).await;
    let member = cluster.member(0);
    let (root, _) = enable(member).await;
    let config = RemoteConfig::new([&root.address]);
    let anonymous = RemoteStore::new(config, member.seams(), member.tasks()).unwrap();
    let app = anonymous.clone().with_login(Login::new("app", "app"));
    put(&app, "a", "1").await.unwrap();
    let same = json!({ "name": "app", "password": "app" });
    root.must("auth/user/changepw", same).await;
    put(&app, "a", "2").await.unwrap();
    put(&anonymous, "a", "3").await.unwrap_err();
    anonymous.members(false).await.unwrap_err();
    anonymous.topology().await.unwrap_err();
    anonymous.takeover_status().await.unwrap_err();
    let new = anonymous.clone().with_login(Login::new("app", "app"));
    assert_eq!(new.topology().await.unwrap().unwrap().members.len(), 1);
    assert_eq!(new.members(false).await.unwrap().members.len(), 1);
    let denied = app.healthy_members().await.unwrap_err().to_string();
    assert!(denied.contains("permission denied"), "{denied}");

    let (disk, file) = (
        &member.seams().disk,
        member.config().data_dir.join("disable-auth"),
    );
    disk.write_atomic(&file, b"").unwrap();
    eventually("an anonymous write", || async {
        put(&anonymous, "a", "4").await.ok()
    })
    .await;
    assert!(!disk.exists(&file).unwrap());
}
