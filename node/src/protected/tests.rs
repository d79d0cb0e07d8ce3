//! The definition of the protected paths, and its sources.

use apiserver::instance::Placement;
use apiserver::testing::until;
use jiff::Timestamp;

use super::follower::host_and_port;
use super::seen::{MAX_SERVERS, Seen};
use super::*;
use crate::test_node::TestNode;

fn socket(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

fn node() -> Protected {
    Protected {
        servers: ["10.0.0.1:6443", "[fd00::1]:6443", "127.0.0.1:8443"]
            .map(socket)
            .into(),
        name_servers: [[10, 0, 9, 53].into()].into(),
        kubelet: Some(socket("0.0.0.0:10250")),
        own_addresses: ["10.0.0.7", "fd00::7"].map(|it| it.parse().unwrap()).into(),
        ..Protected::default()
    }
}

#[test]
fn only_the_ports_in_use_are_protected() {
    let node = node();
    let master = Protected {
        local_master: Some(LocalMaster::default()),
        ..node.clone()
    };
    for (target, on_node, on_master) in [
        ("10.0.0.1:6443", true, true),
        ("[fd00::1]:6443", true, true),
        ("10.0.0.1:443", false, false),
        ("10.0.0.2:6443", false, false),
        ("10.0.0.1:2379", false, true),
        ("10.0.0.7:6443", false, true),
        ("0.0.0.0:2380", false, true),
        ("127.0.0.1:2379", false, true),
        ("[fd00::7]:10250", true, true),
        ("0.0.0.0:10250", true, true),
        ("0.0.0.0:8443", true, true),
        ("10.0.0.7:8443", false, false),
        ("10.96.0.9:2379", false, false),
    ] {
        let found = [&node, &master].map(|it| it.has_socket(Protocol::Tcp, socket(target)));
        assert_eq!(found, [on_node, on_master], "{target}");
        assert!(!master.has_socket(Protocol::Udp, socket(target)));
    }
    for (port, is_dialled) in [(2380, true), (10250, true), (2379, false)] {
        assert_eq!(master.has_remote_port(Protocol::Tcp, port), is_dialled);
        assert!(!node.has_remote_port(Protocol::Tcp, port));
    }
    assert!(node.has_name_server(socket("10.0.9.53:53")));
    assert!(!node.has_name_server(socket("10.0.9.53:80")));
    assert!(!node.has_name_server(socket("0.0.0.0:53")));
}

#[test]
fn only_a_lasting_lookup_failure_confirms_the_name_servers() {
    let start = Instant::now();
    for (unresolved_since, seconds, is_confirmed) in [
        (None, 300, false),
        (Some(start), 0, false),
        (Some(start), 299, false),
        (Some(start), 300, true),
    ] {
        let node = Protected {
            unresolved_since,
            ..node()
        };
        let confirmed = node.confirmed(start + Duration::from_secs(seconds));
        let found = confirmed.has_name_server(socket("10.0.9.53:53"));
        assert_eq!(found, is_confirmed, "after {seconds} s");
    }
}

#[test]
fn a_master_without_settings_takes_the_clusters_ranges_as_allocated() {
    let master = Protected {
        local_master: Some(LocalMaster::default()),
        ..node()
    };
    let range = |text: &str| text.parse::<IpNet>().unwrap();
    let known = [range("10.244.0.0/16")];
    assert!(!master.is_unallocated(&range("10.244.2.0/24"), &known));
    assert!(master.is_unallocated(&range("198.51.100.0/24"), &known));
}

#[test]
fn urls_have_default_ports() {
    for (url, host, port) in [
        ("https://api.example", "api.example", 443),
        ("https://[fd00::1]:6443/", "fd00::1", 6443),
        ("socks5://user:secret@10.0.0.9", "10.0.0.9", 1080),
    ] {
        assert_eq!(host_and_port(url), Some((host.into(), port)));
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
    let proxy = Some("http://192.0.2.50:3128".into());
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
}
