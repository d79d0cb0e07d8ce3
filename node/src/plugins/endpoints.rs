//! The registered plugins of one type, and whether they are running.
//!
//! A name has two instances during a rolling update, and a crashed instance leaves its sockets
//! behind. So each is monitored through an idle connection; tonic does not expose a channel's state.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use node_base::context::Context;
use seams::{Backoff, lock};
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::transport::Channel;

use super::Plugin;
use crate::grpc;

const RECONNECT: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// One instance of a plugin, with its handler's data.
#[derive(Debug, Clone)]
pub(crate) struct Endpoint<T> {
    pub(crate) channel: Channel,
    pub(crate) value: T,
    /// False until the plugin has first answered.
    pub(crate) is_connected: bool,
}

/// Plugins by name. Clones share the table.
#[derive(Clone)]
pub(crate) struct Endpoints<T> {
    ctx: Context,
    /// In the order of registration.
    instances: Arc<Mutex<Vec<Instance<T>>>>,
    changes: watch::Sender<()>,
}

struct Instance<T> {
    plugin: Plugin,
    channel: Channel,
    value: T,
    is_connected: Arc<AtomicBool>,
    _monitor: DropGuard,
}

impl<T: Clone> Endpoints<T> {
    pub(crate) fn new(ctx: &Context) -> Self {
        Self {
            ctx: ctx.clone(),
            instances: Arc::default(),
            changes: watch::Sender::default(),
        }
    }

    /// Replaces an instance with the same name and registration socket.
    pub(crate) fn insert(&self, plugin: &Plugin, value: T) {
        let (stop, is_connected) = (CancellationToken::new(), Arc::new(AtomicBool::new(false)));
        let mut instances = lock(&self.instances);
        instances.retain(|instance| !instance.is(plugin));
        instances.push(Instance {
            plugin: plugin.clone(),
            channel: grpc::connect(&plugin.endpoint),
            value,
            is_connected: is_connected.clone(),
            _monitor: stop.clone().drop_guard(),
        });
        drop(instances);
        self.changes.send_replace(());

        let (endpoint, changes) = (plugin.endpoint.clone(), self.changes.clone());
        let report = move |state: bool| {
            changes.send_if_modified(|()| is_connected.swap(state, Ordering::AcqRel) != state);
        };
        self.ctx.spawn_transient("plugin connection", async move {
            stop.run_until_cancelled(monitor(&endpoint, report)).await;
        });
    }

    pub(crate) fn remove(&self, plugin: &Plugin) {
        let mut instances = lock(&self.instances);
        if let Some(index) = instances.iter().position(|instance| instance.is(plugin)) {
            instances.remove(index);
            drop(instances);
            self.changes.send_replace(());
        }
    }

    /// The newest connected instance, or else the newest.
    pub(crate) fn get(&self, name: &str) -> Option<Endpoint<T>> {
        preferred(&lock(&self.instances), name)
    }

    /// [`get`](Self::get) for every name.
    pub(crate) fn all(&self) -> BTreeMap<String, Endpoint<T>> {
        let instances = lock(&self.instances);
        let names = instances.iter().map(|instance| &instance.plugin.name);
        names
            .filter_map(|name| Some((name.clone(), preferred(&instances, name)?)))
            .collect()
    }

    /// Waits for a connected instance. The caller sets the deadline.
    pub(crate) async fn connected(&self, name: &str) -> Endpoint<T> {
        let mut changes = self.changes();
        loop {
            if let Some(endpoint) = self.get(name).filter(|endpoint| endpoint.is_connected) {
                return endpoint;
            }
            // It cannot fail, since `self` holds a sender.
            let _ = changes.changed().await;
        }
    }

    /// Signals when an instance is added or removed, connects or disconnects.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }
}

impl<T> Instance<T> {
    fn is(&self, plugin: &Plugin) -> bool {
        self.plugin.name == plugin.name && self.plugin.socket == plugin.socket
    }
}

fn preferred<T: Clone>(instances: &[Instance<T>], name: &str) -> Option<Endpoint<T>> {
    let named = instances.iter().filter(|one| one.plugin.name == name);
    let endpoints = named.map(|instance| Endpoint {
        channel: instance.channel.clone(),
        value: instance.value.clone(),
        is_connected: instance.is_connected.load(Ordering::Acquire),
    });
    // Of equal elements, this returns the last.
    endpoints.max_by_key(|endpoint| endpoint.is_connected)
}

async fn monitor(endpoint: &Path, report: impl Fn(bool)) {
    let mut backoff = RECONNECT;
    loop {
        hold_connection(endpoint, || {
            backoff.reset();
            report(true);
        })
        .await;
        report(false);
        sleep(backoff.next_exact()).await;
    }
}

/// Returns when the connection fails or closes. It pings only once: Go servers drop clients that
/// keep pinging without a call.
async fn hold_connection(endpoint: &Path, on_answer: impl FnOnce()) -> Option<()> {
    let stream = UnixStream::connect(endpoint).await.ok()?;
    let (_keep_open, mut connection) = h2::client::handshake(stream).await.ok()?;
    let mut pings = connection.ping_pong()?;
    tokio::select! {
        _ = &mut connection => return None,
        pong = timeout(PING_TIMEOUT, pings.ping(h2::Ping::opaque())) => pong.ok()?.ok()?,
    };
    on_answer();
    connection.await.ok()
}
