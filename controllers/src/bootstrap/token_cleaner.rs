//! Deletes tokens as soon as they have ended.

use async_trait::async_trait;
use client::bootstrap_token::{Remaining, SECRET_NAMESPACE, TokenSecret};
use client::{Informer, Key, Queue, Subscription, View, errors};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, DeleteParams};

use crate::context::Context;
use crate::controller::{Again, Controller, Error, keys_of};

/// The controller.
pub struct TokenCleaner {
    context: Context,
    tokens: Informer<TokenSecret>,
    _subscription: Subscription,
}

#[async_trait]
impl Controller for TokenCleaner {
    type Key = Key;

    fn start(context: &Context, queue: &Queue<Key>) -> Self {
        let tokens = super::tokens(context);
        Self {
            context: context.clone(),
            _subscription: tokens.wake(queue, |_, new| new.map(|secret| Key::of(&**secret))),
            tokens,
        }
    }

    fn workers(&self) -> usize {
        1
    }

    async fn sync(&self, key: &Key) -> Result<Again, Error> {
        let Some(secret) = self.tokens.get(SECRET_NAMESPACE, &key.name) else {
            return Ok(Again::Done);
        };
        match secret.remaining(self.context.now()) {
            Remaining::Always => return Ok(Again::Done),
            Remaining::For(rest) => return Ok(Again::After(rest)),
            Remaining::Nothing => {}
        }
        let secrets: Api<Secret> = Api::namespaced(self.context.client.clone(), SECRET_NAMESPACE);
        let params = DeleteParams::default().preconditions(secret.only_this());
        errors::if_unchanged(secrets.delete(&key.name, &params).await)?;
        Ok(Again::Done)
    }

    fn resync_keys(&self) -> Vec<Key> {
        keys_of(&self.tokens)
    }
}
