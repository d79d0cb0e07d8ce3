//! Records on disk: one JSON file per pod in `records/`, replaced by rename.
//!
//! Files are not synced. They matter most within one boot, and a file that a power cut damaged is
//! rebuilt from the pod's status and the runtime.

use std::io;
use std::path::PathBuf;

use client::View;
use node_base::context::Context;
use node_base::files;
use node_base::state_file::StateFile;
use serde::{Deserialize, Serialize};

use super::record::Record;

const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct File {
    format: u32,
    record: Record,
}

fn directory(ctx: &Context) -> PathBuf {
    ctx.config.root_dir.join("records")
}

fn file(ctx: &Context, uid: &str) -> StateFile<File> {
    StateFile::new(directory(ctx).join(format!("{uid}.json")))
}

pub(super) async fn save(ctx: &Context, record: &Record) -> io::Result<()> {
    let file = file(ctx, record.pod.uid());
    let value = File {
        format: FORMAT,
        record: record.clone(),
    };
    let write = move || file.write_unsynced(&value);
    ctx.tasks.blocking(write).await
}

/// `None` if there is no record, or if it is unreadable, which is logged.
pub(super) async fn load(ctx: &Context, uid: &str) -> Option<Record> {
    let file = file(ctx, uid);
    let read = move || file.read()?.map(decode).transpose();
    ctx.tasks.blocking(read).await.unwrap_or_else(|error| {
        tracing::warn!(uid, %error, "cannot read the pod's record; rebuilding it from the API and the runtime");
        None
    })
}

fn decode(file: File) -> io::Result<Record> {
    match file.format {
        FORMAT => Ok(file.record),
        format => Err(io::Error::other(format!("unknown format {format}"))),
    }
}

pub(super) async fn remove(ctx: &Context, uid: &str) -> io::Result<()> {
    let file = file(ctx, uid);
    ctx.tasks.blocking(move || file.remove()).await
}

/// The UIDs of all records.
pub(super) async fn uids(ctx: &Context) -> io::Result<Vec<String>> {
    let (directory, disk) = (directory(ctx), ctx.seams.disk.clone());
    let names = ctx.tasks.blocking(move || disk.read_dir(&directory)).await;
    let names = files::if_exists(names)?.unwrap_or_default();
    let uids = names.iter().filter_map(|name| name.strip_suffix(".json"));
    Ok(uids.map(String::from).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMAT_1: &str = include_str!("record_file/format-1.json");

    #[test]
    fn format_1_opens_whole() {
        let record = decode(client::from_slice(FORMAT_1.as_bytes()).unwrap()).unwrap();
        assert_eq!(record.run("web").unwrap().attempt, 1);
        let saved = serde_json::to_value(File {
            format: FORMAT,
            record,
        })
        .unwrap();
        assert_eq!(
            saved,
            serde_json::from_str::<serde_json::Value>(FORMAT_1).unwrap()
        );
    }

    #[test]
    fn a_later_format_is_rejected() {
        let later = FORMAT_1.replace("\"format\": 1", "\"format\": 2");
        let error = decode(client::from_slice(later.as_bytes()).unwrap()).unwrap_err();
        assert_eq!(error.to_string(), "unknown format 2");
    }
}
