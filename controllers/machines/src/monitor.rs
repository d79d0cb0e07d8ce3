//! Probes the provider with reads, so that `trireme status` names a broken one before a machine depends on it.

use std::sync::Mutex;
use std::time::Duration;

use async_trait::async_trait;
use client::{Informer, Queue};
use controllers::node::Node;
use controllers::{Again, Context, Controller};
use seams::lock;

use crate::Machines;
use crate::fencing::{self, EXCLUDE_LABEL};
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
        match listed {
            // A working list says nothing about the calls that fencing needs.
            Ok(listed) if self.is_fencing() => {
                let mut names = self.fenceable_nodes();
                names.retain(|name| listed.contains(name));
                self.probe_power(&names).await;
            }
            Err(Error::Unsupported) if self.machines.supports(Operation::PowerState) => {
                self.probe_power(&self.fenceable_nodes()).await;
            }
            _ => {}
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
    fn is_fencing(&self) -> bool {
        let config = self.machines.config().fencing.as_ref();
        config.is_some_and(fencing::Config::is_enabled)
    }

    /// Omits cordoned nodes, which may be in maintenance or about to be deleted.
    fn nodes_in_service(&self, is_wanted: impl Fn(&Node) -> bool) -> Vec<String> {
        let mut nodes = self.nodes.list();
        nodes.retain(|node| !node.spec.unschedulable && is_wanted(node));
        nodes.iter().map(|node| node.name().to_string()).collect()
    }

    fn fenceable_nodes(&self) -> Vec<String> {
        self.nodes_in_service(|node| !node.has_label(EXCLUDE_LABEL))
    }

    /// A provider that creates machines may have none, unless a pool or fencing relies on one.
    fn expects_machines(&self) -> bool {
        !self.machines.supports(Operation::Create)
            || !self
                .nodes_in_service(|node| node.has_label(POOL_LABEL))
                .is_empty()
            || (self.is_fencing() && !self.fenceable_nodes().is_empty())
    }

    /// Reads the power state of the nodes in turn, and stays with one that fails.
    async fn probe_power(&self, names: &[String]) {
        let (last, has_failed) = std::mem::take(&mut *lock(&self.probed));
        if has_failed && !names.contains(&last) {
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
