//! `trireme backup restore --in-place`: checks the backup against this master, commits it and waits for its `followers`.
//!
//! The swap of the data and the other members' part are in [`raft_store::member::history::in_place`].

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use api::minor::Minor;
use backups::access::Later;
use deploy::backup::{Secret, WithoutFormerMasters};
use deploy::keys::keyring::Keyring;
use deploy::keys::ring::Kind;
use deploy::master::{CONFIG_FILE, Shared};
use deploy::pki::rotation::overlap;
use raft_store::Store;
use raft_store::member::history::in_place::{self, InPlace};
use raft_store::pb::mvccpb::KeyValue;
use raft_store::release::{CONFINED, PREVIOUS};
use seams::Seams;

use super::followers::{Followers, is_running_spare};
use super::observation::Observation;
use super::pause::Pause;
use super::planning::Planning;
use super::revocations::Revocations;
use super::values::Values;
use crate::base::client::Client;
use crate::base::output::{complain, confirm, say};
use crate::base::this_master::ThisMaster;
use crate::cli::{MACHINE_DIR, RestoreArguments};
use crate::commands::backup::input::{Input, Mapped, Origin};
use crate::commands::backup::level::{self, Leveled};
use crate::commands::backup::{archive, directories, progress};
use crate::commands::survey::Survey;
use crate::roles::store;

pub(super) async fn run(arguments: &RestoreArguments) -> Result<()> {
    let mut pause = Pause::default();
    let restored = restore(arguments, &mut pause).await;
    if restored.is_err() {
        pause.end().await;
    }
    restored
}

async fn restore(arguments: &RestoreArguments, pause: &mut Pause) -> Result<()> {
    let (seams, master) = (Seams::real(), ThisMaster::open(&arguments.machine.dir)?);
    let (restore, data_dir) = (open(&master, &seams)?, &master.config.store.data_dir);
    let secret_file = arguments
        .secret_file
        .clone()
        .unwrap_or_else(|| Secret::path(&master.dir));
    let mut input = Input::open(arguments, Some(secret_file)).await?;
    let then = input.open_keys().context(
        "cannot open the backup's keys (one of another cluster, or with an earlier secret, needs --secret-file)",
    )?;
    let has_own_id = restore.descends_from(input.source.header().cluster_id);
    let has_other_keys = match &then {
        Some(then) => !have_common_keys(then, &Shared::read(&master.dir)?, &master.dir)?,
        None => false,
    };
    let is_own = match &input.origin {
        Origin::DataDir(dir) if dir.starts_with(data_dir.canonicalize()?) => true,
        _ => has_own_id && !has_other_keys,
    };
    ensure!(
        is_own || arguments.force,
        "this is a backup of another cluster, as far as its ID and keys show. Nothing was changed. --trial shows \
         what it holds, and --force replaces this cluster's objects with it"
    );
    let client = Client::new(&master.connection())?.impatient()?;
    reject_spare(&master).await?;
    let followers = Followers::find(&restore.peer_urls, &client).await;

    // A stopped master does not say. The clock is above every revision anyway, unless it is wrong.
    let status = client.store.status().await.ok();
    let revision = status.and_then(|status| Some(status.header?.revision));
    let now = Shared::read(&master.dir)?;
    let mut conversion = Conversion {
        then: Values::new(then.as_ref().unwrap_or(&now).encryption())?,
        now: Arc::new(Values::new(now.encryption())?),
        is_forced: arguments.force,
        unreadable: 0,
    };
    let values = conversion.now.clone();
    // The last observation must be final, but the cluster does not wait for an operator.
    if arguments.yes {
        pause.begin(&master, &client).await;
    }
    let observed = Observation::take(&master, &input, &values).await;
    let mut observed = Observation::unless_forced(observed, arguments.force)?;
    observed.expect_members(&restore.member_urls, &restore.peer_urls);
    let credentials = std::mem::take(&mut observed.credentials);
    // Either may have changed in this cluster, and in doubt its revocations count.
    let is_foreign = has_other_keys && !has_own_id;
    let revocations = revocations(arguments, &input, credentials, is_foreign, &values).await;
    let planning = Planning::new(values.clone(), observed);
    let stays_confined = restore.format_level >= CONFINED && !arguments.for_rollback;
    let (staged, format_level) = {
        let mut source = WithoutFormerMasters(&mut *input.source);
        let mut source = Mapped::new(&mut source, |entry| conversion.convert(entry).map(Some));
        let mut source = revocations.apply(&mut source)?;
        let mut source = Leveled::new(&mut source).confining(stays_confined);
        let staged = restore.stage(
            &mut planning.apply(&mut super::old_versions::reporting(&mut source)),
            input.fingerprint,
            revision.unwrap_or(0),
            &directories(&seams),
            &mut progress(),
        )?;
        (staged, source.level())
    };
    if arguments.for_rollback && format_level > PREVIOUS {
        staged.discard()?;
        bail!(
            "--for-rollback needs a backup from before `trireme upgrade finalize`, but this one has format level \
             {format_level}. Nothing was changed"
        );
    }
    // The others were removed since an earlier restore.
    let mut peers = restore.peer_urls.clone();
    peers.retain(|url| planning.missing_members.contains(url) || followers.running.contains(url));
    say(&plan(&master, &input.point(), &peers, &followers.running));
    if revision.is_some() {
        warn_of_upgrade(&client).await;
    }
    if !stays_confined {
        level::warn_if_unconfined(format_level, &now);
    } else if format_level < CONFINED {
        say(
            "The backup is from before `trireme upgrade finalize`: the masters will label its namespaces, and enforce \
             Pod Security again. To return to the earlier release, pass --for-rollback.",
        );
    }
    say(&planning.describe());
    revocations.report();
    let accepted = async {
        let later = async {
            pause.begin(&master, &client).await;
            Observation::take(&master, &input, &values).await
        };
        let running = revision.map(|_| &client);
        check_level(format_level, &master, running, arguments.force).await?;
        accept(arguments, &master, &now, &planning, &revocations, later).await?;
        pause.check().await
    };
    if let Err(error) = accepted.await {
        staged.discard()?;
        return Err(error);
    }
    let (restored, aside) = staged.commit()?;
    let is_stopped = in_place::complete_if_stopped(&*seams.disk, data_dir)?;
    drop(input);

    if conversion.unreadable > 0 {
        complain(&format!(
            "warning: {} objects cannot be decrypted",
            conversion.unreadable
        ));
    }
    let mut back = format!(
        "{} backup restore --in-place {}",
        crate::base::run::program(),
        aside.display()
    );
    if master.dir.as_os_str() != MACHINE_DIR {
        back.push_str(&format!(" --dir {}", master.dir.display()));
    }
    say(&format!(
        "Restored {} keys at revision {}. To go back to the data before:\n  {back}",
        restored.totals.keys, restored.revision
    ));
    if is_stopped {
        say(
            "Start this master now, before any other that is stopped. The others follow when they reach it.",
        );
        return Ok(());
    }
    followers
        .wait(&master, &client, restored.identity.cluster_id)
        .await?;
    say("This master and all members that were running have the restored data.");
    Ok(())
}

/// `later` is what this master's data shows. If it shows nothing, the end of the archive takes its place.
async fn revocations(
    arguments: &RestoreArguments,
    input: &Input,
    mut later: Later,
    is_foreign: bool,
    values: &Arc<Values>,
) -> Revocations {
    let mut archive = input.archive();
    if is_foreign {
        later = Later::of_other_cluster(later.users);
    } else {
        let (dir, s3) = (&arguments.machine.dir, &arguments.archive.s3);
        archive = archive.or_else(|| archive::own_archive(dir, s3));
        if let Some(archive) = &archive
            && later.revision.is_none()
            && !input.is_end_of_archive(arguments.archive.at)
        {
            let end = Observation::of_archive(archive, input, values).await;
            later = Observation::or_unknown(end).credentials;
        }
    }
    Revocations::new(arguments, input, later, archive, values.clone()).await
}

/// A backup of a higher level finalizes the upgrade. `running` is `None` for a stopped master.
async fn check_level(
    format_level: u32,
    master: &ThisMaster,
    running: Option<&Client>,
    is_forced: bool,
) -> Result<()> {
    let minor = Minor::of_level(format_level);
    level::check_pin(minor, master.config.api.options.newest_minor())?;
    say(&format!("The cluster will serve Kubernetes {minor}."));
    let survey = match running {
        _ if format_level <= Minor::OLDEST.first_level() => return Ok(()),
        // A restore must work without a quorum.
        Some(client) => Survey::take(client).await.ok(),
        None => None,
    };
    match survey {
        Some(survey) if survey.level >= format_level && Minor::of_level(survey.level) >= minor => {}
        Some(survey) => {
            let blockers = survey.blockers();
            ensure!(
                blockers.is_empty() || is_forced,
                "the backup would finalize the upgrade, but {}. Nothing was changed; --force restores it anyway",
                blockers.join("; ")
            );
            say("The backup finalizes the upgrade: older releases will no longer start.");
        }
        None => say(
            "If it did not before, this finalizes the upgrade: older releases will no longer start.",
        ),
    }
    Ok(())
}

async fn reject_spare(master: &ThisMaster) -> Result<()> {
    match is_running_spare(master).await {
        // It would get a vote beside all present voters.
        Ok(is_spare) => ensure!(
            !is_spare,
            "this master is a spare and has no vote: restore on a voter, or stop this one first if none is left"
        ),
        Err(error) => complain(&format!(
            "warning: if this master is a spare, the restore makes it an additional voter: {error:#}"
        )),
    }
    Ok(())
}

/// Without a quorum no upgrade proceeds, and `status` reports the mixed releases afterwards.
pub(crate) async fn warn_of_upgrade(client: &Client) {
    if let Ok(record) = services::upgrade::Record::read(&client.store).await
        && let Some(rollout) = record.open()
    {
        let release = &rollout.package.description.release;
        say(&format!(
            "The upgrade to {release} ends where it is: run `trireme upgrade apply` again afterwards."
        ));
    }
}

/// Asks the operator, who may take long. The data was encrypted with the keys of `staged_with`.
async fn accept(
    arguments: &RestoreArguments,
    master: &ThisMaster,
    staged_with: &Shared,
    planning: &Planning,
    revocations: &Revocations,
    later: impl Future<Output = Result<Observation>>,
) -> Result<()> {
    if !arguments.yes {
        confirm("restore")?;
        let later = Observation::unless_forced(later.await, arguments.force)?;
        planning.check_current(&later)?;
        revocations.check_current(&later.credentials)?;
    }
    ensure!(
        Shared::read(&master.dir)?.encryption() == staged_with.encryption(),
        "the encryption keys have changed meanwhile. Nothing was changed: run the command again"
    );
    Ok(())
}

pub(crate) fn open(master: &ThisMaster, seams: &Seams) -> Result<InPlace> {
    let config = &master.config.store;
    ensure!(
        !config.learner,
        "this is a read replica: restore on a master that votes"
    );
    let owner = |path: &Path| path.metadata().map(|file| file.uid());
    if let (Ok(owner), Ok(user)) = (
        owner(&config.data_dir.join("db")),
        owner("/proc/self".as_ref()),
    ) {
        ensure!(
            owner == user,
            "the master's data belongs to the user with ID {owner}: run this as that user"
        );
    }
    let mut member = store::member_config(config);
    member.record = store::record(config, Some(&master.dir.join(CONFIG_FILE)));
    Ok(InPlace::open(&member, seams)?)
}

/// A cluster that is founded again with the same name and address has the same ID, but other keys.
fn have_common_keys(then: &Shared, now: &Shared, dir: &Path) -> Result<bool> {
    let secret = Secret::in_keys(then);
    if secret == Secret::in_keys(now) || overlap(&then.api_authorities(), &now.api_authorities()) {
        return Ok(true);
    }
    // Without a rotation, the kept secrets are those of clusters before a reset.
    let ring = Keyring::load(&dir.join("pki"), Kind::BackupSecret)?.installed;
    Ok(match secret.and_then(Result::ok) {
        Some(secret) => ring.is_some() && Secret::kept(dir)?.contains(&secret),
        None => false,
    })
}

fn plan(master: &ThisMaster, point: &str, peers: &[String], running: &[String]) -> String {
    let mut lines = vec![
        format!(
            "A restore in place on the master {} in {} will:",
            master.config.store.name,
            master.dir.display()
        ),
        format!(
            "  replace ALL OBJECTS of this cluster with those of {point}; most pods created since then stop"
        ),
        "  keep the current keys and settings, and set each member's data aside".into(),
    ];
    lines.extend(peers.iter().map(|url| match running.contains(url) {
        true => format!("  restart the member at {url}"),
        false => {
            format!("  let the member at {url}, which does not answer, follow when it returns")
        }
    }));
    // Read replicas look like voters here, so any two may be a quorum.
    if peers.len() - running.len() >= 2 {
        lines.push(
            "Members that do not answer may form a quorum and serve the old data until they reach a restored master."
                .into(),
        );
    }
    lines.join("\n")
}

/// Encrypts the backup's values with the current keys, so that retired keys stay retired and no master needs new ones.
struct Conversion {
    then: Values,
    now: Arc<Values>,
    is_forced: bool,
    unreadable: u64,
}

impl Conversion {
    fn convert(&mut self, entry: KeyValue) -> Result<KeyValue> {
        match self
            .then
            .decrypt(&entry)
            .or_else(|_| self.now.decrypt(&entry))
        {
            Ok(plain) => self.now.encrypt(plain),
            Err(_) if self.is_forced => {
                self.unreadable += 1;
                Ok(entry)
            }
            Err(error) => bail!(
                "no key of the backup or of this master decrypts it ({error}). Nothing was changed; --force \
                 restores such objects as they are"
            ),
        }
    }
}
