//! The handles that all parts of the agent share.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use client::{Informers, Recorder};
use jiff::Timestamp;
use seams::{Seams, Tasks};

use crate::config::Config;
use crate::network::health::NetworkHealth;

/// Amounts by resource name: CPU in millicores, everything else in units.
pub(crate) type Amounts = BTreeMap<String, i64>;

/// Settings, API access and task ownership. Clones are cheap.
#[derive(Clone)]
pub(crate) struct Context {
    /// `node_ips` is resolved: it is never empty.
    pub(crate) config: Arc<Config>,
    /// Acts as the node.
    pub(crate) client: kube::Client,
    pub(crate) informers: Informers,
    pub(crate) network_health: NetworkHealth,
    pub(crate) recorder: Recorder,
    pub(crate) seams: Seams,
    pub(crate) tasks: Tasks,
}

impl Context {
    /// Starts the event recorder on `tasks`.
    pub(crate) fn new(config: Config, client: kube::Client, seams: &Seams, tasks: &Tasks) -> Self {
        Self {
            informers: Informers::new(client.clone(), seams, tasks),
            recorder: Recorder::start(&client, "kubelet", &config.name, seams, tasks),
            network_health: NetworkHealth::default(),
            config: Arc::new(config),
            client,
            seams: seams.clone(),
            tasks: tasks.clone(),
        }
    }

    pub(crate) fn now(&self) -> Timestamp {
        client::clock::now(&*self.seams.clock)
    }

    pub(crate) fn node_ips(&self) -> &[IpAddr] {
        &self.config.node_ips
    }

    /// Runs a loop until the agent stops. A panic in it stops the agent, whose service manager
    /// restarts it; containers keep running.
    pub(crate) fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        // Boxed, since the wrappers around it would each copy a large future on the stack.
        let (stop, task) = (self.tasks.token(), Box::pin(task));
        self.tasks.core(name, stop.run_until_cancelled_owned(task));
    }
}
