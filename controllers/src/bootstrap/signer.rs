//! Signs the ConfigMap `cluster-info` with every token that may sign, if it names only the cluster's authorities.

mod plan;

use async_trait::async_trait;
use client::bootstrap_token::{CLUSTER_INFO, CLUSTER_INFO_NAMESPACE, TokenSecret};
use client::{Informer, Queue, Selection, Subscription};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, PostParams};

use crate::context::Context;
use crate::controller::{Again, Controller, Error};
use crate::root_ca;

/// The controller. There is one thing to sync.
pub struct Signer {
    context: Context,
    tokens: Informer<TokenSecret>,
    maps: Informer<ConfigMap>,
    _subscriptions: [Subscription; 2],
    _bundle: root_ca::source::Watcher,
}

#[async_trait]
impl Controller for Signer {
    type Key = ();

    fn start(context: &Context, queue: &Queue<()>) -> Self {
        let tokens = super::tokens(context);
        let maps = context.informers.selected::<ConfigMap>(Selection {
            namespace: Some(CLUSTER_INFO_NAMESPACE.into()),
            fields: Some(format!("metadata.name={CLUSTER_INFO}")),
            ..Selection::default()
        });
        let waker = queue.clone();
        Self {
            _bundle: root_ca::source::watch(context, move || waker.add(())),
            context: context.clone(),
            _subscriptions: [
                tokens.wake(queue, |_, _| [()]),
                maps.wake(queue, |_, _| [()]),
            ],
            tokens,
            maps,
        }
    }

    fn workers(&self) -> usize {
        1
    }

    async fn sync(&self, (): &()) -> Result<Again, Error> {
        let Some(map) = self.maps.get(CLUSTER_INFO_NAMESPACE, CLUSTER_INFO) else {
            return Ok(Again::Done);
        };
        let root_ca = root_ca::source::read(&self.context).await?;
        let is_authentic = plan::is_authentic(&map, &root_ca);
        if !is_authentic {
            // Also for a moment in every retirement.
            tracing::info!("not signing cluster-info while its CAs are not all in root-ca-file");
        }
        let tokens = self.tokens.list();
        let Some(data) = plan::signed(&map, &tokens, is_authentic, self.context.now()) else {
            return Ok(Again::Done);
        };
        let mut map = ConfigMap::clone(&map);
        map.data = Some(data);
        let maps: Api<ConfigMap> =
            Api::namespaced(self.context.client.clone(), CLUSTER_INFO_NAMESPACE);
        maps.replace(CLUSTER_INFO, &PostParams::default(), &map)
            .await?;
        Ok(Again::Done)
    }

    fn resync_keys(&self) -> Vec<()> {
        vec![()]
    }
}
