//! `trireme migrate`: from a kubeadm cluster to a master, and back.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use anyhow::{Context, Result, bail};
use api::minor::Minor;
use deploy::kubeadm::{Export, Import, Stored};
use deploy::master::{MasterError, Shared};
use raft_store::backup::import::EtcdSnapshot;
use raft_store::release;
use seams::Seams;

use crate::base::client::Client;
use crate::base::output::{complain, say};
use crate::base::this_master::ThisMaster;
use crate::cli::{FromKubeadmArguments, MigrateArguments, MigrateCommand, NewCluster};
use crate::commands::backup::level::Leveled;
use crate::commands::backup::{progress, restore, save};
use crate::roles::format_level::check_known;

/// Runs the command.
pub(crate) async fn run(arguments: MigrateArguments) -> Result<()> {
    match arguments.direction {
        MigrateCommand::FromKubeadm(arguments) => from_kubeadm(&arguments),
        MigrateCommand::ToKubeadm { target, dir } => {
            let master = ThisMaster::open(&dir)?;
            let created = DirBuilder::new().mode(0o700).create(&target);
            created.with_context(|| format!("cannot create {}", target.display()))?;
            let written = to_kubeadm(&master, &target).await;
            // The first error is the one to report; the next attempt names what is left.
            written.inspect_err(|_| drop(fs::remove_dir_all(&target)))
        }
    }
}

fn from_kubeadm(arguments: &FromKubeadmArguments) -> Result<()> {
    let seams = Seams::real();
    let open = || EtcdSnapshot::open(&*seams.disk, &arguments.snapshot, &mut progress());
    let stored = Stored::read(&mut open()?)?;
    let mut import = Import::read(&arguments.kubernetes_dir, &stored, &arguments.skip_flags)?;
    // Its workloads were written for upstream's defaults. `--set` overrides this.
    import.shared.set("pod-security", "warn".into())?;
    for flag in &import.left_out {
        complain(&format!("warning: not carried over: {flag}"));
    }
    if import.minor.is_none() {
        complain(
            "warning: the cluster's version is unknown; if it is newer than the minor named below, objects lose fields",
        );
    }
    say(
        "Kubelets and kube-proxy keep their settings; a node that joins with `trireme join` does not inherit them.",
    );
    let mut snapshot = open()?;
    restore::warn(snapshot.report());
    let fingerprint = snapshot.fingerprint();
    let created = restore::first_master(
        &mut Leveled::new(&mut snapshot).at_least(import.minor.unwrap_or(Minor::OLDEST)),
        fingerprint,
        import.shared,
        &arguments.machine,
        &NewCluster::default(),
        |missing| {
            bail!(
                "some objects are encrypted with the {missing}, which the API server's configuration \
                 lacks: pass the right one with --set encryption-provider-config=FILE"
            )
        },
    );
    created.map_err(|error| match error.downcast_ref() {
        Some(MasterError::Config(_)) => {
            error.context("a flag is not supported (--skip-flags NAME leaves it out)")
        }
        _ => error,
    })
}

async fn to_kubeadm(master: &ThisMaster, target: &Path) -> Result<()> {
    let shared = Shared::read(&master.dir)?;
    let client = Client::new(&master.connection())?;
    save::plain(&target.join("etcd.snapshot"), &client).await?;
    // After the snapshot, so that it holds nothing of a newer minor.
    let level = release::level(&client.store).await?;
    check_known(level)?;
    if Shared::read(&master.dir)? != shared {
        bail!("the master's keys changed meanwhile: run this again after the rotation");
    }
    let mut export = Export::of(&shared, &master.config, Minor::of_level(level))?;
    // A default, which the export does not see among the settings.
    if level >= release::CONFINED && master.config.api.pod_security.is_none() {
        export.left_out.push("pod-security".into());
    }
    export.write(target)?;
    if !export.left_out.is_empty() {
        let settings = export.left_out.join(", ");
        complain(&format!("warning: not carried over: {settings}"));
    }
    say(&format!(
        "{} has etcd.snapshot, kubeadm.yaml and pki, with unencrypted keys.\n\
         Stop all masters now: later writes are not in the snapshot.",
        target.display()
    ));
    Ok(())
}
