//! `trireme backup save`: a member's snapshot, with the sealed keys of the master on this machine.

use std::path::Path;

use anyhow::{Context, Result, bail};
use backups::archive::{ArchiveError, Object, check_durable};
use deploy::backup::{Attach, KeyCheck, SealedKeys, Secret};
use deploy::master::Shared;
use futures::StreamExt;
use raft_store::backup::saved::{self, Download, Summary};

use super::object::{self, LocalFile};
use super::{describe, progress};
use crate::base::client::{self, Client};
use crate::base::output::{chain, complain, say};
use crate::base::progress::Progress;
use crate::base::this_master::ThisMaster;
use crate::cli::{Connection, S3Arguments};

/// A step of a key rotation spoils one attempt; steps are few and seconds apart.
const ATTEMPTS: usize = 5;

/// Runs the command.
pub(super) async fn run(
    file: &Path,
    dir: Option<&Path>,
    connection: &Connection,
    s3: &S3Arguments,
) -> Result<()> {
    let is_named = !connection.is_empty() || client::is_in_environment();
    let master = dir.map(ThisMaster::open).transpose()?;
    let client = match &master {
        Some(master) if !is_named => Client::new(&master.connection())?,
        _ => Client::new(connection)?,
    };
    let master = match master {
        Some(master) if is_named && !is_member(&master, &client).await? => {
            let dir = master.dir.display();
            bail!(
                "the master in {dir} is no member of the cluster that the flags or variables name"
            )
        }
        Some(master) => Some(master),
        None if is_named => optional_master(&client).await?,
        None => ThisMaster::find()?,
    };
    let dir = master.as_ref().map(|master| master.dir.as_path());
    let (place, (summary, keys)) = if let Some(url) = object::url(file) {
        let object = Object::destination(url, &object::options(s3, master.as_ref())?).await?;
        let copy = LocalFile::temporary()?;
        let saved = save(&copy.path, &client, dir).await?;
        let _progress = Progress::start("uploading the backup");
        object.upload(&copy.path).await?;
        (object.to_string(), saved)
    } else {
        warn_unless_durable(file)?;
        (file.display().to_string(), save(file, &client, dir).await?)
    };
    let description = describe(&summary, keys.as_ref());
    say(&format!("saved to {place}\n\n{description}"));
    complain(match keys {
        Some(_) => {
            "note: a restore needs the output of `trireme backup secret`; keep it away from the masters"
        }
        None => {
            "note: the file holds no keys and is not authenticated; to restore a whole control plane from one file, save it on a master"
        }
    });
    Ok(())
}

async fn save(
    file: &Path,
    client: &Client,
    master_dir: Option<&Path>,
) -> Result<(Summary, Option<SealedKeys>)> {
    let Some(dir) = master_dir else {
        return Ok((plain(file, client).await?, None));
    };
    let (summary, keys) = with_keys(file, client, dir).await?;
    Ok((summary, Some(keys)))
}

/// A temporary place may be on the way to another machine, so only a disk that is not mounted is an error.
pub(crate) fn warn_unless_durable(file: &Path) -> Result<()> {
    match check_durable(file) {
        Ok(None) => {}
        Ok(Some(hazard)) => complain(&format!("warning: {hazard}. Copy the backup elsewhere")),
        Err(error @ ArchiveError::NotMounted { .. }) => return Err(error.into()),
        Err(error) => complain(&format!(
            "warning: the backup's disk was not checked: {error}"
        )),
    }
    Ok(())
}

/// The master on this machine, if it belongs to a cluster that was named explicitly. Store credentials suffice for
/// a snapshot, so keys that this user cannot read are only a warning.
async fn optional_master(client: &Client) -> Result<Option<ThisMaster>> {
    let without_keys = |error: anyhow::Error| {
        complain(&format!("warning: saving no keys: {}", chain(&error)));
        Ok(None)
    };
    match ThisMaster::find() {
        Ok(Some(master)) if is_member(&master, client).await? => {
            match SealedKeys::of_master(&master.dir) {
                Ok(_) => Ok(Some(master)),
                Err(error) => without_keys(error.into()),
            }
        }
        Ok(_) => Ok(None),
        Err(error) => without_keys(error),
    }
}

async fn is_member(master: &ThisMaster, client: &Client) -> Result<bool> {
    // Not linearizable: a member without quorum can still be saved.
    let list = client.store.members(false).await;
    let members = list.context("no member sent a snapshot")?.members;
    let own = &master.config.store;
    let urls = Vec::from_iter(
        own.initial_advertise_peer_urls
            .iter()
            .map(ToString::to_string),
    );
    let mut namesakes = members.iter().filter(|member| member.name == own.name);
    Ok(namesakes.any(|member| member.peer_ur_ls.iter().any(|url| urls.contains(url))))
}

/// Saves the snapshot alone.
pub(crate) async fn plain(file: &Path, client: &Client) -> Result<Summary> {
    let download = download(file, client, <[u8]>::to_vec).await?;
    Ok(download.finish(&mut progress())?)
}

/// Keys that are equal before and after the snapshot are those that its data needs.
pub(crate) async fn with_keys(
    file: &Path,
    client: &Client,
    dir: &Path,
) -> Result<(Summary, SealedKeys)> {
    for _ in 0..ATTEMPTS {
        let secret = Secret::ensure(dir)?;
        let shared = Shared::read(dir)?;
        let mut attach = Attach::new();
        let mut download = download(file, client, |chunk| attach.push(chunk)).await?;
        if Shared::read(dir)? != shared || secret.is_replaced_in(&shared) {
            continue;
        }
        let keys = SealedKeys::seal(&shared, &secret)?;
        download.push(&attach.finish(Some(&keys), &secret)?)?;
        let summary = download.finish(&mut progress())?;
        let (_, mut source) = saved::open(&*client.seams.disk, file, &mut progress())?;
        let missing = KeyCheck::new(&mut *source, shared.encryption()).missing()?;
        for key in missing {
            complain(&format!(
                "warning: some objects are encrypted with the {key}, which is not in the file that \
                 encryption-provider-config names in this master's settings, and so not in the backup"
            ));
        }
        return Ok((summary, keys));
    }
    bail!(
        "the master's keys changed during each of {ATTEMPTS} attempts: save again after the rotation"
    )
}

/// Streams a snapshot through `filter` into a file that does not have its name yet.
async fn download<'a>(
    file: &Path,
    client: &'a Client,
    mut filter: impl FnMut(&[u8]) -> Vec<u8>,
) -> Result<Download<'a>> {
    let line = Progress::start("receiving the snapshot");
    let chunks = client.store.snapshot().await;
    let mut chunks = chunks.context("no member sent a snapshot")?;
    let mut download = Download::create(&*client.seams.disk, file)?;
    let mut received = 0;
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.context("the member stopped sending the snapshot")?;
        download.push(&filter(&chunk))?;
        received += chunk.len() as u64;
        line.bytes(received, None);
    }
    Ok(download)
}
