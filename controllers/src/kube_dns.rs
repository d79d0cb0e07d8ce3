//! Creates the Service `kube-system/kube-dns`, on whose addresses the node agents serve cluster DNS.
//!
//! An existing Service of that name is never changed. The admission plugin KubeDnsTakeover deletes
//! ours when a user creates one with its name or address.

use std::net::IpAddr;
use std::time::Duration;

use api::values::ip::{self, Cidr};
use async_trait::async_trait;
use client::{Informer, Queue, Selection, Subscription, errors};
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::api::networking::v1::ServiceCIDR;
use kube::Api;
use kube::api::{ObjectMeta, PostParams};

use crate::context::Context;
use crate::controller::{Again, Controller, Error};

const NAMESPACE: &str = "kube-system";
const NAME: &str = "kube-dns";
/// Marks the Service as one that a user's may replace.
const ANNOTATION: &str = "trireme.io/built-in-dns";
/// The offset of the address in the Service range, as in kubeadm.
const OFFSET: u8 = 10;
/// Lets whoever deleted the Service create a replacement first.
const RECREATE_DELAY: Duration = Duration::from_secs(5);

/// The controller. It has a single key.
pub(crate) struct KubeDnsService {
    api: Api<Service>,
    services: Informer<Service>,
    ranges: Informer<ServiceCIDR>,
    _subscriptions: [Subscription; 2],
}

#[async_trait]
impl Controller for KubeDnsService {
    type Key = ();

    fn start(context: &Context, queue: &Queue<()>) -> Self {
        let services = context.informers.selected::<Service>(Selection {
            namespace: Some(NAMESPACE.into()),
            fields: Some(format!("metadata.name={NAME}")),
            ..Selection::default()
        });
        let ranges = context.informers.of::<ServiceCIDR>();
        let delayed = queue.clone();
        let subscriptions = [
            ranges.wake(queue, |_, _| Some(())),
            services.on_change(move |_, new| {
                if new.is_none() {
                    delayed.add_after((), RECREATE_DELAY);
                }
            }),
        ];
        Self {
            api: Api::namespaced(context.client.clone(), NAMESPACE),
            services,
            ranges,
            _subscriptions: subscriptions,
        }
    }

    async fn sync(&self, (): &()) -> Result<Again, Error> {
        let (None, Some(range)) = (
            self.services.get(NAMESPACE, NAME),
            self.ranges.get("", "kubernetes"),
        ) else {
            return Ok(Again::Done);
        };
        let cidrs = range
            .spec
            .iter()
            .flat_map(|spec| spec.cidrs.iter().flatten());
        let addresses = cidrs.map(|cidr| dns_address(&Cidr::parse(cidr)?));
        let created = match self.create(addresses.collect()).await {
            // Another Service has the address. Nodes use whichever the Service gets.
            Err(error) if errors::is_invalid(&error) => self.create(None).await,
            created => created,
        };
        match created {
            Err(error) if !errors::is_already_exists(&error) => Err(error.into()),
            _ => Ok(Again::Done),
        }
    }

    fn resync_keys(&self) -> Vec<()> {
        vec![()]
    }
}

impl KubeDnsService {
    async fn create(&self, addresses: Option<Vec<String>>) -> kube::Result<Service> {
        self.api
            .create(&PostParams::default(), &service(addresses))
            .await
    }
}

/// The tenth address of a range, if it has one.
fn dns_address(range: &Cidr) -> Option<String> {
    let address = match range.network() {
        IpAddr::V4(base) => IpAddr::V4((base.to_bits() | u32::from(OFFSET)).into()),
        IpAddr::V6(base) => IpAddr::V6((base.to_bits() | u128::from(OFFSET)).into()),
    };
    let host_bits = if range.is_v6() { 128 } else { 32 } - range.bits;
    (u32::from(host_bits) > OFFSET.ilog2()).then(|| ip::canonical(address))
}

/// The Service, with these addresses or with allocated ones. Its port names are those of CoreDNS
/// manifests, so that they can be applied over it.
fn service(addresses: Option<Vec<String>>) -> Service {
    let port = |name: &str, protocol: &str| ServicePort {
        name: Some(name.into()),
        protocol: Some(protocol.into()),
        port: 53,
        ..ServicePort::default()
    };
    Service {
        metadata: ObjectMeta {
            name: Some(NAME.into()),
            labels: Some([("k8s-app".into(), NAME.into())].into()),
            annotations: Some([(ANNOTATION.into(), "true".into())].into()),
            ..ObjectMeta::default()
        },
        spec: Some(ServiceSpec {
            cluster_ip: addresses.iter().flatten().next().cloned(),
            cluster_ips: addresses,
            ip_family_policy: Some("PreferDualStack".into()),
            ports: Some(vec![port("dns", "UDP"), port("dns-tcp", "TCP")]),
            ..ServiceSpec::default()
        }),
        status: None,
    }
}

#[cfg(test)]
mod tests {
    use client::View;

    use super::*;
    use crate::controller::Row;
    use crate::testing::{Cluster, eventually};

    const ROW: Row = Row::of::<KubeDnsService>("kube-dns", "kube-dns-service-controller");

    async fn created(cluster: &Cluster) -> Service {
        let services: Api<Service> = Api::namespaced(cluster.admin.clone(), NAMESPACE);
        eventually("kube-dns exists", async || {
            services.get_opt(NAME).await.unwrap()
        })
        .await
    }

    #[test]
    fn the_address_is_the_tenth_of_each_family() {
        let address = |range| dns_address(&Cidr::parse(range).unwrap());
        assert_eq!(address("10.96.0.0/12").unwrap(), "10.96.0.10");
        assert_eq!(address("10.0.0.16/28").unwrap(), "10.0.0.26");
        assert_eq!(address("fd00:96::/112").unwrap(), "fd00:96::a");
        assert_eq!(address("10.0.0.8/29"), None);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_service_is_created_and_restored() {
        let cluster = Cluster::start().await;
        cluster.run(&[ROW]);
        let first = created(&cluster).await;
        let spec = first.spec.clone().unwrap();
        assert_eq!(spec.cluster_ips.unwrap(), ["10.96.0.10"]);
        assert_eq!(spec.selector, None);
        let path = "/api/v1/namespaces/kube-system/services/kube-dns";
        cluster.server.ask("DELETE", path, "").await.ok();
        assert_ne!(created(&cluster).await.uid(), first.uid());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn another_address_is_used_if_the_tenth_is_taken() {
        let cluster = Cluster::start().await;
        let other =
            r#"{"metadata":{"name":"a"},"spec":{"clusterIP":"10.96.0.10","ports":[{"port":1}]}}"#;
        let path = "/api/v1/namespaces/default/services";
        cluster.server.create(path, other).await.ok();
        cluster.run(&[ROW]);
        let address = created(&cluster).await.spec.unwrap().cluster_ip.unwrap();
        assert!(
            address.starts_with("10.") && address != "10.96.0.10",
            "{address}"
        );
    }
}
