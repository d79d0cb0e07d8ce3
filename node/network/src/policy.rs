//! NetworkPolicy on the built-in pod network. Its rules stay in the kernel when the agent exits.
//!
//! - inputs: the masters' `stream`, the node's `pods`, and the `saved` copy for a restart
//! - `reconciler`: the loop that brings them to the `kernel`, and publishes what it has `applied`
//! - outputs: the `gate` before a sandbox's first container, and the node's `report`
//!
//! The crate `network_policy` has the model and the wire format.

mod applied;
mod gate;
mod kernel;
mod pods;
mod reconciler;
mod report;
mod saved;
mod stream;

use std::io;
use std::pin::pin;
use std::time::Duration;

use network_policy::report::NodeStatus;
use node_base::config::{Config, PodNetwork};
use node_base::context::Context;
use node_base::masters::Masters;
use node_base::network_health::Part;
use node_base::pod_table::PodTable;
use seams::{Duty, Tasks};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use self::applied::Applied;
pub use self::gate::Obstacle;
pub use self::pods::PodUpdate;
use self::pods::Pods;

/// After this long, a pod either reports its obstacle or, if that is safe, starts all the same.
const GATE_TIMEOUT: Duration = Duration::from_secs(3);
/// Pods must stop even if the rules cannot be changed. No new pod starts meanwhile.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(2);
/// The most batches that wait for the reconciler, and that one transaction combines.
const QUEUE_LENGTH: usize = 64;

/// The interface to pod workers and the kubelet API. Clones share the state.
#[derive(Clone)]
pub struct Policies {
    ctx: Context,
    pods: watch::Sender<Pods>,
    applied: watch::Sender<Applied>,
    audited: watch::Sender<Option<kernel::AuditedRules>>,
    status: watch::Sender<Option<NodeStatus>>,
}

impl Policies {
    /// Nothing is enforced before [`Self::start`].
    pub fn new(ctx: &Context) -> Self {
        Self {
            ctx: ctx.clone(),
            pods: watch::Sender::default(),
            applied: watch::Sender::default(),
            audited: watch::Sender::default(),
            status: watch::Sender::default(),
        }
    }

    fn is_active(&self) -> bool {
        !matches!(self.ctx.config.pod_network, PodNetwork::None)
    }

    /// Starts enforcement, or removes what an earlier run left if the pod network is switched off.
    pub fn start(&self, masters: Masters, table: PodTable) {
        let this = self.clone();
        if !self.is_active() {
            return self
                .ctx
                .spawn_transient("network policy removal", async move {
                    if let Err(error) = remove(&this.ctx.config, &this.ctx.tasks).await {
                        tracing::warn!(%error, "cannot remove the NetworkPolicy rules");
                    }
                });
        }
        let duty = Duty::new(Part::Policy.code(), "load the NetworkPolicy rules");
        self.ctx.tasks.keep(duty, move |tasks, evidence| {
            let (sender, events) = mpsc::channel(QUEUE_LENGTH);
            let follow = Box::pin(stream::run(this.ctx.clone(), masters.clone(), sender));
            tasks.spawn(
                "network policy stream",
                tasks.token().run_until_cancelled_owned(follow),
            );
            reconciler::run(this.clone(), table.clone(), events, evidence)
        });
    }

    /// The value of the Node's annotation; `None` until the saved state has been read.
    pub fn status(&self) -> watch::Receiver<Option<NodeStatus>> {
        self.status.subscribe()
    }

    /// Takes in the state of a pod.
    pub fn track(&self, update: &PodUpdate<'_>) {
        if self.is_active() {
            self.pods.send_if_modified(|pods| pods.track(update));
        }
    }

    /// Waits until the first container in a pod's sandbox may start.
    pub async fn gate(&self, uid: &str) -> Result<(), Obstacle> {
        if !self.is_active() {
            return Ok(());
        }
        let (mut pods, mut applied) = (self.pods.subscribe(), self.applied.subscribe());
        let (mut deadline, mut is_overdue) = (pin!(sleep(GATE_TIMEOUT)), false);
        loop {
            let pod = pods.borrow_and_update().candidate(uid);
            let result = pod
                .ok_or(Obstacle::Loading)
                .and_then(|pod| gate::check(&pod, &applied.borrow(), is_overdue));
            if result.is_ok() || is_overdue {
                return result;
            }
            // `self` holds the senders, so the waits cannot fail.
            tokio::select! {
                _ = pods.changed() => {}
                _ = applied.changed() => {}
                () = &mut deadline => is_overdue = true,
            }
        }
    }

    /// Removes the rules and flows of a sandbox, so that the next pod with its addresses inherits none.
    pub async fn withdraw(&self, uid: &str, sandbox_id: &str) {
        let mut withdrawn = None;
        self.pods.send_if_modified(|pods| {
            withdrawn = pods.withdraw(uid, sandbox_id);
            withdrawn.is_some()
        });
        let Some(addresses) = withdrawn else { return };
        let (generation, mut applied) = (self.pods.borrow().generation(), self.applied.subscribe());
        let removed = async {
            applied
                .wait_for(|it| !it.is_applying(generation))
                .await
                .is_ok_and(|it| it.has_rules)
        };
        let has_rules = timeout(WITHDRAW_TIMEOUT, removed).await.unwrap_or(true);
        if has_rules && let Err(error) = kernel::delete_flows(&self.ctx.tasks, addresses).await {
            tracing::warn!(uid, %error, "cannot delete the conntrack entries of a stopped pod");
        }
    }
}

/// Removes the rules and the saved state.
pub(crate) async fn remove(config: &Config, tasks: &Tasks) -> io::Result<()> {
    let files = saved::Files::new(config);
    tasks.blocking(move || files.remove()).await?;
    kernel::remove(tasks).await
}
