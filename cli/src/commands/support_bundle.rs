//! `trireme support-bundle`: one archive with the state of this machine and its cluster, for a bug report.
//!
//! [`machine`] and [`cluster`] collect; a source that fails is named in `errors.txt` and stops nothing. Nothing is
//! written before it has passed [`redact`].

mod cluster;
mod machine;
mod redact;

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use deploy::master::local_kubeconfig;
use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use serde_json::Value;

use crate::base::access;
use crate::base::output::{chain, complain, say};
use crate::base::progress::Progress;
use crate::cli::{MACHINE_DIR, SupportBundleArguments};
use redact::{Redactor, Secrets};

/// The directory inside the archive.
const ROOT: &str = "trireme-support";

enum Content {
    Text(String),
    Json(Value),
    /// Mostly names and numbers, which the values of secrets could garble but do not appear in.
    Metrics(String),
}

/// The collected files, not yet redacted.
#[derive(Default)]
struct Bundle {
    files: Vec<(String, Content)>,
    errors: Vec<String>,
    secrets: Secrets,
}

/// Runs the command.
pub(crate) async fn run(arguments: SupportBundleArguments) -> Result<()> {
    if let Some(dir) = &arguments.dir {
        ensure!(dir.is_dir(), "{} is not a directory", dir.display());
    }
    let now = Timestamp::now();
    let default = || format!("trireme-support-{}.tar.gz", now.strftime("%Y%m%dT%H%M%SZ")).into();
    let path: PathBuf = arguments.file.clone().unwrap_or_else(default);
    ensure!(!path.exists(), "{} exists already", path.display());

    let progress = Progress::start("reading this machine");
    let own = [Some(MACHINE_DIR.into()), local::default_dir().ok()];
    let dir = arguments
        .dir
        .or_else(|| own.into_iter().flatten().find(|dir: &PathBuf| dir.is_dir()));
    let mut bundle = Bundle::default();
    machine::collect(&mut bundle, dir.as_deref()).await;

    progress.step("reading the cluster");
    let beside = dir
        .iter()
        .flat_map(|dir| [local_kubeconfig(dir), dir.join("kubeconfig")]);
    let named = arguments
        .kubeconfig
        .or_else(|| beside.into_iter().find(|path| path.exists()));
    let context = arguments.context.as_deref();
    let status = machine::status(dir.as_deref(), named.as_deref(), context).await;
    let servers = status.as_ref().map(cluster::servers).unwrap_or_default();
    bundle.add("status.json", status.map(Content::Json));
    let read = async {
        cluster::collect(
            &mut bundle,
            &access::kubeconfig(named.as_deref())?,
            context,
            servers,
        )
        .await
    };
    if let Err(error) = read.await {
        bundle.add("cluster", Err(error));
    }

    progress.step("writing the archive");
    let failures = bundle.errors.len();
    write(bundle, &path, now).with_context(|| format!("cannot write {}", path.display()))?;
    drop(progress);
    if failures > 0 {
        complain(&format!(
            "warning: {failures} sources could not be read; errors.txt in the archive names them"
        ));
    }
    say(&path.display().to_string());
    Ok(())
}

impl Bundle {
    fn add(&mut self, name: &str, content: Result<Content>) {
        match content {
            Ok(content) => self.files.push((name.to_string(), content)),
            Err(error) => self.errors.push(format!("{name}: {}\n", chain(&error))),
        }
    }
}

fn write(bundle: Bundle, path: &Path, now: Timestamp) -> Result<()> {
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    let written = archive(bundle, file, now);
    if written.is_err() {
        // The first error is the one to report.
        let _ = fs::remove_file(path);
    }
    written
}

fn archive(bundle: Bundle, file: File, now: Timestamp) -> Result<()> {
    let redactor = Redactor::new(&bundle.secrets)?;
    let errors = (
        "errors.txt".to_string(),
        Content::Text(bundle.errors.concat()),
    );
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    for (name, content) in bundle.files.into_iter().chain([errors]) {
        let text = match content {
            Content::Text(text) => redactor.text(&text),
            Content::Metrics(text) => redactor.metrics(&text),
            Content::Json(mut value) => {
                redactor.strings(&mut value);
                serde_json::to_string_pretty(&value)?
            }
        };
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(now.as_second().unsigned_abs());
        archive.append_data(&mut header, format!("{ROOT}/{name}"), text.as_bytes())?;
    }
    Ok(archive.into_inner()?.finish()?.sync_all()?)
}
