//! Service accounts: every namespace that lives has one named `default`.

use std::sync::Arc;

use async_trait::async_trait;
use client::{Informer, Queue, Subscription, View, errors};
use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
use kube::Api;
use kube::api::{ObjectMeta, PostParams};

use crate::context::Context;
use crate::controller::{Again, Controller, Error, names_of};

/// What every namespace has.
const DEFAULT: &str = "default";

/// Makes service accounts.
pub(crate) struct ServiceAccounts {
    context: Context,
    namespaces: Informer<Namespace>,
    accounts: Informer<ServiceAccount>,
    _subscriptions: [Subscription; 2],
}

#[async_trait]
impl Controller for ServiceAccounts {
    /// A namespace.
    type Key = Arc<str>;

    fn start(context: &Context, queue: &Queue<Arc<str>>) -> Self {
        let namespaces = context.informers.of::<Namespace>();
        let accounts = context.informers.of::<ServiceAccount>();
        let subscriptions = [
            namespaces.wake(queue, |_, new| {
                let active = new.filter(|namespace| is_active(namespace));
                active.map(|namespace| Arc::from(namespace.name()))
            }),
            accounts.wake(queue, |old, new| {
                let gone = old.filter(|old| new.is_none() && old.name() == DEFAULT);
                gone.map(|account| Arc::from(account.namespace()))
            }),
        ];
        Self {
            context: context.clone(),
            namespaces,
            accounts,
            _subscriptions: subscriptions,
        }
    }

    async fn sync(&self, name: &Arc<str>) -> Result<Again, Error> {
        let namespace = self.namespaces.get("", name);
        let is_needed = namespace.is_some_and(|namespace| is_active(&namespace));
        if !is_needed || self.accounts.get(name, DEFAULT).is_some() {
            return Ok(Again::Done);
        }
        let account = ServiceAccount {
            metadata: ObjectMeta {
                name: Some(DEFAULT.to_string()),
                ..ObjectMeta::default()
            },
            ..ServiceAccount::default()
        };
        let api = Api::<ServiceAccount>::namespaced(self.context.client.clone(), name);
        match api.create(&PostParams::default(), &account).await {
            Err(error) if errors::is_already_exists(&error) || is_going(&error) => Ok(Again::Done),
            result => result.map(|_| Again::Done).map_err(Into::into),
        }
    }

    fn resync_keys(&self) -> Vec<Arc<str>> {
        names_of(&self.namespaces)
    }
}

/// Whether a namespace lives.
pub(crate) fn is_active(namespace: &Namespace) -> bool {
    let phase = namespace
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    phase == Some("Active")
}

/// Whether the namespace goes, or is gone: then it needs nothing.
pub(crate) fn is_going(error: &kube::Error) -> bool {
    errors::is_namespace_terminating(error) || errors::is_not_found(error)
}

#[cfg(test)]
mod tests {
    use kube::api::DeleteParams;
    use serde_json::json;

    use super::*;
    use crate::controller::Row;
    use crate::testing::{Cluster, eventually};

    const ROW: Row =
        Row::of::<ServiceAccounts>("serviceaccount-controller", "service-account-controller");

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn every_namespace_gets_its_account_again_and_again() {
        let mut cluster = Cluster::start().await;
        let is_interrupted = cluster.interrupt_watches("/api/v1/serviceaccounts");
        cluster.run_synced(&[ROW], Default::default()).await;
        is_interrupted.send_replace(true);
        let namespaces = Api::<Namespace>::all(cluster.admin.clone());
        let namespace = client::from_value(json!({"metadata": {"name": "a"}})).unwrap();
        namespaces
            .create(&PostParams::default(), &namespace)
            .await
            .unwrap();
        let accounts = Api::<ServiceAccount>::namespaced(cluster.admin.clone(), "a");
        // The first is created and deleted without an event. The second's deletion has one.
        for _ in 0..2 {
            let found = || async { accounts.get_opt(DEFAULT).await.unwrap() };
            eventually("there is an account", found).await;
            let params = DeleteParams::default();
            accounts.delete(DEFAULT, &params).await.unwrap();
            is_interrupted.send_if_modified(std::mem::take);
        }
        eventually("there is a third", || async {
            accounts.get_opt(DEFAULT).await.unwrap()
        })
        .await;
    }
}
