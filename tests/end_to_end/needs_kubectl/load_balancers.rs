//! Load balancers on bare metal: machines that joined answer in their network for the addresses of Services,
//! one machine for each.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use crate::support::machine::Machine;
use crate::support::sandbox::{bridge, sandboxed, system};
use crate::support::{Kubectl, LoadBalancers, until};

const BRIDGE: &str = "lan";
const ADDRESSES: [&str; 2] = ["192.0.2.100", "fd00:2::100"];
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

#[test]
fn needs_netns_nodes_answer_for_load_balancers() {
    let test = "needs_kubectl::load_balancers::needs_netns_nodes_answer_for_load_balancers";
    sandboxed(test, nodes_answer_for_load_balancers);
}

fn nodes_answer_for_load_balancers() {
    let dir = tempfile::tempdir().unwrap();
    let bridge = bridge(BRIDGE, &["192.0.2.254/24", "fd00:2::fe/64"]);
    let master = Machine::new(dir.path(), "a", "192.0.2.1");
    let told = master.must(&["init".to_string()]);
    master.set("service-cluster-ip-range: 10.96.0.0/16,fd00:96::/112");
    let _master = master.start_master(&told);
    let kubectl = master.is_served();

    let nodes = [("n1", "192.0.2.11"), ("n2", "192.0.2.12")];
    let nodes = nodes.map(|(name, address)| Machine::apart(dir.path(), name, address, &bridge));
    let invitation = [master.invite(&[]), vec!["--hollow".into()]].concat();
    let _agents = nodes.each_ref().map(|node| {
        serve(node);
        node.start(&node.must(&invitation))
    });
    no_node_answers_for_the_master(&kubectl, master.address);
    let pools = ADDRESSES
        .map(|address| format!("{address}-{address}"))
        .join(",");
    let _cloud = LoadBalancers::start(&master.dir.join("admin.kubeconfig"), &pools);
    let service = r#"{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": {
        "type": "LoadBalancer", "ports": [{"port": 80}], "ipFamilyPolicy": "PreferDualStack"}}"#;
    kubectl.feed(&["create", "-f-"], service);

    let (old, new) = is_answered(&kubectl, &nodes, None);
    until("the Service tells who answers for it", || {
        let events = kubectl.must(&["get", "events", "-ojsonpath={.items[*].message}"]);
        let said = |address| format!("node {} answers for {address} on eth0", old.name);
        ADDRESSES
            .iter()
            .all(|address| events.contains(&said(address)))
    });

    // Neighbours learn at once that another node has it.
    let exclude =
        |node: &Machine| kubectl.must(&["label", "node", node.name, &format!("{EXCLUDED}=")]);
    exclude(old);
    is_answered(&kubectl, &nodes, Some(new));

    // A node that hears nothing of the API hears who else has its address.
    kubectl.must(&["label", "node", old.name, &format!("{EXCLUDED}-")]);
    system("ip", &["route", "add", "blackhole", new.address]);
    exclude(new);
    is_answered(&kubectl, &nodes, Some(old));
    for _ in 0..20 {
        system("ip", &["neighbour", "flush", "dev", BRIDGE]);
        for address in ADDRESSES {
            assert_eq!(who(address).as_deref(), Some(old.name), "{address}");
        }
    }
}

fn no_node_answers_for_the_master(kubectl: &Kubectl, master: &str) {
    let service = r#"{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "grab",
        "annotations": {"lb.trireme.io/announced-by": "n1"}},
        "spec": {"type": "LoadBalancer", "loadBalancerClass": "example.com/other", "ports": [{"port": 80}]}}"#;
    kubectl.feed(&["create", "-f-"], service);
    let status =
        format!(r#"{{"status": {{"loadBalancer": {{"ingress": [{{"ip": "{master}"}}]}}}}}}"#);
    kubectl.must(&[
        "patch",
        "service/grab",
        "--subresource=status",
        "-p",
        &status,
    ]);
    let messages = || kubectl.must(&["get", "events", "-ojsonpath={.items[*].message}"]);
    until("the Service tells why nobody answers for it", || {
        messages().contains(&format!("node n1 does not answer for {master},"))
    });
    assert!(!messages().contains(&format!("answers for {master} ")));
}

/// Waits until one node answers for all addresses, that which the Service names; yields it, and the other.
#[track_caller]
fn is_answered<'m>(
    kubectl: &Kubectl,
    nodes: &'m [Machine; 2],
    by: Option<&Machine>,
) -> (&'m Machine, &'m Machine) {
    let named = r"{.metadata.annotations.lb\.trireme\.io/announced-by}";
    let mut name = String::new();
    until("a node answers for the load balancer", || {
        name = kubectl.path(&["service", "web"], named);
        by.is_none_or(|by| by.name == name)
            && ADDRESSES
                .iter()
                .all(|address| who(address).as_ref() == Some(&name))
    });
    let [first, second] = nodes;
    match first.name == name {
        true => (first, second),
        false => (second, first),
    }
}

/// The name of the machine that a client of the load balancer reaches.
fn who(address: &str) -> Option<String> {
    let address = SocketAddr::new(address.parse::<IpAddr>().unwrap(), 80);
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(1)).ok()?;
    let mut name = String::new();
    stream.read_to_string(&mut name).ok()?;
    Some(name)
}

/// Stands for the service proxy of a machine: takes what arrives for the load balancer, and says its name. The
/// kernel answers no neighbour for these addresses, since they are on another interface.
fn serve(node: &Machine) {
    node.run(&[
        "sh",
        "-c",
        "echo 1 > /proc/sys/net/ipv4/conf/all/arp_ignore",
    ]);
    let own = format!("fd00:2::{}/64", node.address.rsplit('.').next().unwrap());
    node.run(&["ip", "address", "add", &own, "dev", "eth0", "nodad"]);
    for address in ADDRESSES {
        node.run(&["ip", "address", "add", address, "dev", "lo"]);
    }
    let (host, name) = (node.host.clone().unwrap(), node.name);
    thread::spawn(move || {
        host.enter().unwrap();
        let listener = TcpListener::bind((Ipv6Addr::UNSPECIFIED, 80)).unwrap();
        for stream in listener.incoming() {
            stream.unwrap().write_all(name.as_bytes()).unwrap();
        }
    });
}
