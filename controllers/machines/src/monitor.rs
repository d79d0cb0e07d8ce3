//! Probes the provider with reads, so that `trireme status` names a broken one before a machine depends on it.

use std::sync::Mutex;
use std::time::Duration;

use async_trait::async_trait;
use client::{Informer, Queue};
use controllers::controller::names_of;
use controllers::node::Node;
use controllers::{Again, Context, Controller};
use seams::lock;

use crate::Machines;
use crate::pools::POOL_LABEL;
use crate::provider::{Error, Operation};

pub(crate) struct Monitor {
    machines: Machines,
    nodes: Informer<Node>,
    /// The node of the last power probe, and whether that failed.
    probed: Mutex<(String, bool)>,
}

#[async_trait]
impl Controller for Monitor {
    type Key = ();

    fn start(context: &Context, queue: &Queue<()>) -> Self {
        queue.add(());
        Self {
            machines: Machines::of(context),
            nodes: context.informers.of(),
            probed: Mutex::default(),
        }
    }

    fn workers(&self) -> usize {
        1
    }

    fn deadline(&self) -> Duration {
        3 * self.machines.config().timeouts.call
    }

    fn resync_keys(&self) -> Vec<()> {
        Vec::new()
    }

    async fn sync(&self, (): &()) -> Result<Again, controllers::Error> {
        let Some(interval) = self.machines.config().probe_interval else {
            return Ok(Again::Done);
        };
        let expected_machines = self.expects_machines();
        let listed = self.machines.list().await;
        let is_empty = listed.as_ref().is_ok_and(|names| names.is_empty());
        let lists_nothing = is_empty && expected_machines && self.expects_machines();
        self.machines
            .update(|term| term.lists_nothing = lists_nothing);
        if matches!(listed, Err(Error::Unsupported))
            && self.machines.supports(Operation::PowerState)
        {
            self.probe_power().await;
        }
        Ok(Again::After(interval))
    }

    async fn background(&self, _: &Queue<()>) {
        self.machines.update(|term| term.is_running = true);
        let _running = Running(&self.machines);
        std::future::pending::<()>().await;
    }
}

impl Monitor {
    /// A provider that creates machines has none until a pool asks. A node that is being removed is cordoned.
    fn expects_machines(&self) -> bool {
        let is_in_pool = |node: &Node| {
            let labels = node.metadata.labels.as_ref();
            labels.is_some_and(|labels| labels.contains_key(POOL_LABEL)) && !node.spec.unschedulable
        };
        !self.machines.supports(Operation::Create)
            || self.nodes.list().iter().any(|node| is_in_pool(node))
    }

    /// Reads the power state of the nodes in turn, and stays with one that fails.
    async fn probe_power(&self) {
        let (last, has_failed) = lock(&self.probed).clone();
        let names: Vec<String> = names_of(&self.nodes);
        if !names.contains(&last) {
            self.machines.forget(&[Operation::PowerState], &last);
        }
        let later = names
            .iter()
            .filter(|name| **name > last || (has_failed && **name == last));
        let Some(name) = later.min().or(names.iter().min()) else {
            return;
        };
        let has_failed = !matches!(
            self.machines.power_state(name).await,
            Ok(_) | Err(Error::UnknownMachine)
        );
        if !has_failed {
            // A provider need not manage every node.
            self.machines.forget(&[Operation::PowerState], name);
        }
        *lock(&self.probed) = (name.clone(), has_failed);
    }
}

/// Marks the end of the term when it is dropped.
struct Running<'a>(&'a Machines);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.update(|term| term.is_running = false);
    }
}
