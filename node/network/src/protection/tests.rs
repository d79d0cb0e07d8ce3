//! The sources of the protected paths.

use std::net::SocketAddr;
use std::time::Duration;

use apiserver::instance::Placement;
use apiserver::testing::until;
use jiff::Timestamp;
use node_base::config::Config;
use node_base::ports::Protocol;
use node_base::protected::LocalMaster;
use seams::Seams;

use super::follower::target;
use super::seen::{MAX_SERVERS, Seen};
use super::*;
use crate::network::testing::no_master;
use crate::test_node::TestNode;

fn socket(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

#[tokio::test(start_paused = true)]
async fn the_rules_of_a_name_server_are_released_once_lookups_have_kept_failing() {
    let (client, seams) = (kube::Client::new(no_master(), "default"), Seams::real());
    let ctx = &Context::new(Config::new("node"), client, &seams, &seams.tasks());
    let failing = Protected {
        name_servers: [[10, 0, 9, 53].into()].into(),
        unresolved_since: Some(Instant::now()),
        is_listed: true,
        ..Protected::default()
    };
    let deadline = failing.lookup_deadline().unwrap();
    ctx.protected.send_replace(Arc::new(failing));
    let released = tokio::sync::Notify::new();
    let release = |paths: Arc<Protected>| {
        let paths = paths.without_working_name_servers(Instant::now());
        if !paths.name_servers.is_empty() {
            released.notify_one();
        }
        std::future::ready(Ok(()))
    };
    let releasing = release_until(ctx, released.notified(), release);
    tokio::time::timeout_at(deadline + Duration::from_secs(60), releasing)
        .await
        .unwrap();
    assert!(Instant::now() >= deadline);
}

#[test]
fn urls_have_default_ports() {
    for (url, host, port) in [
        ("https://api.example", "api.example", 443),
        ("https://[fd00::1]:6443/", "fd00::1", 6443),
        ("socks5://user:secret@10.0.0.9", "10.0.0.9", 1080),
    ] {
        assert_eq!(target(url), Some((host.into(), port)));
    }
}

#[test]
fn a_server_is_remembered_for_a_week_and_current_ones_come_first() {
    let day = |n: i64| Timestamp::from_second(n * 86_400).unwrap();
    let server = socket("10.0.0.1:6443");
    let mut seen = Seen::default();
    seen.update([server].into_iter(), day(5000));
    for (n, count) in [(100, 1), (107, 1), (108, 0)] {
        seen.update(std::iter::empty(), day(n));
        assert_eq!(seen.servers().count(), count, "day {n}");
    }
    let many = (1..1000).map(|port| SocketAddr::new([10, 0, 0, 0].into(), port));
    seen.update(many, day(200));
    seen.update([server].into_iter(), day(200));
    assert_eq!(seen.servers().count(), MAX_SERVERS);
    assert!(seen.servers().any(|it| it == server));
}

#[tokio::test]
async fn names_endpoints_the_virtual_ip_and_saved_masters_are_followed() {
    let mut node = TestNode::start().await;
    let placement = Placement {
        virtual_ip: "192.0.2.100".parse().ok(),
        ..Placement::default()
    };
    node.server.api.placement.set(placement).unwrap();
    until("the virtual IP is published", || async {
        let endpoints = node
            .server
            .ask("GET", client::remote::masters::ENDPOINTS, "");
        endpoints.await.doc.to_string().contains("192.0.2.100")
    })
    .await;
    let directory = node.ctx.config.checkpoints_dir();
    let today = node.ctx.now().as_second() / 86_400;
    std::fs::create_dir_all(&directory).unwrap();
    let file = directory.join("masters.json");
    std::fs::write(&file, format!(r#"{{"192.0.2.9:6443":{today}}}"#)).unwrap();

    let urls = watch::channel(vec!["https://localhost:8443".to_string()]).1;
    // The resolver rejects an empty label without a query.
    let proxy = vec!["http://192.0.2.50:3128".into(), "https://a..b:1".into()];
    let protection = Protection::new(urls, proxy, Arc::new(|| Err("damaged".into())));
    protection.start_for_agent(&mut node.ctx).await;
    let has = |text| protection.current.borrow().servers.contains(&socket(text));
    assert!(has("192.0.2.9:6443") && has("192.0.2.50:3128"));
    let master = protection.current.borrow().local_master.clone();
    assert_eq!(master, Some(LocalMaster::default()));
    let confirmed = protection.current.borrow().confirmed(Instant::now());
    assert_eq!(confirmed.local_master, None, "assumed ports evict no pod");
    until("all sources are read", || async {
        let saved = std::fs::read_to_string(&file).unwrap();
        let all = ["127.0.0.1:8443", "192.0.2.1:6443", "192.0.2.100:6443"];
        all.into_iter().all(has) && saved.contains("192.0.2.1:6443")
    })
    .await;
    assert_eq!(protection.current.borrow().unresolved_since, None);
}

/// Starts the follower of a node that saw `server` so many days ago. The sender makes it read the machine again.
async fn follow(
    node: &mut TestNode,
    (server, days): (&str, i64),
    read: ReadLocalMaster,
) -> (watch::Sender<Vec<String>>, watch::Receiver<Arc<Protected>>) {
    let directory = node.ctx.config.checkpoints_dir();
    let day = node.ctx.now().as_second() / 86_400 - days;
    std::fs::create_dir_all(&directory).unwrap();
    std::fs::write(
        directory.join("masters.json"),
        format!(r#"{{"{server}":{day}}}"#),
    )
    .unwrap();
    let urls = watch::Sender::default();
    let protection = Protection::new(urls.subscribe(), Vec::new(), read);
    protection.start_for_agent(&mut node.ctx).await;
    (urls, protection.current.subscribe())
}

#[tokio::test]
async fn members_are_followed_and_kept_while_their_record_is_unreadable() {
    let mut node = TestNode::start().await;
    let (members, record) = watch::channel(Vec::new());
    let read: ReadLocalMaster = Arc::new(move || {
        let members = record.borrow().clone();
        Ok(Some(LocalMaster {
            is_record_unreadable: members.is_empty(),
            members,
            ..LocalMaster::default()
        }))
    });
    let (urls, current) = follow(&mut node, ("198.51.100.2:2390", 30), read).await;
    let has = |text| current.borrow().has_socket(Protocol::Tcp, socket(text));
    assert!(has("198.51.100.2:2390"));

    let joined = ["https://203.0.113.3:2391", "https://localhost:2392"];
    members.send_replace(joined.map(String::from).into());
    urls.send_replace(Vec::new());
    until("the new members are protected", || async {
        has("203.0.113.3:2391") && has("127.0.0.1:2392")
    })
    .await;
    assert!(!has("203.0.113.3:443"));
    assert!(
        current
            .borrow()
            .is_covered_by(&"203.0.113.0/24".parse().unwrap())
    );
}

#[tokio::test]
async fn an_api_server_without_settings_keeps_its_store_while_it_restarts() {
    let read: ReadLocalMaster = Arc::new(|| Ok(None));
    // The name of a proxy may resolve to this machine too.
    for (server, is_master) in [("198.51.100.1:0", true), ("198.51.100.1:3128", false)] {
        let mut node = TestNode::start().await;
        let addresses = &node.ctx.addresses;
        addresses.send_replace(vec![[198, 51, 100, 1].into()]);
        let (_urls, current) = follow(&mut node, (server, 0), read.clone()).await;
        let has_store = current.borrow().has_remote_port(Protocol::Tcp, 2379);
        assert_eq!(has_store, is_master, "{server}");
    }

    let mut node = TestNode::start().await;
    node.ctx.addresses.send_replace(vec![[192, 0, 2, 1].into()]);
    let _following = follow(&mut node, ("192.0.2.9:6443", 0), read).await;
    let file = node.ctx.config.checkpoints_dir().join("masters.json");
    until("its own endpoint is saved", || async {
        let saved = std::fs::read_to_string(&file).unwrap();
        saved.contains("192.0.2.1:0")
    })
    .await;
}
