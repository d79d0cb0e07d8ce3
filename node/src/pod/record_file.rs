//! Records on disk: one JSON file per pod in `records/`, replaced by rename.
//!
//! Files are not synced. They matter most within one boot, and a file that a power cut damaged is
//! rebuilt from the pod's status and the runtime.

use std::fs;
use std::io;
use std::path::PathBuf;

use client::View;
use serde::{Deserialize, Serialize};

use super::record::Record;
use crate::context::Context;
use crate::files;

const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct File<R> {
    format: u32,
    record: R,
}

fn directory(ctx: &Context) -> PathBuf {
    ctx.config.root_dir.join("records")
}

fn path(ctx: &Context, uid: &str) -> PathBuf {
    directory(ctx).join(format!("{uid}.json"))
}

pub(super) async fn save(ctx: &Context, record: &Record) -> io::Result<()> {
    let bytes = serde_json::to_vec(&File {
        format: FORMAT,
        record,
    })?;
    let (directory, path) = (directory(ctx), path(ctx, record.pod.uid()));
    let write = move || {
        files::create_dirs(&directory, 0o700)?;
        let temporary = path.with_extension("tmp");
        fs::write(&temporary, bytes)?;
        fs::rename(temporary, path)
    };
    ctx.tasks.blocking(write).await
}

/// `None` if there is no record, or if it is unreadable, which is logged.
pub(super) async fn load(ctx: &Context, uid: &str) -> Option<Record> {
    let path = path(ctx, uid);
    let read = ctx.tasks.blocking(move || decode(&fs::read(path)?)).await;
    match read {
        Ok(record) => Some(record),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => {
            tracing::warn!(uid, %error, "cannot read the pod's record; rebuilding it from the API and the runtime");
            None
        }
    }
}

fn decode(bytes: &[u8]) -> io::Result<Record> {
    match client::from_slice(bytes)? {
        File {
            format: FORMAT,
            record,
        } => Ok(record),
        File { format, .. } => Err(io::Error::other(format!("unknown format {format}"))),
    }
}

pub(super) async fn remove(ctx: &Context, uid: &str) -> io::Result<()> {
    let path = path(ctx, uid);
    let removed = ctx.tasks.blocking(move || fs::remove_file(path)).await;
    files::if_exists(removed).map(drop)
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
        let record = decode(FORMAT_1.as_bytes()).unwrap();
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
        assert_eq!(
            decode(later.as_bytes()).unwrap_err().to_string(),
            "unknown format 2"
        );
    }
}
