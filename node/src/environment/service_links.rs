//! Service links: the `NAME_SERVICE_HOST` and `NAME_PORT_*` variables.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use client::{Informer, View};
use k8s_openapi::api::core::v1::{Pod, Service};
use node_base::context::{Context, saving};
use node_base::run_state::{self, Source};
use node_base::spec::{PodExt, is_static};
use node_base::state_file::StateFile;
use node_network::network::watches::ClusterWatches;
use seams::Evidence;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::EnvError;

/// The least time between two writes of the saved copy, which holds all Services.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);

/// The part of a Service that its variables show.
#[derive(Debug, Serialize, Deserialize)]
struct Link {
    namespace: String,
    name: String,
    ip: IpAddr,
    ports: Vec<Port>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Port {
    name: String,
    protocol: String,
    number: u16,
}

impl Link {
    /// `None` for a Service without a cluster IP.
    fn of(service: &Service) -> Option<Self> {
        let spec = service.spec.as_ref()?;
        let ports = spec.ports.iter().flatten().filter_map(|port| {
            Some(Port {
                name: port.name.clone().unwrap_or_default(),
                protocol: port.protocol.as_deref().unwrap_or("TCP").to_lowercase(),
                number: port.port.try_into().ok()?,
            })
        });
        Some(Self {
            namespace: service.namespace().into(),
            name: service.name().into(),
            ip: spec.cluster_ip.as_ref()?.parse().ok()?,
            ports: ports.collect(),
        })
    }

    fn add_to(&self, variables: &mut BTreeMap<String, String>) {
        let mut set = |suffix: &str, value: String| {
            let name = format!("{}_{suffix}", self.name);
            variables.insert(name.to_uppercase().replace('-', "_"), value);
        };
        set("SERVICE_HOST", self.ip.to_string());
        for (index, port) in self.ports.iter().enumerate() {
            let (protocol, number) = (&port.protocol, port.number);
            let url = format!("{protocol}://{}", SocketAddr::new(self.ip, number));
            if index == 0 {
                set("SERVICE_PORT", number.to_string());
                set("PORT", url.clone());
            }
            if !port.name.is_empty() {
                set(&format!("SERVICE_PORT_{}", port.name), number.to_string());
            }
            let prefix = format!("PORT_{number}_{protocol}");
            set(&prefix, url);
            set(&format!("{prefix}_PROTO"), protocol.clone());
            set(&format!("{prefix}_PORT"), number.to_string());
            set(&format!("{prefix}_ADDR"), self.ip.to_string());
        }
    }
}

/// The variables of the `kubernetes` Service and, unless disabled, of the pod's namespace.
fn variables(pod: &Pod, links: &[Link]) -> BTreeMap<String, String> {
    let is_enabled = pod.pod_spec().enable_service_links != Some(false);
    let is_api = |link: &&Link| link.namespace == "default" && link.name == "kubernetes";
    let is_local = |link: &&Link| is_enabled && link.namespace == pod.namespace();
    let visible = links.iter().find(is_api).into_iter();
    let visible = visible.chain(links.iter().filter(is_local));
    // A local Service named `kubernetes` replaces the API server's.
    let by_name: BTreeMap<_, _> = visible.map(|link| (&link.name, link)).collect();
    let mut variables = BTreeMap::new();
    for link in by_name.values() {
        link.add_to(&mut variables);
    }
    variables
}

fn links(services: impl IntoIterator<Item = Arc<Service>>) -> Vec<Link> {
    let services = services.into_iter();
    services.filter_map(|one| Link::of(&one)).collect()
}

/// The Services, from the informer or from the copy in `run_dir`.
#[derive(Clone)]
pub(super) struct ServiceLinks {
    ctx: Context,
    services: Informer<Service>,
    started: Instant,
}

impl ServiceLinks {
    pub(super) fn start(ctx: &Context) -> Self {
        let this = Self {
            ctx: ctx.clone(),
            services: ctx.informers.services(),
            started: Instant::now(),
        };
        ctx.keep(saving("service links"), |evidence| {
            this.clone().save_changes(evidence)
        });
        this
    }

    pub(super) async fn variables(&self, pod: &Pod) -> Result<BTreeMap<String, String>, EnvError> {
        // A static pod may be the API server itself, so it does not wait for one.
        let source = if is_static(pod) {
            Source::Informer
        } else {
            let file = self.file();
            let load = move || file.read();
            run_state::choose(&self.ctx, &self.services, self.started, load).await
        };
        let links = match source {
            Source::Informer => {
                let api = self.services.get("default", "kubernetes");
                let local = self.services.in_namespace(pod.namespace());
                links(api.into_iter().chain(local))
            }
            Source::Saved(links) => links,
            Source::Unavailable => return Err(EnvError::ServicesUnknown),
        };
        Ok(variables(pod, &links))
    }

    fn file(&self) -> StateFile<Vec<Link>> {
        StateFile::new(self.ctx.config.run_dir.join(run_state::SERVICE_LINKS))
    }

    async fn save_changes(self, evidence: Evidence) {
        evidence.succeeded();
        self.services.synced().await;
        let changed = Arc::new(Notify::new());
        let notify = changed.clone();
        let _subscription = self.services.on_change(move |_, _| notify.notify_one());
        loop {
            let file = self.file();
            let services = self.services.list();
            let save = move || file.write_unsynced(&links(services));
            if evidence
                .attempt(self.ctx.tasks.blocking(save))
                .await
                .is_err()
            {
                changed.notify_one();
            }
            sleep(SAVE_INTERVAL).await;
            changed.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::volumes::tests::{object, pod};

    #[test]
    fn a_pod_sees_its_namespace_and_the_api_server() {
        let service = |namespace, name, ip| {
            Arc::new(object(json!({
                "metadata": { "namespace": namespace, "name": name },
                "spec": { "clusterIP": ip, "ports": [{ "name": "a-b", "port": 53, "protocol": "UDP" }] },
            })))
        };
        let links = links([
            service("default", "kubernetes", "10.0.0.1"),
            service("default", "foreign", "10.0.0.2"),
            service("web", "headless", "None"),
            service("web", "my-db", "fd00::3"),
        ]);
        let mut all = variables(&pod(json!({})), &links);
        let local = all.split_off("MY_DB");
        let expected = json!({
            "MY_DB_SERVICE_HOST": "fd00::3",
            "MY_DB_SERVICE_PORT": "53",
            "MY_DB_SERVICE_PORT_A_B": "53",
            "MY_DB_PORT": "udp://[fd00::3]:53",
            "MY_DB_PORT_53_UDP": "udp://[fd00::3]:53",
            "MY_DB_PORT_53_UDP_PROTO": "udp",
            "MY_DB_PORT_53_UDP_PORT": "53",
            "MY_DB_PORT_53_UDP_ADDR": "fd00::3",
        });
        assert_eq!(json!(local), expected);
        assert_eq!(all["KUBERNETES_SERVICE_HOST"], "10.0.0.1");
        assert_eq!(
            all,
            variables(&pod(json!({ "enableServiceLinks": false })), &links)
        );
        assert!(all.keys().all(|name| name.starts_with("KUBERNETES_")));
    }
}
