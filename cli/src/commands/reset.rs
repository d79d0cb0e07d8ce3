//! `trireme reset`: undoes `init` or `join` on this machine.
//!
//! It plans first and changes nothing before the operator agrees. A master leaves its cluster before it stops, so the
//! others keep their quorum. The settings are deleted last, so an interrupted reset can be run again.
//!
//! - [`member`]: the master's store member; [`service`]: stopping its process and the node's.
//! - [`secret`]: the backup secret, which is kept.

mod member;
mod secret;
mod service;

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf, absolute};

use anyhow::{Context, Result, bail, ensure};
use deploy::backup::Secret;
use deploy::config::{self, NodeConfig, Sources, StoreConfig};
use deploy::files::tree;
use deploy::master::{self, CONFIG_FILE, WITNESS_FILE};
use deploy::node::{CERTIFICATE, CONFIG_FILE as NODE_FILE};
use deploy::pki::NodeKey;
use node::agent::reset;
use seams::Seams;

use crate::base::output::{chain, complain, confirm, say};
use crate::base::progress::Progress;
use crate::cli::{MACHINE_DIR, ResetArguments};
use member::Member;

/// The files and directories that `init`, `join` and the roles write, in the order of deletion.
const FILES: [&str; 18] = [
    "trireme-server.service",
    "trireme-node.service",
    "trireme-store.service",
    "admin.kubeconfig",
    super::receipt::NODE_RECEIPT,
    "node.kubeconfig",
    "node.pem",
    "node.pem.previous",
    "node.generation",
    "node.checked",
    "server.checked",
    "store.checked",
    "files",
    "pki",
    "unfinished",
    NODE_FILE,
    WITNESS_FILE,
    CONFIG_FILE,
];

/// Everything that a reset of this machine removes.
struct Plan {
    dir: PathBuf,
    is_forced: bool,
    member: Option<Member>,
    node: Option<NodeConfig>,
    files: Vec<PathBuf>,
    secret_file: Option<PathBuf>,
}

/// Runs the command.
pub(crate) async fn run(arguments: ResetArguments) -> Result<()> {
    let plan = Plan::survey(&arguments).await?;
    let steps = plan.steps();
    if steps.is_empty() {
        say(&format!(
            "nothing to reset: {} holds no master and no node",
            plan.dir.display()
        ));
        return Ok(());
    }
    say(&format!("A reset will:\n  {}", steps.join("\n  ")));
    if arguments.dry_run {
        return Ok(());
    }
    if !arguments.yes {
        confirm("reset")?;
    }
    plan.apply().await?;
    say("This machine is reset.");
    let machine_key = NodeKey::machine_key_file(&plan.dir.join(CERTIFICATE));
    if let Some(name) = plan.node.and_then(|node| node.hostname_override) {
        say(&format!(
            "It can join again as {name}, with the key in {}.\n\
             To free that name, delete its Node from the cluster: kubectl delete node {name}",
            machine_key.display()
        ));
    }
    let mut kept = entries(&plan.dir)?;
    kept.retain(|path| *path != Secret::kept_dir(&plan.dir) && *path != machine_key);
    if !kept.is_empty() {
        say(&format!("Other files were kept: {}", list(&kept)));
    }
    Ok(())
}

impl Plan {
    async fn survey(arguments: &ResetArguments) -> Result<Plan> {
        let dir = absolute(&arguments.dir).context("cannot find the current directory")?;
        let present = entries(&dir)?;
        let has = |name: &str| present.contains(&dir.join(name));
        let is_witness = master::is_witness(&dir);
        if has(WITNESS_FILE) && !is_witness {
            bail!(
                "{} holds a standalone store, which `trireme init` did not set up",
                dir.display()
            );
        }
        let mut plan = Plan {
            dir: dir.clone(),
            is_forced: arguments.force,
            member: None,
            node: None,
            files: Vec::new(),
            secret_file: None,
        };
        let mut store = match has(CONFIG_FILE) {
            true => plan
                .unless_forced(master::settings(&dir).map_err(Into::into))?
                .map(|config| config.store),
            false if is_witness => {
                plan.unless_forced(master::witness_settings(&dir).map_err(Into::into))?
            }
            false => None,
        };
        // The data of a master whose settings are gone. The default data directory belongs to the default directory.
        if store.is_none() && (arguments.data_dir.is_some() || dir == Path::new(MACHINE_DIR)) {
            store = Some(StoreConfig::default());
        }
        if let Some(mut store) = store {
            store.data_dir = arguments.data_dir.clone().unwrap_or(store.data_dir);
            plan.member = Member::find(&dir, &store, arguments.data_dir.is_some())?;
            plan.files.extend(
                member::records(&store)
                    .into_iter()
                    .filter(|path| path.exists()),
            );
        }
        if let Some(mut member) = plan.member.take() {
            let found = member.find_cluster().await;
            plan.unless_forced(found)?;
            plan.member = Some(member);
        }
        if has(NODE_FILE) {
            let settings = config::load(&Sources {
                file: Some(dir.join(NODE_FILE)),
                ..Sources::default()
            });
            plan.node = plan.unless_forced(settings.map_err(Into::into))?;
        }
        // `pki` and `files` are common names: they are ours only beside one of our files.
        let is_master = [
            CONFIG_FILE,
            WITNESS_FILE,
            "unfinished",
            "pki/certificates.yaml",
        ]
        .iter()
        .any(|name| dir.join(name).exists());
        if is_master || has(NODE_FILE) || has("node.pem") {
            let is_record = |path: &&PathBuf| path.extension().is_some_and(|it| it == "member");
            plan.files.extend(present.iter().filter(is_record).cloned());
            let ours = FILES
                .iter()
                .filter(|name| has(name) && (is_master || name.contains("node")));
            plan.files.extend(ours.map(|name| dir.join(name)));
        }
        let data = plan.member.iter().flat_map(|member| &member.files);
        for path in plan.files.iter().chain(data) {
            plan.unless_forced(ensure_no_mounts(path))?;
        }
        plan.secret_file = secret::find(&dir, &plan.files);
        Ok(plan)
    }

    /// An error stops the reset; with `--force` it is a warning.
    fn unless_forced<T>(&self, result: Result<T>) -> Result<Option<T>> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(error) if self.is_forced => {
                complain(&format!("warning: {}", chain(&error)));
                Ok(None)
            }
            Err(error) => bail!(
                "{}\nFix this and run it again, or add --force to reset this machine anyway.",
                chain(&error)
            ),
        }
    }

    fn steps(&self) -> Vec<String> {
        let mut steps = Vec::from_iter(self.member.iter().flat_map(Member::steps));
        let runtime = self
            .node
            .as_ref()
            .and_then(|node| node.agent.runtime_socket());
        if let Some(socket) = runtime {
            steps.push(format!(
                "remove all pods of {} with their temporary volumes and logs, the pod network and the rules of Services",
                socket.display()
            ));
        }
        if !self.files.is_empty() {
            steps.push(format!("delete {}", list(&self.files)));
        }
        if self.secret_file.is_some() {
            let kept = Secret::kept_dir(&self.dir);
            steps.push(format!(
                "keep the backups, and their secret in {}",
                kept.display()
            ));
        }
        steps
    }

    async fn apply(&self) -> Result<()> {
        let progress = Progress::start("waiting for any upgrade of this machine");
        let upgrades = match super::systemctl::is_booted() {
            true => upgrader::Reset::begin(&self.dir).await?,
            false => None,
        };
        progress.step("stopping the node");
        let node_file = self.dir.join(NODE_FILE);
        service::stop("node", &node_file).await?;
        service::ensure_ended("node", &node_file)?;
        if let Some(member) = &self.member {
            progress.step("leaving the cluster");
            self.unless_forced(member.leave().await)?;
        }
        progress.step("stopping the master");
        service::stop("server", &self.dir.join(CONFIG_FILE)).await?;
        service::stop("store", &self.dir.join(WITNESS_FILE)).await?;
        if let Some(upgrades) = upgrades {
            let removed = upgrades.finish().await;
            self.unless_forced(removed.context("cannot clean up after the last upgrade"))?;
        }
        if let Some(member) = &self.member {
            member.delete_data().await?;
        }
        let agent = self
            .node
            .as_ref()
            .map(crate::roles::node::agent::config)
            .transpose();
        if let Some(agent) = self
            .unless_forced(agent.map_err(Into::into))?
            .flatten()
            .flatten()
        {
            progress.step("removing pods");
            let removed = reset::remove_pods(&agent).await;
            self.unless_forced(removed.context("cannot remove the pods"))?;
            let removed = reset::remove_state(&agent, &Seams::real().tasks()).await;
            self.unless_forced(removed.context("cannot clean up after the node"))?;
        }
        drop(progress);
        if let Some(file) = &self.secret_file {
            say(&format!(
                "To restore a backup of this cluster, pass --secret-file {}\n\
                 That file opens the cluster's keys in the backups: delete it before you give this machine away.",
                secret::keep(&self.dir, file)?.display()
            ));
        }
        let kept = NodeKey::ensure_machine_key(&self.dir.join(CERTIFICATE));
        self.unless_forced(kept.context("cannot keep the key of the node's name"))?;
        self.files.iter().try_for_each(|path| delete(path))
    }
}

/// The paths in a directory, sorted; none if it does not exist.
fn entries(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.and_then(|all| all.map(|entry| Ok(entry?.path())).collect()),
    };
    let mut paths: Vec<PathBuf> =
        entries.with_context(|| format!("cannot read {}", dir.display()))?;
    paths.sort();
    Ok(paths)
}

fn ensure_no_mounts(path: &Path) -> Result<()> {
    let mounts = tree::mounts(path).with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(
        mounts.is_empty(),
        "a reset deletes nothing on another file system: unmount {}",
        list(&mounts)
    );
    Ok(())
}

fn delete(path: &Path) -> Result<()> {
    tree::remove(path).with_context(|| format!("cannot delete {}", path.display()))
}

fn list(paths: &[PathBuf]) -> String {
    Vec::from_iter(paths.iter().map(|path| path.display().to_string())).join(", ")
}
