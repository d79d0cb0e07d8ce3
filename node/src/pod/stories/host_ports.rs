//! Host ports on a master.

use std::sync::Arc;

use node_base::protected::{LocalMaster, Protected};
use serde_json::{Value, json};

use super::world::World;

fn become_master(world: &World) {
    let protected = Protected {
        kubelet: Some(([0, 0, 0, 0], 10250).into()),
        local_master: Some(LocalMaster::default()),
        own_addresses: [[198, 51, 100, 1].into()].into(),
        ..Protected::default()
    };
    let ctx = world.ctx.as_ref().unwrap();
    ctx.protected.send_replace(Arc::new(protected));
}

fn spec(port: u16, host_ip: &str, protocol: &str) -> Value {
    let port =
        json!({ "containerPort": port, "hostPort": port, "hostIP": host_ip, "protocol": protocol });
    json!({ "containers": [{ "name": "c", "ports": [port] }] })
}

#[tokio::test]
async fn the_ports_of_the_master_and_the_kubelet_api_are_rejected() {
    let world = World::start().await;
    become_master(&world);
    for (port, host_ip) in [
        (6443, ""),
        (2379, "127.0.0.1"),
        (2380, "198.51.100.1"),
        (10250, "::"),
    ] {
        let name = format!("p{port}");
        world.create(&name, spec(port, host_ip, "TCP")).await;
        let status = world.phase(&name, "Failed").await;
        assert_eq!(status["reason"], "ProtectedHostPort");
    }
    assert!(world.runtime.state().containers.is_empty());
    let mut on_host = spec(2379, "", "TCP");
    on_host["hostNetwork"] = true.into();
    for (name, spec) in [
        ("https", spec(443, "", "TCP")),
        ("udp", spec(6443, "", "UDP")),
        ("on-host", on_host),
    ] {
        world.create(name, spec).await;
        world.ready(name).await;
    }
}

#[tokio::test]
async fn an_adopted_pod_gives_the_port_up_without_the_api() {
    let mut world = World::start().await;
    world.create("p", spec(6443, "", "TCP")).await;
    world.ready("p").await;
    world.restart("boot-1", false).await;
    become_master(&world);
    world.call("stop sandbox").await;
    world.restart("boot-1", true).await;
    let status = world.phase("p", "Failed").await;
    assert_eq!(status["reason"], "Evicted");
}
