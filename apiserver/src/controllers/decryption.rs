//! Retries the decryption of unreadable objects, which succeeds after the configuration was reloaded with their key
//! or their KMS plugin has recovered.

use std::sync::Arc;
use std::time::Duration;

use apiserver_storage::Cache;
use apiserver_storage::encryption::{Encrypted, Failure};
use seams::{Backoff, Duty};
use tokio::time::sleep;

use crate::instance::Api;

/// The backoff between passes. The maximum is also the interval while all objects are readable.
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// Runs until the server stops.
pub(super) fn keep(api: &Arc<Api>) {
    if api.encrypted.is_none() {
        return;
    }
    let duty = Duty::new(
        "decryption",
        "retry the objects that could not be decrypted",
    );
    api.keep(duty, |api, evidence| async move {
        let Some(encrypted) = &api.encrypted else {
            return;
        };
        let mut pause = RETRY.nth(0);
        loop {
            let pass = retry(&api.storage.cache, encrypted);
            pause = match evidence.clone().each_poll(pass).await {
                0 => RETRY.after(pause),
                _ => RETRY.nth(0),
            };
            sleep(api.seams.rng.jitter(pause)).await;
        }
    });
}

/// One pass; returns the number of objects that were decrypted.
async fn retry(cache: &Cache, encrypted: &Encrypted) -> usize {
    let mut total = 0;
    for resource in cache.unreadable() {
        let mut plaintexts = Vec::new();
        for (at, (_, object)) in resource.objects.iter().enumerate() {
            let Some(placeholder) = object.placeholder() else {
                continue;
            };
            let Some(value) = placeholder.ciphertext() else {
                continue;
            };
            match encrypted.decrypt(placeholder.key(), value).await {
                Ok(plaintext) => plaintexts.push((at, plaintext)),
                Err(Failure::Unwell(why) | Failure::Broken(why)) => {
                    placeholder.decryption_failed(&why)
                }
            }
            tokio::task::consume_budget().await;
        }
        if !plaintexts.is_empty() {
            let (count, prefix) = (plaintexts.len(), resource.prefix());
            tracing::info!(count, prefix, "decrypted objects that were unreadable");
            total += count;
            resource.restore(plaintexts);
        }
    }
    total
}
