//! The release of leftovers, and the memory of earlier masters.

use std::net::SocketAddr;
use std::time::Duration;

use jiff::Timestamp;
use node_base::config::Config;
use seams::Seams;

use super::follower::target;
use super::seen::{MAX_SERVERS, Seen};
use super::*;
use crate::support::no_master;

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
