//! Keeps one health stream open to each connected driver, and wakes the pods when health changes.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use http::{Request, Uri};
use node_base::context::Context;
use seams::{Backoff, lock};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Status};
use tower::ServiceExt;

use super::drivers::{Client, Drivers, Instance};
use super::health::Health;
use super::proto::health::HealthRequest;
use super::proto::health::dra_resource_health_client::DraResourceHealthClient;

/// Its messages are those of v1alpha1.
const V1_METHOD: &str = "/v1.DRAResourceHealth/NodeWatchResources";
const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// A change wakes every pod's worker, so a flapping driver is read no faster than this.
const CHANGE_INTERVAL: Duration = Duration::from_millis(100);

/// The stream of one driver instance. Dropping it makes the driver's devices `Unknown`.
struct Watch {
    ctx: Context,
    client: Client,
    health: Arc<Mutex<Health>>,
}

pub(super) async fn run(ctx: Context, drivers: Drivers, health: Arc<Mutex<Health>>) {
    let mut changes = drivers.changes();
    let mut watches = BTreeMap::<String, (Instance, BoxFuture<'static, Infallible>)>::new();
    loop {
        let clients: Vec<Client> = drivers.all().into_values().flatten().collect();
        watches.retain(|_, (instance, _)| clients.iter().any(|one| one.instance == *instance));
        for client in clients {
            watches.entry(client.name.clone()).or_insert_with(|| {
                let (ctx, health) = (ctx.clone(), health.clone());
                (
                    client.instance,
                    Watch {
                        ctx,
                        client,
                        health,
                    }
                    .run()
                    .boxed(),
                )
            });
        }
        let drive = poll_fn(|task| {
            for (_, watch) in watches.values_mut() {
                _ = watch.poll_unpin(task);
            }
            Poll::<()>::Pending
        });
        tokio::select! {
            Ok(()) = changes.changed() => {}
            () = drive => {}
        }
    }
}

impl Watch {
    async fn run(self) -> Infallible {
        let mut backoff = RETRY;
        loop {
            let result = self.follow().await;
            self.forget();
            if let Err(error) = result {
                if error.code() == Code::Unimplemented {
                    break;
                }
                tracing::debug!(driver = self.client.name, %error, "the DRA health stream failed");
            }
            sleep(backoff.next(&*self.ctx.seams.rng)).await;
        }
        pending().await
    }

    /// A driver may stay silent for any time; its reports then expire.
    async fn follow(&self) -> Result<(), Status> {
        let has_v1 = self.client.instance.has_health_v1;
        let route = move |mut request: Request<tonic::body::Body>| {
            if has_v1 {
                *request.uri_mut() = Uri::from_static(V1_METHOD);
            }
            request
        };
        let mut client =
            DraResourceHealthClient::new(self.client.channel.clone().map_request(route));
        let mut stream = client
            .node_watch_resources(HealthRequest {})
            .await?
            .into_inner();
        loop {
            let expiry = lock(&self.health).next_expiry(&self.client.name);
            let message = match expiry {
                Some(expiry) => timeout_at(expiry, stream.message()).await.ok(),
                None => Some(stream.message().await),
            };
            let devices = match message.transpose()? {
                Some(Some(response)) => response.devices,
                Some(None) => return Ok(()),
                None => Vec::new(),
            };
            let has_changed = lock(&self.health).update(&self.client.name, devices, Instant::now());
            if has_changed {
                self.ctx.device_health.send_replace(());
                sleep(CHANGE_INTERVAL).await;
            }
        }
    }

    fn forget(&self) {
        if lock(&self.health).forget(&self.client.name) {
            self.ctx.device_health.send_replace(());
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.forget();
    }
}
