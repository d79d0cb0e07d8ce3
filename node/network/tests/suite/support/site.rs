//! Dual-stack nodes, each in a network namespace on the bridge of another, which also plays the world
//! outside. Pods are attached by the real CNI plugins.

use std::sync::Arc;

use client::transport::Transport;
use hosts::Bridge;
use node_base::config::Config;
use node_base::context::Context;
use node_network::protection::{Protection, ReadLocalMaster};
use node_network::{dns, network, proxy};
use seams::Seams;
use seams::wait::eventually;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::watch;

use super::{Host, SERVICE_CIDRS, endpoint, no_master, service_json};

const CNI_PATH: &str = "/usr/lib/cni:/opt/cni/bin";

/// The network of the nodes, and their API.
pub(crate) struct Site {
    api: Transport,
    /// Has 192.168.7.100 and fd07::100.
    pub(crate) outside: Host,
    bridge: Bridge,
}

/// Node N is `nN`, has 192.168.7.N and fd07::N, and the pod ranges 10.244.N.0/24 and fd44:N::/64.
pub(crate) struct Node {
    pub(crate) host: Host,
    pub(crate) config: Config,
    /// The masters of its kubeconfig. The agent reaches the API without them.
    pub(crate) urls: Vec<String>,
    pub(crate) read_local_master: ReadLocalMaster,
    agent: Option<Context>,
    _dir: TempDir,
}

/// Answers on port 8080; see [`Host::serve`].
pub(crate) struct Pod {
    pub(crate) host: Host,
    pub(crate) v4: String,
    pub(crate) v6: String,
    node: String,
}

impl Site {
    /// Adds the Service range fd96::/112 to the API.
    pub(crate) async fn new(api: Transport) -> Self {
        let outside = Host::new().await;
        let bridge = Bridge::create(&outside.netns, "br0").unwrap();
        for address in ["192.168.7.100/24", "fd07::100/64"] {
            bridge.add_address(address.parse().unwrap()).unwrap();
        }
        let site = Self {
            api,
            outside,
            bridge,
        };
        let range = json!({ "metadata": { "name": "v6" }, "spec": { "cidrs": ["fd96::/112"] } });
        site.create(SERVICE_CIDRS, &range).await;
        site
    }

    /// A node whose agent runs.
    pub(crate) async fn node(&self, n: u8, configure: impl FnOnce(&mut Config)) -> Node {
        let host = Host::new().await;
        let (name, netns) = (format!("n{n}"), &host.netns);
        let (v4, v6) = (
            format!("192.168.7.{n}/24").parse(),
            format!("fd07::{n}/64").parse(),
        );
        self.bridge.connect(&name, netns, v4.unwrap()).unwrap();
        netns.add_address("eth0", v6.unwrap()).unwrap();
        let routes = "ip route add default via 192.168.7.100; ip route add default via fd07::100";
        host.sh(routes).await;

        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::new(&name);
        let addresses = [format!("192.168.7.{n}"), format!("fd07::{n}")];
        config.node_ips = addresses.iter().map(|it| it.parse().unwrap()).collect();
        config.root_dir = dir.path().join("root");
        config.run_dir = dir.path().into();
        config.cni_conf_dir = dir.path().join("net.d");
        config.resolv_conf = dir.path().join("resolv.conf");
        std::fs::write(&config.resolv_conf, "nameserver 192.168.7.100\n").unwrap();
        configure(&mut config);
        let cidrs = [format!("10.244.{n}.0/24"), format!("fd44:{n}::/64")];
        let addresses = addresses.map(|it| json!({ "type": "InternalIP", "address": it }));
        let object = json!({
            "metadata": { "name": config.name },
            "spec": { "podCIDR": cidrs[0], "podCIDRs": cidrs },
            "status": { "addresses": addresses },
        });
        self.create("/api/v1/nodes", &object).await;
        let mut node = Node {
            host,
            config,
            urls: Vec::new(),
            read_local_master: Arc::new(|| Ok(None)),
            agent: None,
            _dir: dir,
        };
        node.restart(Some(self)).await;
        node
    }

    pub(crate) async fn create(&self, path: &str, object: &Value) {
        let request = http::Request::post(path).header("content-type", "application/json");
        let request = request.body(object.to_string().into_bytes()).unwrap();
        let client = kube::Client::new(self.api.clone(), "default");
        client.request::<Value>(request).await.unwrap();
    }

    pub(crate) async fn create_service(&self, name: &str, spec: Value) {
        let path = "/api/v1/namespaces/default/services";
        self.create(path, &service_json(name, spec)).await;
    }

    /// Creates `kube-dns` at 10.96.0.10 and fd96::a.
    pub(crate) async fn create_dns_service(&self) {
        let spec = json!({
            "ipFamilyPolicy": "RequireDualStack",
            "clusterIP": "10.96.0.10",
            "clusterIPs": ["10.96.0.10", "fd96::a"],
            "ports": [{ "name": "http", "port": 53 }, { "name": "echo", "port": 53, "protocol": "UDP" }],
        });
        let mut dns = service_json("kube-dns", spec);
        dns["metadata"]["namespace"] = "kube-system".into();
        let services = "/api/v1/namespaces/kube-system/services";
        self.create(services, &dns).await;
    }
}

impl Node {
    pub(crate) async fn stop(&mut self) {
        if let Some(ctx) = self.agent.take() {
            assert_eq!(ctx.tasks.failure(), None);
            self.host
                .run(async move { ctx.tasks.shutdown().await })
                .await;
        }
    }

    /// Starts the agent anew. Without a site, all its API requests fail.
    pub(crate) async fn restart(&mut self, site: Option<&Site>) {
        self.stop().await;
        let user = site.map_or_else(no_master, |site| site.api.clone());
        let config = self.config.clone();
        let urls = watch::channel(self.urls.clone()).1;
        let protection = Protection::new(urls, Vec::new(), self.read_local_master.clone());
        let start = async move {
            let (client, seams) = (kube::Client::new(user, "default"), Seams::real());
            let mut ctx = Context::new(config, client, &seams, &seams.tasks());
            if ctx.config.node_ips.is_empty() {
                ctx.addresses
                    .send_replace(network::default_node_ips().unwrap());
            }
            protection.start_for_agent(&mut ctx).await;
            network::start(&ctx);
            proxy::start(&ctx);
            dns::start(&ctx);
            ctx
        };
        self.agent = Some(self.host.run(start).await);
    }

    /// The context of the running agent.
    pub(crate) fn ctx(&self) -> &Context {
        self.agent.as_ref().unwrap()
    }

    pub(crate) async fn cluster_dns(&self) -> Vec<std::net::IpAddr> {
        let ctx = self.agent.clone().unwrap();
        let addresses = self.host.run(async move { dns::cluster_dns(&ctx) });
        let addresses = addresses.await;
        eventually("the DNS addresses are known", || async {
            Some(addresses.borrow().clone()).filter(|it| !it.is_empty())
        })
        .await
    }

    pub(crate) async fn pod(&self, name: &str) -> Pod {
        self.pod_with_ports(name, json!([])).await
    }

    /// Attaches a pod as a runtime would, with the plugins of the first configuration.
    pub(crate) async fn pod_with_ports(&self, name: &str, host_ports: Value) -> Pod {
        let read = || async {
            let files = std::fs::read_dir(&self.config.cni_conf_dir).ok()?;
            let paths = files.map(|file| file.unwrap().path());
            std::fs::read(
                paths
                    .filter(|it| it.extension() == Some("conflist".as_ref()))
                    .min()?,
            )
            .ok()
        };
        let list = eventually("the CNI configuration is written", read).await;
        let list: Value = client::from_slice(&list).unwrap();
        let host = Host::new().await;
        let mut result = Value::Null;
        for mut plugin in list["plugins"].as_array().unwrap().clone() {
            plugin["name"] = list["name"].clone();
            plugin["cniVersion"] = list["cniVersion"].clone();
            plugin["prevResult"] = result;
            if plugin["capabilities"]["portMappings"] == true {
                plugin["runtimeConfig"] = json!({ "portMappings": host_ports });
            }
            let add = format!(
                "export CNI_PATH={CNI_PATH} PATH={CNI_PATH}:$PATH CNI_NETNS={}
                echo '{plugin}' | CNI_COMMAND=ADD CNI_CONTAINERID={name} CNI_IFNAME=eth0 {}",
                host.netns.network_path(),
                plugin["type"]
            );
            result = serde_json::from_str(&self.host.sh(&add).await).unwrap();
        }
        let address = |index: usize| {
            let cidr = result["ips"][index]["address"].as_str().unwrap();
            cidr.split_once('/').unwrap().0.to_owned()
        };
        host.serve(name).await;
        Pod {
            host,
            v4: address(0),
            v6: address(1),
            node: self.config.name.clone(),
        }
    }
}

impl Pod {
    pub(crate) fn endpoint(&self) -> Value {
        endpoint(&self.v4, &self.node)
    }

    pub(crate) fn endpoint_v6(&self) -> Value {
        endpoint(&self.v6, &self.node)
    }

    /// Waits until this pod reaches another directly in both families, with its own address.
    pub(crate) async fn reaches_pod(&self, other: &Pod, name: &str) {
        let (v4, v6) = (format!("{}:8080", other.v4), format!("[{}]:8080", other.v6));
        self.host.reaches(&v4, &format!("{name} {}", self.v4)).await;
        self.host.reaches(&v6, &format!("{name} {}", self.v6)).await;
    }
}
