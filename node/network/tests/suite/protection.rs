//! The sources of the protected paths.

use std::net::SocketAddr;
use std::sync::Arc;

use apiserver::instance::Placement;
use apiserver::testing::until;
use node_base::ports::Protocol;
use node_base::protected::{LocalMaster, Protected};
use node_network::protection::{Protection, ReadLocalMaster};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::test_node::TestNode;

fn socket(text: &str) -> SocketAddr {
    text.parse().unwrap()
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
    let has = |text| node.ctx.protected.borrow().servers.contains(&socket(text));
    assert!(has("192.0.2.9:6443") && has("192.0.2.50:3128"));
    let master = node.ctx.protected.borrow().local_master.clone();
    assert_eq!(master, Some(LocalMaster::default()));
    let confirmed = node.ctx.protected.borrow().confirmed(Instant::now());
    assert_eq!(confirmed.local_master, None, "assumed ports evict no pod");
    until("all sources are read", || async {
        let saved = std::fs::read_to_string(&file).unwrap();
        let all = ["127.0.0.1:8443", "192.0.2.1:6443", "192.0.2.100:6443"];
        all.into_iter().all(has) && saved.contains("192.0.2.1:6443")
    })
    .await;
    assert_eq!(node.ctx.protected.borrow().unresolved_since, None);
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
    (urls, node.ctx.protected.subscribe())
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
