//! Device plugins: each advertises the devices of one extended resource, and tells what a
//! container needs to use them.
//!
//! Unlike the kubelet, the agent calls no plugin during admission. A pod gets its devices when its
//! own worker prepares it, so a faulty plugin delays only the pods that request its resource.
//!
//! - Pure: `demand` (what a pod requests), `ledger` (the assignments, as stored), `inventory` (what
//!   plugins report), `choice` (which devices a container gets).
//! - `client`: calls to a plugin; `registration`: connects plugins and follows their devices;
//!   `allocation`: assigns devices to a pod; `lifecycle`: the provider; `expiry`: forgets plugins
//!   that have gone; `takeover`: resources from before a reset; `error`.

mod allocation;
mod choice;
mod client;
mod demand;
mod error;
mod expiry;
mod inventory;
mod ledger;
mod lifecycle;
mod registration;
mod takeover;
#[cfg(test)]
mod tests;

#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated from lib/grpc-socket/proto/"
)]
mod proto {
    tonic::include_proto!("v1beta1");
}

use std::sync::{Arc, Mutex};

use ::client::Informer;
use k8s_openapi::api::core::v1::Node;
use node_base::checkpoint::Checkpoint;
use node_base::context::{Context, publish, saving};
use seams::lock;
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) use demand::is_backed_by_claim;
use error::Error;
pub(crate) use expiry::Users;
pub(crate) use inventory::DeviceCounts;
use inventory::Inventory;
use ledger::Ledger;

/// The device plugins of this node. Clones share them.
#[derive(Clone)]
pub(crate) struct DevicePlugins {
    ctx: Context,
    boot_id: Arc<str>,
    state: Arc<Mutex<State>>,
    /// The error if it could not be read at the start. Any device may then be in use, so none is
    /// assigned, and the file is left as it is.
    checkpoint: Result<Arc<Checkpoint<Ledger>>, Error>,
    counts: watch::Sender<Option<DeviceCounts>>,
    node: Informer<Node>,
    has_taken_over: watch::Sender<bool>,
}

struct State {
    ledger: Ledger,
    inventory: Inventory<Arc<client::Client>>,
}

impl DevicePlugins {
    /// Loads the assignments, and makes running plugins register again.
    pub(crate) async fn start(ctx: &Context, boot_id: &str, users: Users) -> Self {
        let checkpoint = Checkpoint::new(ctx, "device-plugins");
        let loaded = checkpoint
            .update(|ledger: &mut Ledger| ledger.clone())
            .await;
        let (ledger, checkpoint) = match loaded {
            Ok(ledger) => (ledger, Ok(Arc::new(checkpoint))),
            Err(error) => (Ledger::default(), Err(Error::Unreadable(error.to_string()))),
        };
        let inventory = Inventory::restored(&ledger.capacity, Instant::now());
        let plugins = Self {
            ctx: ctx.clone(),
            boot_id: boot_id.into(),
            counts: watch::Sender::new(checkpoint.is_ok().then(|| inventory.counts())),
            state: Arc::new(Mutex::new(State { ledger, inventory })),
            node: users.node.clone(),
            has_taken_over: watch::Sender::new(false),
            checkpoint,
        };
        if let Err(error) = &plugins.checkpoint {
            let (duty, error) = (super::CHECKPOINT.of("device plugins"), error.to_string());
            ctx.keep(duty, |evidence| async move {
                evidence.failed(error);
                std::future::pending().await
            });
        } else {
            ctx.keep(super::socket::DUTY.of("device-plugins"), |evidence| {
                plugins.clone().serve(evidence)
            });
            ctx.spawn_transient("device plugin takeover", plugins.clone().take_over());
            ctx.keep(saving("device assignments"), |evidence| {
                plugins.clone().run_expiry(users, evidence)
            });
        }
        plugins
    }

    /// For the Node's status; `None` if it is unknown which resources belong to plugins.
    pub(crate) fn counts(&self) -> watch::Receiver<Option<DeviceCounts>> {
        self.counts.subscribe()
    }

    /// Changes the state in memory, and wakes the pods and the heartbeat.
    fn change<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let mut state = lock(&self.state);
        let result = change(&mut state);
        let counts = state.inventory.counts();
        state.ledger.capacity.clone_from(&counts.capacity);
        publish(&self.counts, self.checkpoint.is_ok().then_some(counts));
        self.ctx.device_health.send_replace(());
        result
    }

    /// Writes the ledger if it has changed. It is copied under the checkpoint's lock, so that
    /// concurrent and cancelled calls never store an older version.
    async fn save(&self) -> Result<(), Error> {
        let (checkpoint, state) = (self.checkpoint.clone()?, self.state.clone());
        let saved = checkpoint.update(move |stored| *stored = lock(&state).ledger.clone());
        saved.await.map_err(|error| Error::Save(error.to_string()))
    }

    /// For changes whose loss is harmless. `expiry` tries again.
    async fn save_or_log(&self) {
        if let Err(error) = self.save().await {
            tracing::warn!(%error, "the device checkpoint is out of date; check the node's disk");
        }
    }
}
