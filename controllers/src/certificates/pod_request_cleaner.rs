//! Deletes old PodCertificateRequests, whatever their outcome. A node that still waits creates a new one.

use std::time::Duration;

use async_trait::async_trait;
use client::{Informer, Key, Queue, Subscription, View, errors};
use k8s_openapi::api::certificates::v1::PodCertificateRequest;
use kube::api::{Api, DeleteParams};

use crate::context::Context;
use crate::controller::{Again, Controller, Error, keys_of};

/// Upstream's value: signing and collecting a certificate take far less.
const RETENTION: Duration = Duration::from_secs(15 * 60);

pub(crate) struct PodRequestCleaner {
    context: Context,
    requests: Informer<PodCertificateRequest>,
    _subscription: Subscription,
}

#[async_trait]
impl Controller for PodRequestCleaner {
    type Key = Key;

    fn start(context: &Context, queue: &Queue<Key>) -> Self {
        let requests = context.informers.of::<PodCertificateRequest>();
        Self {
            context: context.clone(),
            _subscription: requests.wake(queue, |_, new| new.map(|request| Key::of(&**request))),
            requests,
        }
    }

    async fn sync(&self, key: &Key) -> Result<Again, Error> {
        let request = self.requests.get(&key.namespace, &key.name);
        let Some(request) = request.filter(|request| !request.is_deleted()) else {
            return Ok(Again::Done);
        };
        let created = request.metadata.creation_timestamp.as_ref();
        let age =
            created.and_then(|time| self.context.now().duration_since(time.0).try_into().ok());
        let remaining = RETENTION.saturating_sub(age.unwrap_or_default());
        if !remaining.is_zero() {
            return Ok(Again::After(remaining));
        }
        let client = self.context.client.clone();
        let api = Api::<PodCertificateRequest>::namespaced(client, &key.namespace);
        let params = DeleteParams::default().preconditions(request.only_this());
        errors::if_unchanged(api.delete(&key.name, &params).await)?;
        Ok(Again::Done)
    }

    fn resync_keys(&self) -> Vec<Key> {
        keys_of(&self.requests)
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

    use super::*;
    use crate::controller::Row;
    use crate::testing::{Cluster, gone};

    const ROW: Row = Row::of::<PodRequestCleaner>("cleaner", "podcertificaterequestcleaner");

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn requests_are_deleted_after_15_minutes() {
        let cluster = Cluster::start().await;
        let now = cluster.context(&ROW).now();
        for (name, age_seconds) in [("young", 600), ("old", 901), ("almost", 898)] {
            let mut request = PodCertificateRequest::default();
            let metadata = &mut request.metadata;
            metadata.name = Some(name.into());
            metadata.uid = Some(name.into());
            metadata.namespace = Some("default".into());
            metadata.creation_timestamp = Some(Time(now - Duration::from_secs(age_seconds)));
            let key = format!("/registry/podcertificaterequests/default/{name}");
            let value = serde_json::to_string(&request).unwrap();
            cluster.server.put_raw(&key, &value).await;
        }
        cluster.run(&[ROW]);
        let api = Api::<PodCertificateRequest>::namespaced(cluster.admin.clone(), "default");
        gone(&api, "old").await;
        gone(&api, "almost").await;
        api.get("young").await.unwrap();
    }
}
