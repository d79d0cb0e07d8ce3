//! The local sources of a support bundle, which need no running cluster: host, settings, file listings and logs.

use std::fmt::Write;
use std::fs::{self, File, Metadata};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use jiff::Timestamp;
use serde_json::Value;
use tokio::process::Command;
use tokio::time::timeout;

use super::{Bundle, Content, redact};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// Of a longer file, only the end is read.
const FILE_BYTES_MAX: u64 = 4 << 20;
const JOURNAL_LINES: &str = "--lines=20000";
/// Enough for `master-1/data/wal/FILE`; the directories of real nodes go much deeper.
const DEPTH_MAX: usize = 4;
const ENTRIES_MAX: usize = 5000;

const HOST_FILES: [&str; 5] = [
    "/etc/os-release",
    "/proc/version",
    "/proc/uptime",
    "/proc/loadavg",
    "/proc/meminfo",
];
const SETTINGS_FILES: [&str; 3] = ["server", "store", "node"];
/// Settings that name a file of credentials.
const CREDENTIAL_SETTINGS: [&str; 4] = [
    "backup-secret-file",
    "backup-s3-credentials-file",
    "token-auth-file",
    "encryption-provider-config",
];

pub(super) async fn collect(bundle: &mut Bundle, dir: Option<&Path>) {
    let version = format!(
        "trireme {}\ncollected at {}\n",
        crate::embedded::version(),
        Timestamp::now()
    );
    bundle.add("version.txt", Ok(Content::Text(version)));
    for path in HOST_FILES.map(Path::new) {
        bundle.add(
            &format!("host/{}", file_name(path)),
            tail(path).map(Content::Text),
        );
    }
    let disks =
        stdout(Command::new("df").args(["--local", "--human-readable", "--print-type"])).await;
    bundle.add("host/df", disks.map(Content::Text));
    let Some(dir) = dir else { return };
    if !is_local_cluster(dir) {
        let arguments = [
            "--unit=trireme-*",
            "--no-pager",
            "--output=short-iso",
            JOURNAL_LINES,
        ];
        let journal = stdout(Command::new("journalctl").args(arguments)).await;
        bundle.add("machine/journal", journal.map(Content::Text));
    }
    let mut roots = vec![dir.to_path_buf()];
    let entries = walk(bundle, dir);
    for (path, _) in entries.iter().filter(|(_, metadata)| !metadata.is_dir()) {
        let relative = path.strip_prefix(dir).unwrap_or(path);
        // Deeper files belong to the store, or to pods.
        if relative.components().count() <= 2 {
            roots.extend(read_file(
                bundle,
                path,
                &format!("machine/{}", relative.display()),
            ));
        }
    }
    let outside = roots.iter().filter(|root| !root.starts_with(dir));
    let outside: Vec<_> = outside.flat_map(|root| walk(bundle, root)).collect();
    bundle.add(
        "machine/files.txt",
        Ok(Content::Text(listing(entries.iter().chain(&outside)))),
    );
}

/// The report of `trireme status`, which also exits with an error if it finds the cluster unhealthy.
pub(super) async fn status(
    dir: Option<&Path>,
    kubeconfig: Option<&Path>,
    context: Option<&str>,
) -> Result<Value> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["status", "--output=json"]);
    if let Some(dir) = dir {
        command
            .arg(if is_local_cluster(dir) {
                "--data"
            } else {
                "--dir"
            })
            .arg(dir);
    }
    if let Some(kubeconfig) = kubeconfig {
        command.arg("--kubeconfig").arg(kubeconfig);
    }
    command.args(context.map(|context| format!("--context={context}")));
    let output = run(&mut command).await?;
    serde_json::from_slice(&output.stdout)
        .map_err(|_| anyhow!("{}", String::from_utf8_lossy(&output.stderr).trim()))
}

fn is_local_cluster(dir: &Path) -> bool {
    dir.join("etcdctl.env").exists()
}

/// Adds a log or settings, or learns the secrets in a file of keys. Returns the data directory that settings name.
fn read_file(bundle: &mut Bundle, path: &Path, name: &str) -> Option<PathBuf> {
    let file = file_name(path);
    match file.rsplit_once('.').unwrap_or((&file, "")) {
        ("log", "") => bundle.add(name, tail(path).map(Content::Text)),
        (_, "key" | "secret") | ("keyring" | "backup-keyring", "json") | ("encryption", "yaml") => {
            learn(bundle, path)
        }
        (role, "env") if SETTINGS_FILES.contains(&role) => {
            let variables = tail(path).map(|text| redact::environment(&text, &mut bundle.secrets));
            bundle.add(name, variables.map(Content::Text));
        }
        (role, "yaml") if SETTINGS_FILES.contains(&role) => {
            return read_settings(bundle, path, name);
        }
        _ => {}
    }
    None
}

fn read_settings(bundle: &mut Bundle, path: &Path, name: &str) -> Option<PathBuf> {
    // The parser's error could quote the file.
    let parsed = tail(path).and_then(|text| {
        deploy::yaml::decode::<Value>(text.as_bytes()).map_err(|_| anyhow!("invalid YAML"))
    });
    let mut settings = match parsed {
        Ok(settings) => settings,
        Err(error) => {
            bundle.add(name, Err(error));
            return None;
        }
    };
    for path in CREDENTIAL_SETTINGS
        .iter()
        .filter_map(|key| settings[key].as_str())
    {
        learn(bundle, Path::new(path));
    }
    let data_dir = settings["data-dir"].as_str().map(PathBuf::from);
    redact::settings(&mut settings, &mut bundle.secrets);
    bundle.add(name, Ok(Content::Json(settings)));
    data_dir
}

fn learn(bundle: &mut Bundle, path: &Path) {
    match tail(path) {
        Ok(text) => bundle.secrets.learn_file(&text),
        Err(error) => bundle.add("secrets to redact", Err(error)),
    }
}

/// The entries below a directory, shallow ones first. Links are not followed.
fn walk(bundle: &mut Bundle, root: &Path) -> Vec<(PathBuf, Metadata)> {
    let children = |dir: &Path| -> io::Result<Vec<(PathBuf, Metadata)>> {
        let entries = fs::read_dir(dir)?
            .take(ENTRIES_MAX)
            .collect::<io::Result<Vec<_>>>()?;
        // The store deletes files as it runs.
        Ok(entries
            .iter()
            .filter_map(|entry| Some((entry.path(), entry.metadata().ok()?)))
            .collect())
    };
    let (mut found, mut level) = (Vec::new(), vec![root.to_path_buf()]);
    for _ in 0..DEPTH_MAX {
        for dir in std::mem::take(&mut level) {
            match children(&dir) {
                Ok(entries) if found.len() < ENTRIES_MAX => {
                    let dirs = entries.iter().filter(|(_, metadata)| metadata.is_dir());
                    level.extend(dirs.map(|(path, _)| path.clone()));
                    found.extend(entries);
                }
                Ok(_) => break,
                Err(error) => bundle.add(&dir.display().to_string(), Err(error.into())),
            }
        }
    }
    found.sort_by(|a, b| a.0.cmp(&b.0));
    found
}

fn listing<'a>(entries: impl Iterator<Item = &'a (PathBuf, Metadata)>) -> String {
    entries.fold(String::new(), |mut out, (path, metadata)| {
        let modified = Timestamp::from_second(metadata.mtime()).unwrap_or_default();
        let (mode, owner, size) = (metadata.mode(), metadata.uid(), metadata.len());
        let _ = writeln!(
            out,
            "{mode:06o} {owner:5} {size:12} {modified} {}",
            path.display()
        );
        out
    })
}

fn file_name(path: &Path) -> String {
    path.file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned()
}

/// The last whole lines of a regular file.
fn tail(path: &Path) -> Result<String> {
    let read = || {
        ensure!(fs::metadata(path)?.is_file(), "not a regular file");
        let (mut file, mut bytes) = (File::open(path)?, Vec::new());
        let start = file.metadata()?.len().saturating_sub(FILE_BYTES_MAX);
        file.seek(SeekFrom::Start(start))?;
        file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
        // A log may hold any bytes, and the cut may fall inside a character.
        let text = plain_text::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes));
        Ok(text
            .split_once('\n')
            .filter(|_| start > 0)
            .map_or(&*text, |(_, rest)| rest)
            .to_string())
    };
    read().with_context(|| format!("cannot read {}", path.display()))
}

async fn stdout(command: &mut Command) -> Result<String> {
    let output = run(command).await?;
    ensure!(
        !output.stdout.is_empty(),
        "{}: {}",
        output.status,
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

async fn run(command: &mut Command) -> Result<Output> {
    let output = timeout(
        COMMAND_TIMEOUT,
        command.stdin(Stdio::null()).kill_on_drop(true).output(),
    )
    .await;
    let program = command.as_std().get_program().display();
    let output =
        output.with_context(|| format!("{program} did not end within {COMMAND_TIMEOUT:?}"))?;
    output.with_context(|| format!("cannot run {program}"))
}
