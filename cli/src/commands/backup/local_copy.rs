//! The part of `trireme backup list` that shows this master's local copy.

use anyhow::Result;
use backups::archive::{self, Listing, S3Options, Target};
use deploy::config::BackupLocation;
use serde_json::{Value, json};

use super::archive::{describe, document};
use crate::base::output::{chain, complain, say};
use crate::base::this_master::ThisMaster;
use crate::cli::{Format, ListArguments};

/// Prints the copy and the heading of the master's `target`, or returns the copy as JSON.
///
/// It does nothing if a target was named, or the master keeps no copy. A failure is a warning.
pub(super) async fn list(arguments: &ListArguments, target: &Target) -> Option<Value> {
    if arguments.target.is_some() {
        return None;
    }
    let config = ThisMaster::open(&arguments.dir).ok()?.config;
    let location = config.backup.local_copy(&config.store.data_dir)?;
    let listings = match read(&location).await {
        Ok(listings) => listings,
        Err(error) => {
            complain(&format!("warning: the local copy: {}", chain(&error)));
            return None;
        }
    };
    if matches!(arguments.output, Format::Json) {
        let clusters = Vec::from_iter(listings.iter().map(document));
        return Some(json!({"location": location.to_string(), "clusters": clusters}));
    }
    say(&format!("The local copy on this master, {location}:\n"));
    if listings.is_empty() {
        say("no backups\n");
    }
    for listing in &listings {
        say(&format!("{}\n", describe(listing)));
        for problem in &listing.problems {
            complain(&format!("warning: the local copy: {problem}"));
        }
    }
    say(&format!("The backup target, {target}:\n"));
    None
}

async fn read(location: &BackupLocation) -> Result<Vec<Listing>> {
    Ok(archive::list(&Target::open(location, &S3Options::default())?).await?)
}
