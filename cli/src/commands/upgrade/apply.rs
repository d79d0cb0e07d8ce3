//! `trireme upgrade apply` and `abort`. They write the record and wait: the members do the work.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, ListParams};
use raft_store::pb::etcdserverpb::Compare;
use raft_store::release;
use services::settings;
use services::upgrade::Record;
use tokio::time::timeout;
use upgrader::{
    Machine, Package, Phase, Rollout, Signature, SignatureError, Workspace, restart_blocker,
};

use super::{progress, releases};
use crate::base::client::{Client, Follower};
use crate::base::output::{complain, say};
use crate::base::this_master::ThisMaster;
use crate::cli::UpgradeApplyArguments as Arguments;
use crate::commands::backup::save;
use crate::commands::{survey, systemctl};

const LIST_TIMEOUT: Duration = Duration::from_secs(60);
/// The default batch is a tenth of the nodes, up to this many downloads at once.
const MAX_DEFAULT_BATCH: usize = 100;
/// An abort competes only with the members' steps, which are seconds apart.
const ABORT_ATTEMPTS: usize = 10;

/// Machines that cannot take part, with the reasons.
type Unavailable = Vec<(Machine, String)>;

pub(super) async fn run(arguments: &Arguments) -> Result<()> {
    let sha256 = Package::checksum(&arguments.package, arguments.sha256.as_deref()).await;
    let sha256 = sha256.with_context(|| unusable(arguments))?;
    let master = ThisMaster::open(&arguments.dir)?;
    let signature = signature(arguments, &master, &sha256);
    let signature = signature.with_context(|| unusable(arguments))?;
    ensure!(
        systemctl::is_booted(),
        "this machine does not run systemd: upgrade by hand"
    );
    let client = connect(&Client::new(&master.connection())?).await?;
    let record = progress::read(&client).await?.record;
    let id = match record.open() {
        Some(open) if open.package.sha256 == sha256 => {
            say("following the upgrade in progress, with the options that it began with");
            open.id
        }
        Some(open) => bail!(
            "an upgrade to {} is in progress: wait for it, or run `trireme upgrade abort`",
            open.package.description.release
        ),
        None => {
            Start {
                arguments,
                master: &master,
                client: &client,
                id: client.seams.rng.next_u64(),
            }
            .run(&sha256, signature.as_ref(), &record)
            .await?
        }
    };
    let rollout = progress::follow(&client, id).await?;
    if let Some(reason) = rollout.reason {
        bail!("the upgrade has stopped: {reason}");
    }
    if release::level(&client.store)
        .await
        .is_ok_and(|level| level < rollout.package.description.format_level)
    {
        say(
            "You can roll back until you run `trireme upgrade finalize`. Until then, the cluster keeps its Kubernetes minor.",
        );
    }
    Ok(())
}

pub(super) async fn abort(client: &Client) -> Result<()> {
    let client = connect(client).await?;
    for _ in 0..ABORT_ATTEMPTS {
        let board = progress::read(&client).await?;
        let record = &board.record;
        let Some(mut rollout) = record.open().cloned() else {
            say("no upgrade is in progress");
            if board.is_halfway() && record.forget(&client.store).await? {
                say("dismissed the upgrade that had stopped halfway");
            }
            return Ok(());
        };
        let is_stopping = rollout.phase == Phase::Stopping;
        rollout.stop("it was aborted".into());
        if is_stopping || record.replace(&client.store, &rollout).await? {
            return progress::follow(&client, rollout.id).await.map(drop);
        }
    }
    bail!("the upgrade kept changing: run the command again")
}

/// The package's signature, verified if this master has keys. Otherwise it is only passed on to members that may have some.
fn signature(
    arguments: &Arguments,
    master: &ThisMaster,
    sha256: &str,
) -> Result<Option<Signature>, SignatureError> {
    let keys = &master.config.store.upgrade_public_keys;
    let found = Signature::beside(&arguments.package);
    if keys.is_empty() {
        return Ok(found.ok());
    }
    let signature = found?;
    signature.verify(keys, sha256)?;
    say("verified the signature");
    Ok(Some(signature))
}

/// A connection that outlasts the restart of any master.
async fn connect(client: &Client) -> Result<Client> {
    let all = Follower::new(None).read(|| client.of_cluster()).await;
    all.context("this needs a running master that is not a read replica, and a quorum")
}

fn unusable(arguments: &Arguments) -> String {
    format!("cannot use {}", arguments.package.display())
}

/// The start of a new rollout.
struct Start<'a> {
    arguments: &'a Arguments,
    master: &'a ThisMaster,
    client: &'a Client,
    id: u64,
}

impl Start<'_> {
    async fn run(
        &self,
        sha256: &str,
        signature: Option<&Signature>,
        record: &Record,
    ) -> Result<u64> {
        let error = match self.prepare(sha256).await {
            Ok((rollout, condition)) => {
                let begun = record
                    .begin(&self.client.store, &rollout, signature, condition)
                    .await;
                if begun
                    .context("cannot tell whether the upgrade has begun: run the command again")?
                {
                    say(
                        "checking the machines; from here on the upgrade continues without this command",
                    );
                    return Ok(self.id);
                }
                anyhow::anyhow!("another upgrade or a change of settings has begun meanwhile")
            }
            Err(error) => error,
        };
        // The next rollout deletes what is left.
        _ = Workspace::of(self.id).remove().await;
        Err(error.context("nothing was changed"))
    }

    /// The rollout, and the condition for storing it.
    async fn prepare(&self, sha256: &str) -> Result<(Rollout, Compare)> {
        let package =
            Package::import(&self.arguments.package, sha256, &Workspace::of(self.id)).await;
        let package = package.with_context(|| unusable(self.arguments))?;
        self.check_level(&package).await?;
        say(&format!("verified trireme {}", package.description.release));
        let settings = settings::Board::read(&self.client.store, self.client.members()).await?;
        let condition = settings
            .idle()
            .context("a change of settings is in progress: wait for it")?;

        let mut rollout = self.rollout(package)?;
        let mut unavailable = self.add_members(&mut rollout, &settings).await?;
        let nodes = timeout(LIST_TIMEOUT, self.add_nodes(&mut rollout)).await;
        unavailable.extend(
            nodes
                .context("timed out")
                .flatten()
                .context("cannot list the nodes")?,
        );
        if self.arguments.nodes_first {
            rollout.machines.sort_by_key(|machine| !machine.is_node());
        }
        rollout.exclude(unavailable);
        if let Some(reason) = rollout.reason {
            bail!("{reason}");
        }
        let backup = self.back_up().await.context("cannot take a backup")?;
        say(&format!("saved a backup to {}", backup.display()));
        // The backup may have taken long.
        self.check_level(&rollout.package).await?;
        Ok((rollout, condition))
    }

    async fn check_level(&self, package: &Package) -> Result<()> {
        let survey = survey::Survey::take(self.client).await?;
        // A cluster that was created at an older minor has directories above its level.
        let members = survey
            .members
            .iter()
            .filter_map(|member| member.release.as_ref());
        let marked = members.map(|release| release.directory_level);
        releases::check_level(&package.description, marked.fold(survey.level, u32::max))?;
        releases::check_level(&package.description, survey.level)
    }

    fn rollout(&self, package: Package) -> Result<Rollout> {
        let (api, ca) = (
            &self.master.config.api,
            self.master.dir.join("pki/api-ca.crt"),
        );
        let url = api
            .advertise_api_urls
            .first()
            .unwrap_or(&api.listen_api_url);
        Ok(Rollout {
            id: self.id,
            package,
            servers: vec![url.to_string()],
            authority: seams::read_text(&ca)
                .with_context(|| format!("cannot read {}", ca.display()))?,
            machines: Vec::new(),
            skipped: Vec::new(),
            skip_unavailable: self.arguments.skip_unavailable,
            batch_size: 1,
            ready_timeout_seconds: self.arguments.ready_timeout,
            phase: Phase::Preparing,
            batch: Vec::new(),
            reason: None,
        })
    }

    async fn add_members(
        &self,
        rollout: &mut Rollout,
        settings: &settings::Board,
    ) -> Result<Unavailable> {
        let up = survey::available(self.client).await?;
        let release = &rollout.package.description.release;
        let mut running = up.iter().filter_map(|one| one.version.as_deref());
        if let Some(newer) = running.find(|running| releases::is_older(release, running)) {
            complain(&format!(
                "warning: this is a downgrade from {newer} to {release}"
            ));
        }
        let mut peers = settings.peers(&Vec::from_iter(up.iter().map(|one| one.member)));
        // Learners risk the least. This master goes last, so that a bad release does not break the operator's commands.
        peers.sort_by_key(|peer| (peer.name == self.master.config.store.name, peer.is_voter));
        let (mut unavailable, mut names) = (Vec::new(), BTreeSet::new());
        for peer in &peers {
            let name = if peer.name.is_empty() {
                format!("{:016x}", peer.id)
            } else {
                peer.name.clone()
            };
            ensure!(
                names.insert(name.clone()),
                "several members are named {name}, and would restart together"
            );
            let machine = Machine::Member(name);
            if !peer.is_up {
                unavailable.push((machine.clone(), "it is down or unhealthy".into()));
            } else if let Some(why) = restart_blocker(&machine, &peers) {
                bail!("{why}");
            }
            rollout.machines.push(machine);
        }
        if peers.iter().filter(|peer| peer.is_voter).count() < 3 {
            complain(
                "warning: with fewer than three voters, the API is unavailable while one restarts",
            );
        }
        Ok(unavailable)
    }

    async fn add_nodes(&self, rollout: &mut Rollout) -> Result<Unavailable> {
        let cluster = self.master.cluster().await?;
        let nodes = Api::<Node>::all(cluster.client()?)
            .list(&ListParams::default())
            .await?;
        let mut unavailable = Vec::new();
        for node in nodes {
            let (machine, status) = (
                Machine::Node(node.metadata.name.unwrap_or_default()),
                node.status.unwrap_or_default(),
            );
            if status
                .node_info
                .is_some_and(|info| info.container_runtime_version.starts_with("hollow://"))
            {
                rollout
                    .skipped
                    .push((machine, "it is a hollow node".into()));
                continue;
            }
            if !status
                .conditions
                .iter()
                .flatten()
                .any(|one| one.type_ == "Ready" && one.status == "True")
            {
                unavailable.push((machine.clone(), "it is not Ready".into()));
            }
            rollout.machines.push(machine);
        }
        let tenth = rollout
            .machines
            .iter()
            .filter(|machine| machine.is_node())
            .count()
            .div_ceil(10);
        rollout.batch_size = self
            .arguments
            .batch
            .map_or(tenth.clamp(1, MAX_DEFAULT_BATCH), usize::from);
        Ok(unavailable)
    }

    async fn back_up(&self) -> Result<PathBuf> {
        let dir = &self.arguments.backup_dir;
        let file = dir.join(
            jiff::Timestamp::now()
                .strftime("before-upgrade-%Y%m%dT%H%M%SZ.db")
                .to_string(),
        );
        deploy::files::private_dir(dir)
            .with_context(|| format!("cannot create {}", dir.display()))?;
        save::warn_unless_durable(&file)?;
        save::with_keys(&file, self.client, &self.master.dir).await?;
        Ok(file)
    }
}
