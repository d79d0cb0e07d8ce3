//! `trireme backup restore`: a snapshot becomes a store member's data directory or, with keys, a whole master.
//!
//! - `values`: the encryption of the backup's values; `planning`: what waits afterwards; `revocations`: what stays
//!   revoked; `observation`: their input.
//! - Checks before a new master: `original` (it must be down), `inherited` (its settings), `authorities` (their age).
//! - `old_versions`: the warning of objects that lose fields.
//! - `trial` and `in_place`: the flags of those names; `followers`: the other members of a restore in place.

mod authorities;
pub(crate) mod followers;
pub(crate) mod in_place;
mod inherited;
mod observation;
mod old_versions;
mod original;
mod pause;
pub(crate) mod planning;
mod revocations;
mod trial;
mod values;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use deploy::backup::{FileTag, KeyCheck, Secret, WithoutFormerMasters};
use deploy::master::{Master, MasterError, Ports, Shared, Start};
use deploy::systemd::Unit;
use raft_store::backup::boundary::MemberInfo;
use raft_store::backup::import::EtcdReport;
use raft_store::backup::restore::{DEFAULT_REVISION_BUMP, Restored, Target, parse_initial_cluster};
use raft_store::backup::successor::{FirstRevision, Successor};
use raft_store::backup::{BackupError, Source};
use seams::Seams;

use self::observation::Observation;
use self::original::Original;
use self::planning::Planning;
use self::revocations::Revocations;
use self::values::Values;
use super::input::{ENTRY_ACTION, Input};
use super::level::{self, Leveled};
use super::{archive, directories, progress};
use crate::base::output::{complain, say};
use crate::base::run;
use crate::base::this_master::ThisMaster;
use crate::cli::{DEFAULT_MEMBER, MACHINE_DIR, MachineArguments, NewCluster, RestoreArguments};
use crate::commands::{init, preflight, start};

const ENCRYPTION_SETTING: &str = "encryption-provider-config";

/// Runs the command.
pub(crate) async fn run(arguments: RestoreArguments) -> Result<()> {
    if arguments.in_place {
        return in_place::run(&arguments).await;
    }
    let secret_file = arguments
        .secret_file
        .clone()
        .or_else(|| own_secret_for_data(&arguments));
    let mut input = Input::open(&arguments, secret_file).await?;
    let (machine, cluster) = (&arguments.machine, &arguments.cluster);
    if arguments.trial {
        return trial::run(input, &arguments).await;
    }
    if machine.address.is_some() {
        return replace_original(input, &arguments).await;
    }
    let name = machine.name.as_deref().unwrap_or(DEFAULT_MEMBER);
    let target = target(name, &machine.data_dir, cluster)?;
    match owner_of_data(&machine.dir, std::slice::from_ref(&machine.data_dir))? {
        Some(master) => replace_data(&mut input, &master, &target, &arguments).await?,
        None => data_alone(&mut input, &target, &arguments).await?,
    }
    if input.keys.is_some() {
        complain("note: the backup's keys were not restored; --address restores a whole master");
    }
    Ok(())
}

/// The data of a file needs no secret, but this machine's master may have the one that authenticates it.
fn own_secret_for_data(arguments: &RestoreArguments) -> Option<PathBuf> {
    let is_data_only = !arguments.trial && arguments.machine.address.is_none();
    let tag = FileTag::of_file(arguments.file.as_deref().filter(|_| is_data_only)?).ok()??;
    let path = Secret::path(&arguments.machine.dir);
    (Secret::read(&path).ok()?.id() == tag.secret_id()).then_some(path)
}

/// The master in `dir`, if its data directory is among these.
pub(crate) fn owner_of_data(dir: &Path, data_dirs: &[PathBuf]) -> Result<Option<ThisMaster>> {
    let master = ThisMaster::find_in(dir).unwrap_or_else(|error| {
        complain(&format!(
            "warning: {error}. If the data is for that master, stop all other masters before you start it"
        ));
        None
    });
    let Some(master) = master else {
        return Ok(None);
    };
    let resolve = |path: &Path| {
        deploy::files::resolve(path).with_context(|| format!("cannot resolve {}", path.display()))
    };
    let given: Vec<_> = data_dirs
        .iter()
        .map(|dir| resolve(dir))
        .collect::<Result<_>>()?;
    let is_owner = given.contains(&resolve(&master.config.store.data_dir)?);
    Ok(is_owner.then_some(master))
}

/// Compares the backup of a lost cluster with its archive: the backup's target, or else `archive`. Also returns the
/// peer URLs of the cluster's members, the latest first.
async fn plan(
    input: &Input,
    arguments: &RestoreArguments,
    encryption: Option<&[u8]>,
    archive: Option<(backups::archive::Target, Secret)>,
) -> Result<(Planning, Revocations, Vec<String>)> {
    let values = Values::or_unreadable(encryption)?;
    let is_end = input.is_end_of_archive(arguments.archive.at);
    let archive = input.archive().or(archive);
    let mut observed = match archive.as_ref().filter(|_| !is_end) {
        Some(archive) => {
            Observation::or_unknown(Observation::of_archive(archive, input, &values).await)
        }
        None => Observation::default(),
    };
    // A target that nobody has named may be out of date. That is safe for revocations, but not for Jobs and volumes.
    observed.present.take_if(|_| input.archive().is_none());
    let credentials = std::mem::take(&mut observed.credentials);
    let revocations =
        Revocations::new(arguments, input, credentials, archive, values.clone()).await;
    let mut former_peers = std::mem::take(&mut observed.former_peers);
    former_peers.extend(input.source.header().peer_urls);
    Ok((Planning::new(values, observed), revocations, former_peers))
}

/// Writes the data of a store member that belongs to no master. Nothing waits for a confirmation there.
async fn data_alone(
    input: &mut Input,
    target: &Target,
    arguments: &RestoreArguments,
) -> Result<()> {
    // A file needs no secret here, and has nothing to be compared with.
    let keys = match input.archive() {
        Some(_) => input.open_keys()?,
        None => None,
    };
    let encryption = keys.as_ref().and_then(Shared::encryption);
    let (_, mut revocations, _) = plan(input, arguments, encryption, None).await?;
    revocations.has_peers = target.cluster.len() > 1;
    let mut source = revocations.apply(&mut *input.source)?;
    member(&mut source, input.fingerprint, target, &arguments.cluster)?;
    revocations.report();
    Ok(())
}

/// Writes the data of an existing master. It keeps the original's credentials, so the original must be down.
async fn replace_data(
    input: &mut Input,
    master: &ThisMaster,
    target: &Target,
    arguments: &RestoreArguments,
) -> Result<()> {
    let own_url = master.config.api.advertise_api_urls.first();
    let api_port = own_url.map_or(Ports::default().api, |url| url.port);
    let shared = Shared::read(&master.dir)?;
    let original = Original::new(&shared, api_port, arguments.force);
    original.check().await?;
    let (cluster, existed) = (&arguments.cluster, target.data_dir.exists());
    let own_archive = archive::own_archive(&master.dir, &arguments.archive.s3);
    let (planning, mut revocations, former_peers) =
        plan(input, arguments, shared.encryption(), own_archive).await?;
    // Members that are restored one by one must get the same bytes, and encryption is randomized.
    revocations.has_peers = target.cluster.len() > 1;
    let planning = (!revocations.has_peers).then_some(planning);
    let mut source = original.observing(&mut *input.source);
    let mut source = revocations.apply(&mut source)?;
    let mut source = old_versions::reporting(&mut source);
    let mut source = Leveled::new(&mut source);
    let write_from =
        |source: &mut dyn Source| write(source, input.fingerprint, target, cluster, &former_peers);
    let written = match &planning {
        Some(planning) => write_from(&mut planning.apply(&mut source))?,
        None => write_from(&mut source)?,
    };
    // The other masters' addresses are in the data.
    original
        .check()
        .await
        .and_then(|()| level::check_pin(source.minor(), master.config.api.options.newest_minor()))
        .inspect_err(|error| undo(&target.data_dir, existed, error))?;
    report(target, written, cluster);
    level::warn_if_unconfined(source.level(), &shared);
    planning.inspect(|planning| say(&planning.describe()));
    revocations.report();
    Ok(())
}

/// Sets up the first master of a cluster that takes the original's place, with its credentials.
async fn replace_original(mut input: Input, arguments: &RestoreArguments) -> Result<()> {
    let mut shared = open_keys(&mut input, arguments)?.context(
        "the backup holds no keys: pass --authorities with a copy of a former master's pki directory",
    )?;
    let master = init::master(&arguments.machine)?;
    master.check(&Start::Found).inspect_err(|error| {
        if matches!(error, MasterError::Exists(_)) {
            complain("note: --in-place rewinds this master's cluster without a reset, and --trial makes a copy");
        }
    })?;
    let revived = authorities::update(&input, &mut shared, arguments)?;
    let original = Original::new(&shared, master.ports.api, arguments.force);
    original.check().await?;
    inherited::unset(&mut shared, &arguments.unset)?;
    inherited::check(&shared, &master, arguments.force).await?;
    let former = archive::former_target(&shared, &master.data_dir).zip(input.secret.read.clone());
    let (planning, revocations, former_peers) =
        plan(&input, arguments, shared.encryption(), former).await?;
    let mut source = original.observing(&mut *input.source);
    let mut source = revocations.apply(&mut source)?;
    // The other masters' addresses are in the data, which can be read only once.
    let accept = |missing: Option<&str>| {
        wait(original.check())?;
        missing.into_iter().for_each(warn_of_missing_keys);
        Ok(())
    };
    let master = create_master(
        &mut planning.apply(&mut source),
        input.fingerprint,
        &mut shared,
        master,
        &arguments.cluster,
        &former_peers,
        accept,
    )?;
    say(&planning.describe());
    revocations.report();
    next_steps(&master, &shared)?;
    say("Nodes that know only former addresses need `trireme reconnect URL` and a restart.");
    for warning in revived
        .into_iter()
        .chain(inherited::check_bucket(&master.dir).await)
    {
        complain(&format!("warning: {warning}"));
    }
    merge_kubeconfig(&master, &shared, &arguments.machine)
}

/// Waits for a future within the synchronous write of a data directory.
fn wait<T>(future: impl Future<Output = T>) -> T {
    tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(future))
}

fn warn_of_missing_keys(missing: &str) {
    complain(&format!(
        "warning: objects that are encrypted with the {missing} stay unreadable until that is in \
         the master's encryption configuration"
    ));
}

fn open_keys(input: &mut Input, arguments: &RestoreArguments) -> Result<Option<Shared>> {
    let Some(dir) = &arguments.authorities else {
        return input.open_keys();
    };
    let mut shared = Shared::with_safe_values();
    shared.import_authorities(dir)?;
    let encryption = dir.join("encryption.yaml");
    if encryption.try_exists()? {
        shared.set(ENCRYPTION_SETTING, serde_json::to_value(encryption)?)?;
    }
    Ok(Some(shared))
}

/// Sets up this machine as the only master of a cluster with the source's data, and prints how to go on. After an
/// error nothing is left. `on_missing_keys` decides about data that the master could not decrypt.
pub(crate) fn first_master(
    source: &mut dyn Source,
    fingerprint: [u8; 32],
    mut shared: Shared,
    machine: &MachineArguments,
    cluster: &NewCluster,
    on_missing_keys: impl FnOnce(&str) -> Result<()>,
) -> Result<()> {
    let accept = |missing: Option<&str>| missing.map_or(Ok(()), on_missing_keys);
    let master = create_master(
        source,
        fingerprint,
        &mut shared,
        init::master(machine)?,
        cluster,
        &[],
        accept,
    )?;
    next_steps(&master, &shared)?;
    merge_kubeconfig(&master, &shared, machine)
}

/// Writes the data, and then the master's directory if `accept` agrees, which gets the missing encryption keys.
fn create_master(
    source: &mut dyn Source,
    fingerprint: [u8; 32],
    shared: &mut Shared,
    mut master: Master,
    cluster: &NewCluster,
    former_peers: &[String],
    accept: impl FnOnce(Option<&str>) -> Result<()>,
) -> Result<Master> {
    master.check(&Start::Found)?;
    let is_encryption = |(key, _): &mut (String, String)| key == ENCRYPTION_SETTING;
    for (key, path) in master.settings.extract_if(.., is_encryption) {
        shared.set(&key, path.into())?;
    }
    let target = Target {
        cluster: vec![MemberInfo {
            id: 0,
            name: master.name.clone(),
            peer_urls: vec![master.peer_url().to_string()],
        }],
        ..target(&master.name, &master.data_dir, cluster)?
    };
    let existed = master.data_dir.exists();
    let mut source = WithoutFormerMasters(source);
    let mut source = old_versions::reporting(&mut source);
    let mut leveled = Leveled::new(&mut source);
    let mut source = KeyCheck::new(&mut leveled, shared.encryption());
    // The data comes first: a master without it would found an empty cluster.
    let written = write(&mut source, fingerprint, &target, cluster, former_peers)
        .and_then(|written| Ok((written, source.missing()?.join(" and the "))));
    let created = written.and_then(|(written, missing)| {
        accept((!missing.is_empty()).then_some(missing.as_str()))?;
        master.create_validated(shared, Start::Restored, |config| {
            level::check_pin(leveled.minor(), config.api.options.newest_minor())
                .map_err(|error| MasterError::Rejected(error.to_string()))?;
            preflight::restored_master(&master, config)
        })?;
        Ok(written)
    });
    let written = created.inspect_err(|error| undo(&master.data_dir, existed, error))?;
    report(&target, written, cluster);
    say(&format!(
        "The cluster will serve Kubernetes {}.",
        leveled.minor()
    ));
    level::warn_if_unconfined(leveled.level(), shared);
    Ok(master)
}

fn merge_kubeconfig(master: &Master, shared: &Shared, machine: &MachineArguments) -> Result<()> {
    if let Some(path) = &machine.kubeconfig {
        master
            .inheriting(shared)?
            .administrator()?
            .merge_into(path)?;
    }
    Ok(())
}

/// Empties a data directory that was empty before, unless another process has taken it meanwhile.
fn undo(data_dir: &Path, existed: bool, error: &anyhow::Error) {
    if let Some(BackupError::InUse { .. } | BackupError::NotEmpty { .. }) = error.downcast_ref() {
        return;
    }
    // The first error is the one to report; the next attempt names what is left.
    for entry in fs::read_dir(data_dir).into_iter().flatten().flatten() {
        if entry.file_name() != "lost+found" {
            let _ = fs::remove_file(entry.path()).or_else(|_| fs::remove_dir_all(entry.path()));
        }
    }
    if !existed {
        let _ = fs::remove_dir(data_dir);
    }
}

fn next_steps(master: &Master, shared: &Shared) -> Result<()> {
    let mut create = format!("{} token create --master", run::program());
    if master.dir != Path::new(MACHINE_DIR) {
        create.push_str(&format!(" --dir {}", master.dir.display()));
    }
    say(&format!(
        "Make sure that no former master runs. Then start {name}:\n{start}\n\
         and let the other masters join by\n  {create}",
        name = master.name,
        start = start::write_unit(Unit::Master, &master.dir)?,
    ));
    let url = master.inheriting(shared)?.api_url();
    if url.host != master.address {
        say(&format!(
            "Clients and joining machines use {url}, which must lead to this master."
        ));
    }
    if !shared.files.contains_key("pki/backup.secret") {
        say(&deploy::backup::secret_notice(&master.dir)?);
    }
    Ok(())
}

/// The member that the flags describe.
pub(super) fn target(name: &str, data_dir: &Path, cluster: &NewCluster) -> Result<Target> {
    let members = match &cluster.initial_cluster {
        Some(text) => parse_initial_cluster(text)?,
        None => vec![MemberInfo {
            id: 0,
            name: name.into(),
            peer_urls: vec!["https://127.0.0.1:2380".into()],
        }],
    };
    Ok(Target {
        name: name.into(),
        cluster: members,
        token: cluster.initial_cluster_token.clone(),
        data_dir: data_dir.into(),
        revision_bump: cluster.bump_revision.unwrap_or(DEFAULT_REVISION_BUMP),
    })
}

/// Creates the data directory of a store member, and prints what it holds.
pub(super) fn member(
    source: &mut dyn Source,
    fingerprint: [u8; 32],
    target: &Target,
    cluster: &NewCluster,
) -> Result<()> {
    report(
        target,
        write(
            &mut level::of_store(source),
            fingerprint,
            target,
            cluster,
            &[],
        )?,
        cluster,
    );
    Ok(())
}

fn report(target: &Target, (restored, first): (Restored, FirstRevision), cluster: &NewCluster) {
    tell(target, &restored);
    explain_revision(first, cluster.bump_revision.is_none());
}

/// Only a restore that takes the original's place has `former_peers`. Any other must not affect that.
fn write(
    source: &mut dyn Source,
    fingerprint: [u8; 32],
    target: &Target,
    cluster: &NewCluster,
    former_peers: &[String],
) -> Result<(Restored, FirstRevision)> {
    let seams = Seams::real();
    let files = directories(&seams);
    let successor = Successor {
        seams: &seams,
        format: &*files.format,
        states: &files,
        by_clock: cluster.bump_revision.is_none(),
    };
    let existed = target.data_dir.exists();
    let written = successor.restore(source, fingerprint, target, former_peers, &mut progress());
    written.map_err(anyhow::Error::from).inspect_err(|error| {
        // Entries are read only after the directory was found empty.
        if let Some(BackupError::Io {
            action: ENTRY_ACTION,
            ..
        }) = error.downcast_ref()
        {
            undo(&target.data_dir, existed, error);
        }
    })
}

/// Says so if the revision that was printed is provisional, or may not be unique.
pub(crate) fn explain_revision(first: FirstRevision, by_clock: bool) {
    match first {
        FirstRevision::Deferred => say(
            "The revision and the cluster ID are provisional: the members agree on the final ones \
             when they first start.",
        ),
        FirstRevision::Bumped if by_clock => complain(
            "warning: this machine's clock is wrong, so the revision was bumped by a billion instead. \
             After an earlier restore, that may reuse revisions: set the clock and run this again",
        ),
        FirstRevision::Bumped | FirstRevision::Clock => {}
    }
}

/// Prints the notes on an etcd database.
pub(crate) fn warn(report: &EtcdReport) {
    for warning in warnings(report) {
        complain(&format!("note: {warning}"));
    }
}

/// What an operator ought to know before trusting an import.
fn warnings(report: &EtcdReport) -> Vec<String> {
    let mut found = Vec::new();
    if !report.hash_checked {
        found.push(
            "the file has no hash (it was copied, not saved by `etcdctl snapshot save`), so that \
             damage may go unnoticed"
                .to_string(),
        );
    }
    if report.orphans > 0 {
        found.push(format!(
            "{} keys name a lease that does not exist; they are imported without one",
            report.orphans
        ));
    }
    if report.auth_enabled {
        found.push(
            "authentication is enabled, and stays so with the same users and roles: other clients need a \
             certificate of the organization trireme:admins"
                .to_string(),
        );
    }
    found
}

fn tell(target: &Target, restored: &Restored) {
    let Restored {
        identity,
        revision,
        totals,
    } = restored;
    say(&format!(
        "{} holds member {} ({:016x}) of the new cluster {:016x} with {} keys, at revision {revision}",
        target.data_dir.display(),
        identity.name,
        identity.member_id,
        identity.cluster_id,
        totals.keys,
    ));
    let others: Vec<&str> = identity
        .members
        .iter()
        .filter(|member| member.id != identity.member_id)
        .map(|member| member.name.as_str())
        .collect();
    if !others.is_empty() {
        say(&format!(
            "do the same, with the same file, list and token, for {}; then start the members",
            others.join(", ")
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_alone_unless_others_are_named() {
        let of = |members: Option<&str>| {
            let cluster = NewCluster {
                initial_cluster: members.map(str::to_string),
                bump_revision: Some(7),
                ..NewCluster::default()
            };
            target("a", Path::new("/x"), &cluster)
        };
        let alone = of(None).unwrap();
        assert_eq!((alone.cluster.len(), alone.revision_bump), (1, 7));
        let three = "a=https://a:1,b=https://b:1,c=https://c:1";
        assert_eq!(of(Some(three)).unwrap().cluster.len(), 3);
        assert!(of(Some("nonsense")).is_err());
    }

    #[test]
    fn an_import_warns_of_what_is_lost() {
        let clean = EtcdReport {
            revision: 5,
            compact_revision: 0,
            keys: 1,
            leases: 0,
            orphans: 0,
            applied_index: 9,
            term: 2,
            hash_checked: true,
            auth_enabled: false,
            page_size: 4096,
        };
        assert!(warnings(&clean).is_empty());
        let poor = EtcdReport {
            hash_checked: false,
            orphans: 2,
            auth_enabled: true,
            ..clean
        };
        assert_eq!(warnings(&poor).len(), 3);
    }
}
