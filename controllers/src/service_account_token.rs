//! Secrets with tokens of service accounts: who asks for one by its type and annotation gets it filled,
//! and it goes with its account.

mod plan;

use async_trait::async_trait;
use client::{Informer, Key, Queue, Selection, Subscription, View, errors};
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams};

pub(crate) use self::plan::{TYPE, account, is_for};

use crate::context::Context;
use crate::controller::{Again, Controller, Error, keys_of};
use crate::root_ca;

/// What is to be looked at.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wake {
    /// A secret.
    Secret(Key),
    /// A secret that is gone, and the account that it was for.
    Gone {
        secret: Key,
        account: String,
        uid: String,
    },
    /// An account that is gone.
    Account { account: Key, uid: String },
}

/// Fills and removes secrets.
pub(crate) struct ServiceAccountTokens {
    context: Context,
    secrets: Informer<Secret>,
    accounts: Informer<ServiceAccount>,
    _subscriptions: [Subscription; 2],
    _bundle: root_ca::source::Watcher,
}

/// The secrets that hold tokens.
pub(crate) fn token_secrets(context: &Context) -> Informer<Secret> {
    context.informers.selected::<Secret>(Selection {
        fields: Some(format!("type={TYPE}")),
        ..Selection::default()
    })
}

#[async_trait]
impl Controller for ServiceAccountTokens {
    type Key = Wake;

    fn start(context: &Context, queue: &Queue<Wake>) -> Self {
        let secrets = token_secrets(context);
        let accounts = context.informers.of::<ServiceAccount>();
        let subscriptions = [
            secrets.wake(queue, |old, new| match (old, new) {
                (_, Some(secret)) => Some(Wake::Secret(Key::of(&**secret))),
                (Some(secret), None) => {
                    let (account, uid) = account(secret);
                    Some(Wake::Gone {
                        secret: Key::of(&**secret),
                        account: account.to_string(),
                        uid: uid.to_string(),
                    })
                }
                (None, None) => None,
            }),
            accounts.wake(queue, |old, new| {
                old.filter(|_| new.is_none()).map(|gone| Wake::Account {
                    account: Key::of(&**gone),
                    uid: gone.uid().to_string(),
                })
            }),
        ];
        let (all, queue) = (secrets.clone(), queue.clone());
        let wake_all = move || {
            for key in keys_of(&all) {
                queue.add(Wake::Secret(key));
            }
        };
        Self {
            _bundle: root_ca::source::watch(context, wake_all),
            context: context.clone(),
            secrets,
            accounts,
            _subscriptions: subscriptions,
        }
    }

    async fn sync(&self, wake: &Wake) -> Result<Again, Error> {
        match wake {
            Wake::Secret(key) => {
                if let Some(secret) = self.secrets.get(&key.namespace, &key.name) {
                    self.fill(&secret).await?;
                }
            }
            Wake::Gone {
                secret,
                account,
                uid,
            } => self.forget(secret, account, uid).await?,
            Wake::Account { account, uid } => {
                for secret in self.secrets.in_namespace(&account.namespace) {
                    if plan::account(&secret) == (&*account.name, uid.as_str()) {
                        self.delete(&secret).await?;
                    }
                }
            }
        }
        Ok(Again::Done)
    }

    fn resync_keys(&self) -> Vec<Wake> {
        keys_of(&self.secrets)
            .into_iter()
            .map(Wake::Secret)
            .collect()
    }
}

impl ServiceAccountTokens {
    async fn fill(&self, known: &Secret) -> Result<(), Error> {
        let (name, uid) = account(known);
        if name.is_empty() {
            return Ok(());
        }
        let accounts =
            Api::<ServiceAccount>::namespaced(self.context.client.clone(), known.namespace());
        let cached = self
            .accounts
            .get(known.namespace(), name)
            .filter(|found| is_for(uid, found));
        let account = match cached {
            Some(cached) => (*cached).clone(),
            // Perhaps it is newer than the cache.
            None => match client::path::get_opt(&accounts, name)
                .await?
                .filter(|found| is_for(uid, found))
            {
                Some(live) => live,
                None => return self.delete(known).await,
            },
        };
        let settings = &self.context.settings;
        let root_ca = root_ca::source::read(&self.context).await?;
        let Some(lack) = plan::lack(known, &root_ca) else {
            return Ok(());
        };
        let token = match &settings.token_signer {
            Some(signer) if lack.token => {
                let claims = plan::claims(&account, known.name()).to_string();
                Some(signer.sign(&claims).map_err(Error::Other)?)
            }
            // Nobody here can sign: another controller manager may.
            None if lack.token => return Ok(()),
            _ => None,
        };
        let patch = Patch::Merge(plan::patch(known, &account, lack, &root_ca, token));
        let secrets = Api::<Secret>::namespaced(self.context.client.clone(), known.namespace());
        let params = PatchParams::default();
        // If it has changed, that wakes it.
        errors::if_unchanged(secrets.patch(known.name(), &params, &patch).await)?;
        Ok(())
    }

    /// Takes a secret that is gone from its account.
    async fn forget(&self, secret: &Key, account: &str, uid: &str) -> Result<(), Error> {
        let is_known = self
            .accounts
            .get(&secret.namespace, account)
            .is_some_and(|found| is_for(uid, &found));
        if !is_known {
            return Ok(());
        }
        let accounts =
            Api::<ServiceAccount>::namespaced(self.context.client.clone(), &secret.namespace);
        let Some(live) = client::path::get_opt(&accounts, account)
            .await?
            .filter(|live| is_for(uid, live))
        else {
            return Ok(());
        };
        let Some(patch) = plan::without(&live, &secret.name) else {
            return Ok(());
        };
        let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
        errors::if_found(accounts.patch(account, &params, &patch).await)?;
        Ok(())
    }

    async fn delete(&self, secret: &Secret) -> Result<(), Error> {
        let secrets = Api::<Secret>::namespaced(self.context.client.clone(), secret.namespace());
        let params = DeleteParams::default().preconditions(secret.only_this());
        errors::if_unchanged(secrets.delete(secret.name(), &params).await)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use kube::api::PostParams;
    use serde_json::json;

    use super::*;
    use crate::controller::Row;
    use crate::settings::{Settings, TokenSigner};
    use crate::testing::{Cluster, eventually, gone};

    const ROW: Row =
        Row::of::<ServiceAccountTokens>("serviceaccount-token-controller", "tokens-controller");

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_secret_is_filled_and_goes_with_its_account() {
        let cluster = Cluster::start().await;
        cluster.server.namespace("a").await;
        let settings = Settings {
            root_ca: "ca".to_string(),
            token_signer: Some(TokenSigner::new(|claims| Ok(format!("signed {claims}")))),
            ..Settings::default()
        };
        cluster.run_with(&[ROW], settings);
        let secrets = Api::<Secret>::namespaced(cluster.admin.clone(), "a");
        let secret = |name: &str, account: &str| {
            let secret = json!({"metadata": {"name": name, "annotations": {plan::ACCOUNT: account}}, "type": TYPE});
            client::from_value::<Secret>(secret).unwrap()
        };
        secrets
            .create(&PostParams::default(), &secret("s", "default"))
            .await
            .unwrap();
        let filled = eventually("the secret is filled", || async {
            secrets
                .get("s")
                .await
                .unwrap()
                .data
                .filter(|data| data.contains_key("token"))
        })
        .await;
        let text = |key: &str| String::from_utf8(filled[key].0.clone()).unwrap();
        assert_eq!(
            (text("ca.crt"), text("namespace")),
            ("ca".to_string(), "a".to_string())
        );
        assert!(text("token").contains("system:serviceaccount:a:default"));
        let accounts = Api::<ServiceAccount>::namespaced(cluster.admin.clone(), "a");
        accounts
            .delete("default", &DeleteParams::default())
            .await
            .unwrap();
        gone(&secrets, "s").await;
        secrets
            .create(&PostParams::default(), &secret("t", "nobody"))
            .await
            .unwrap();
        gone(&secrets, "t").await;
    }
}
