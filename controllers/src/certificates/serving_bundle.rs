//! Publishes the authorities of the API servers as a ClusterTrustBundle, which is named after its content.

use std::collections::HashSet;

use async_trait::async_trait;
use client::{Informer, Queue, Selection, ServedMinor, Subscription, View, errors};
use k8s_openapi::api::certificates::v1::ClusterTrustBundle;
use kube::api::{Api, DeleteParams, PostParams};
use ring::digest::{SHA256, digest};
use x509::{Certificate, pem};

use crate::context::Context;
use crate::controller::{Again, Controller, Error};
use crate::root_ca::source;

const SIGNER: &str = "kubernetes.io/kube-apiserver-serving";
/// As in upstream's names.
const HASH_BYTES: usize = 12;

pub(crate) struct ServingBundlePublisher {
    context: Context,
    minor: ServedMinor,
    bundles: Informer<ClusterTrustBundle>,
    _subscription: Subscription,
    _source: source::Watcher,
}

#[async_trait]
impl Controller for ServingBundlePublisher {
    type Key = ();

    fn start(context: &Context, queue: &Queue<()>) -> Self {
        let bundles = context.informers.selected::<ClusterTrustBundle>(Selection {
            fields: Some(format!("spec.signerName={SIGNER}")),
            ..Selection::default()
        });
        let requeue = {
            let queue = queue.clone();
            move || queue.add(())
        };
        let minor = context.informers.minor();
        minor.on_change(requeue.clone(), &context.tasks);
        requeue();
        Self {
            context: context.clone(),
            minor,
            _subscription: bundles.wake(queue, |_, _| Some(())),
            _source: source::watch(context, requeue),
            bundles,
        }
    }

    async fn sync(&self, (): &()) -> Result<Again, Error> {
        if !self.minor.is_on("ClusterTrustBundle") {
            return Ok(Again::Done);
        }
        let Some(wanted) = bundle_of(&source::read(&self.context).await?) else {
            return Ok(Again::Done);
        };
        let api = Api::<ClusterTrustBundle>::all(self.context.client.clone());
        if self.bundles.get("", wanted.name()).is_none() {
            // Its event starts the next sync, so the signer is never without a bundle.
            return match api.create(&PostParams::default(), &wanted).await {
                Err(error) if !errors::is_already_exists(&error) => Err(error.into()),
                _ => Ok(Again::Done),
            };
        }
        for bundle in self.bundles.list() {
            let name = bundle.name();
            if name != wanted.name() && !bundle.is_deleted() {
                let params = DeleteParams::default().preconditions(bundle.only_this());
                errors::if_unchanged(api.delete(name, &params).await)?;
            } else if bundle.spec != wanted.spec {
                // Also one that a finalizer holds: pods would go on trusting its retired authorities.
                let mut repaired = (*bundle).clone();
                repaired.spec = wanted.spec.clone();
                errors::if_unchanged(api.replace(name, &PostParams::default(), &repaired).await)?;
            }
        }
        Ok(Again::Done)
    }

    fn resync_keys(&self) -> Vec<()> {
        vec![()]
    }
}

/// The bundle of the distinct authorities in a PEM file, if it has any. The API rejects all other blocks.
fn bundle_of(file: &str) -> Option<ClusterTrustBundle> {
    let mut seen = HashSet::new();
    let anchors: String = pem::certificates(file.as_bytes())
        .filter(|der| Certificate::from_der(der).is_ok_and(|parsed| parsed.is_ca))
        .filter(|der| seen.insert(der.clone()))
        .map(|der| pem::encode(pem::CERTIFICATE, &der))
        .collect();
    let hash = digest(&SHA256, anchors.as_bytes());
    let digits = hex::encode(&hash.as_ref()[..HASH_BYTES]);
    let name = format!("{}:{digits}", SIGNER.replace('/', ":"));
    let mut bundle = ClusterTrustBundle::default();
    bundle.metadata.name = Some(name);
    bundle.spec.signer_name = Some(SIGNER.into());
    bundle.spec.trust_bundle = anchors;
    (!seen.is_empty()).then_some(bundle)
}

#[cfg(test)]
mod tests {
    use api::minor::Minor;
    use serde_json::json;

    use super::*;
    use crate::certificates::node_serving_authority;
    use crate::controller::Row;
    use crate::settings::Settings;
    use crate::testing::{Cluster, eventually};

    const BUNDLES: &str = "/apis/certificates.k8s.io/v1/clustertrustbundles";
    const ROW: Row = Row::of::<ServingBundlePublisher>(
        "publisher",
        "kube-apiserver-serving-clustertrustbundle-publisher",
    );

    fn authority() -> String {
        node_serving_authority(apiserver::testing::key().as_bytes()).unwrap()
    }

    /// Waits until the bundles have these contents. Returns the path of the first.
    async fn published(cluster: &Cluster, contents: &[&String]) -> String {
        let api = Api::<ClusterTrustBundle>::all(cluster.admin.clone());
        let name = eventually("the bundles are as expected", || async {
            let all = api.list(&Default::default()).await.unwrap().items;
            let found: Vec<_> = all.iter().map(|one| &one.spec.trust_bundle).collect();
            (found == contents).then(|| all[0].name().to_owned())
        });
        format!("{BUNDLES}/{}", name.await)
    }

    #[test]
    fn only_distinct_authorities_are_published() {
        let ca = authority();
        let leaf = rcgen::generate_simple_self_signed([]).unwrap();
        let others = leaf.cert.pem() + &apiserver::testing::key();
        assert_eq!(bundle_of(&others), None);
        let bundle = bundle_of(&format!("{ca}{others}{ca}")).unwrap();
        assert_eq!(bundle.spec.trust_bundle, ca);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[expect(clippy::disallowed_methods, reason = "the test writes the CA file")]
    async fn the_bundle_appears_with_1_37_is_repaired_and_follows_a_rotation() {
        let mut cluster = Cluster::start_at(Minor::V1_36).await;
        let is_interrupted = cluster.interrupt_watches(BUNDLES);
        is_interrupted.send_replace(true);
        let server = &cluster.server;
        let file = tempfile::NamedTempFile::new().unwrap();
        let old = authority();
        let new = authority();
        std::fs::write(&file, &old).unwrap();
        let settings = Settings {
            root_ca: old.clone(),
            root_ca_file: Some(file.path().into()),
            ..Settings::default()
        };
        cluster.run_synced(&[ROW], settings).await;
        server.finalize().await;
        let path = published(&cluster, &[&old]).await;
        // Before the informer's first list, so that neither change has an event.
        server.ask("DELETE", &path, "").await.ok();
        is_interrupted.send_replace(false);
        assert_eq!(published(&cluster, &[&old]).await, path);
        let patch = json!({"spec": {"trustBundle": new}, "metadata": {"finalizers": ["a.io/b"]}});
        server.ask("PATCH", &path, &patch.to_string()).await.ok();
        published(&cluster, &[&old]).await;

        std::fs::write(&file, &new).unwrap();
        published(&cluster, &[&new, &new]).await;
        let release = r#"{"metadata":{"finalizers":null}}"#;
        server.ask("PATCH", &path, release).await.ok();
        assert_ne!(published(&cluster, &[&new]).await, path);
    }
}
