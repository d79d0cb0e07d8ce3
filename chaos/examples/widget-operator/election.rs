//! Leader election with a Lease. Like client-go's, it does not fence the leader's writes.

use std::time::Duration;

use anyhow::{Context, Result};
use chaos::kubernetes::request::Request;
use chaos::kubernetes::resource::LEASES;
use chaos::kubernetes::servers::Servers;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::NAMESPACE;

const NAME: &str = "widget-operator";
const DURATION: Duration = Duration::from_secs(15);
const INTERVAL: Duration = Duration::from_secs(2);

/// Waits until the Lease is free or has expired, and returns it.
pub(crate) async fn acquire(api: &Servers, identity: &str) -> Value {
    let mut seen = None;
    let mut seen_at = Instant::now();
    loop {
        let current = api.send(0, &Request::get(LEASES, &NAMESPACE, NAME)).await;
        if current.revision() != seen {
            seen = current.revision();
            seen_at = Instant::now();
        }
        let lease = json!({
            "metadata": {"name": NAME, "resourceVersion": current.body["metadata"]["resourceVersion"]},
            "spec": {"holderIdentity": identity, "leaseDurationSeconds": DURATION.as_secs()},
        });
        let is_free = current.body["spec"]["holderIdentity"] == "" || seen_at.elapsed() > DURATION;
        let request = match seen {
            Some(_) => is_free.then(|| Request::update(LEASES, &NAMESPACE, NAME, lease)),
            None => Some(Request::create(LEASES, &NAMESPACE, lease)),
        };
        if let Some(request) = request
            && let Ok(lease) = api.send(0, &request).await.into_result()
        {
            return lease;
        }
        sleep(INTERVAL).await;
    }
}

/// Returns an error once the Lease is lost.
pub(crate) async fn renew(api: &Servers, mut lease: Value) -> Result<()> {
    loop {
        sleep(INTERVAL).await;
        // Any change shows the others that the holder is alive.
        lease["metadata"]["annotations"] = json!({"renewed": lease["metadata"]["resourceVersion"]});
        let request = Request::update(LEASES, &NAMESPACE, NAME, lease).timeout(DURATION / 2);
        lease = api
            .send(0, &request)
            .await
            .into_result()
            .context("lost the Lease")?;
    }
}
