//! A master's care for the node on its machine: the role label, which NodeRestriction forbids the node to set, the
//! reservation of its name, and new credentials if the node was off while its own expired or were retired.

mod former_masters;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use apiserver::instance::Api;
use apiserver_access::authentication::node_owner::{Holder, MACHINE_KEY, OWNER, Record};
use client::{Informer, Informers, Selection, Subscription, errors};
use controllers::node::{CONTROL_PLANE_LABEL as ROLE_LABEL, Node};
use kube::api::{Patch, PatchParams};
use raft_store::member::Member;
use seams::{Duty, Evidence, Seams, Tasks, lock};
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use former_masters::{FormerMasters, MEMBER_LABEL};

const COMPONENT: &str = "trireme-master";
/// Between checks of the node's files, which may be added while the master runs, and between retries.
const INTERVAL: Duration = Duration::from_secs(10);
/// Bounds the rate of writes if something else keeps removing the label.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs until the tasks end. `config_file` is the master's; the node's files are beside it.
pub(crate) fn start(
    config_file: Option<&Path>,
    member: Member,
    api: &Arc<Api>,
    seams: &Seams,
    tasks: &Tasks,
) {
    let file = config_file.and_then(|file| std::path::absolute(file).ok());
    let Some(dir) = file.as_deref().and_then(Path::parent).map(PathBuf::from) else {
        return;
    };
    let (server, seams) = (api.clone(), seams.clone());
    let duty = Duty::new("own-node", "maintain this master's node").every(INTERVAL);
    tasks.keep(duty, move |tasks, evidence| {
        let client = services::own_client(&server, COMPONENT);
        let informers = Informers::new(client.clone(), &seams, &tasks);
        let own = OwnNode {
            former: FormerMasters::watch(member.clone(), &informers),
            dir: dir.clone(),
            server: server.clone(),
            informers,
            nodes: kube::Api::all(client),
            watched: None,
            unlabelled: Arc::default(),
            seams: seams.clone(),
            tasks: tasks.clone(),
        };
        own.run(evidence)
    });
}

struct OwnNode {
    former: FormerMasters,
    dir: PathBuf,
    server: Arc<Api>,
    informers: Informers,
    nodes: kube::Api<Node>,
    watched: Option<Watched>,
    unlabelled: Arc<Notify>,
    seams: Seams,
    tasks: Tasks,
}

struct Watched {
    name: String,
    informer: Informer<Node>,
    _subscription: Subscription,
}

impl OwnNode {
    async fn run(mut self, evidence: Evidence) {
        loop {
            let own = self.sync().await;
            let former = self.former.unlabel(&self.nodes).await;
            let former = former.context("cannot remove the role label of a former master");
            evidence.record(&own.and(former));
            sleep(MIN_INTERVAL).await;
            let tick = self.seams.clock.until_tick(INTERVAL);
            _ = timeout(tick, self.unlabelled.notified()).await;
        }
    }

    async fn sync(&mut self) -> Result<()> {
        let dir = self.dir.clone();
        let node = self.tasks.blocking(move || deploy::node::of_master(&dir));
        let name = node.await?.and_then(|node| node.hostname_override);
        if let Some(former) = self.watched.take_if(|one| Some(&one.name) != name.as_ref()) {
            self.informers.stop(&former.informer);
        }
        let Some(name) = name else {
            *lock(&self.server.own_node) = None;
            return Ok(());
        };
        let (dir, node, now) = (self.dir.clone(), name.clone(), self.seams.clock.wall());
        let ensure = move || ensure_credentials(&dir, &node, now);
        let holder = self.tasks.blocking(ensure).await?;
        *lock(&self.server.own_node) = Some((name.clone(), holder.owner.clone()));
        let labelled = self.label(&name, &holder).await;
        labelled.with_context(|| format!("cannot set the label {ROLE_LABEL}"))
    }

    async fn label(&mut self, name: &str, holder: &Holder) -> Result<()> {
        let watched = self.watched.take().unwrap_or_else(|| self.watch(name));
        let node = self.watched.insert(watched).informer.get("", name);
        ensure!(
            node.as_ref().is_none_or(|node| is_own(node, holder)),
            "the Node {name} belongs to another machine: delete it, or rename this master's node"
        );
        let member = self.former.own_label().await?;
        let member = Some(&*member);
        if node
            .is_some_and(|node| !node.has_label(ROLE_LABEL) || node.label(MEMBER_LABEL) != member)
        {
            let labels = json!({ROLE_LABEL: "", MEMBER_LABEL: member});
            let patch = Patch::Merge(json!({"metadata": {"labels": labels}}));
            let options = PatchParams::default();
            let patched = self.nodes.patch(name, &options, &patch);
            errors::if_found(timeout(REQUEST_TIMEOUT, patched).await?)?;
        }
        Ok(())
    }

    fn watch(&self, name: &str) -> Watched {
        let informer: Informer<Node> = self.informers.selected(Selection {
            fields: Some(format!("metadata.name={name}")),
            ..Selection::default()
        });
        let unlabelled = self.unlabelled.clone();
        Watched {
            name: name.into(),
            _subscription: informer.on_change(move |_, node| {
                if node.is_some_and(|node| !node.has_label(ROLE_LABEL)) {
                    unlabelled.notify_one();
                }
            }),
            informer,
        }
    }
}

/// Returns the holder of the node's certificate.
fn ensure_credentials(dir: &Path, name: &str, now: SystemTime) -> Result<Holder> {
    if deploy::node::ensure_credentials(dir, name, now)? {
        tracing::info!("replaced the invalid credentials of this master's node");
    }
    let path = dir.join(deploy::node::CERTIFICATE);
    let unreadable = || format!("cannot read {}", path.display());
    let pem = seams::read_text(&path).with_context(unreadable)?;
    Holder::of_pem(pem.as_bytes()).with_context(unreadable)
}

fn is_own(node: &Node, holder: &Holder) -> bool {
    let record = Record {
        owner: node.annotation(OWNER).unwrap_or_default(),
        machine_key: node.annotation(MACHINE_KEY).unwrap_or_default(),
    };
    record.admits(holder)
}
