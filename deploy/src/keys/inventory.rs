//! Compares the list of [`credentials`] with one master: what no rotation replaces there, and what would keep a
//! retirement from taking effect.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use x509::pem::certificates;

use super::credentials::{self, Place};
use super::keyring::Material;
use super::{KeyError, read};
use crate::config::{self, ServerConfig};
use crate::files;
use crate::master::shared::{FILE_MAX_BYTES, names_file};

/// Lines of each kind in a report, which is a value in the store.
const LINES_MAX: usize = 64;
/// Entries of the master's directory that are searched for keys. It has about 40, unless it is somebody's home.
const ENTRIES_MAX: usize = 2000;
/// Larger files are not searched.
const KEY_FILE_BYTES_MAX: u64 = 256 << 10;

/// One master's findings. It is part of a stored format, and names no secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct Inventory {
    /// The credentials that only the operator can replace.
    pub manual: BTreeSet<String>,
    /// Why it would still trust a previous authority after a retirement.
    pub stale: BTreeSet<String>,
}

/// Examines the master in `dir`, whose process has these settings and the variables with these names. `active` is the
/// generation that signs, if it was ever rotated. A check that fails is a finding.
pub(super) fn take(
    dir: &Path,
    config: &ServerConfig,
    variables: &[String],
    active: Option<&Material>,
) -> Inventory {
    let mut settings = config::listed(config);
    settings.retain(|(_, value)| !value.is_empty() && !is_listed(dir, Path::new(value)));
    let mut manual = Vec::new();
    for credential in credentials::ALL {
        match credential.place {
            Place::Setting(key) => {
                let set = settings.iter().filter(|(known, _)| known == key);
                manual.extend(set.map(|(_, path)| format!("any credentials in {path} ({key})")));
            }
            Place::Variable(name) if variables.iter().any(|set| set == name) => {
                manual.push(format!("the variable {name}"));
            }
            _ => {}
        }
    }
    let is_named = |file: &Path| settings.iter().any(|(_, path)| file.starts_with(path));
    match unlisted_keys(dir) {
        Ok(found) => {
            let others = found.iter().filter(|file| !is_named(file));
            manual.extend(others.map(|file| format!("the private key in {}", file.display())));
        }
        Err(error) => manual.push(format!(
            "any other keys in {}, which cannot be searched: {error}",
            dir.display()
        )),
    }
    let stale = match active.map(|active| previous_authorities(dir, active)) {
        None => Vec::new(),
        Some(Ok(previous)) => stale_copies(&settings, &previous),
        Some(Err(error)) => vec![seams::error_chain(&error)],
    };
    Inventory {
        manual: bounded(manual),
        stale: bounded(stale),
    }
}

/// The files below a master's directory that have a private key and are not on the list. Links are not followed.
fn unlisted_keys(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let (mut pending, mut found, mut seen) = (vec![dir.to_path_buf()], Vec::new(), 0);
    while let Some(next) = pending.pop() {
        for entry in std::fs::read_dir(next)? {
            seen += 1;
            if seen > ENTRIES_MAX {
                return Err(io::Error::other(format!("it has over {ENTRIES_MAX} files")));
            }
            let entry = entry?;
            let (path, kind) = (entry.path(), entry.file_type()?);
            // A retirement deletes the temporary files.
            if is_listed(dir, &path) || path.extension().is_some_and(|end| end == "tmp") {
                continue;
            }
            if kind.is_dir() {
                pending.push(path);
            } else if kind.is_file() && has_private_key(&path)? {
                found.push(path);
            }
        }
    }
    Ok(found)
}

fn has_private_key(path: &Path) -> io::Result<bool> {
    let contents = path.metadata().and_then(|metadata| {
        if metadata.len() > KEY_FILE_BYTES_MAX {
            return Ok(Vec::new());
        }
        files::read_bounded(path, KEY_FILE_BYTES_MAX)
    });
    match contents {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        contents => {
            // Any file is searched, such as an archive.
            let bytes = contents?;
            let text =
                plain_text::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes));
            Ok(text.contains("PRIVATE KEY-----") || text.contains("client-key-data"))
        }
    }
}

/// Whether a path is that of a listed file of the master in `dir`, however its directory is spelled.
fn is_listed(dir: &Path, path: &Path) -> bool {
    let relative = || {
        let real = path.parent()?.canonicalize().ok()?.join(path.file_name()?);
        let dir = dir.canonicalize().ok()?;
        // `pki` may be a link.
        let pki = dir.join("pki").canonicalize().ok()?;
        match real.strip_prefix(pki) {
            Ok(name) => Some(Path::new("pki").join(name)),
            Err(_) => real.strip_prefix(dir).ok().map(Path::to_path_buf),
        }
    };
    relative().is_some_and(|path| credentials::is_listed(&path))
}

/// The certificates in the master's CA files that are not of the active generation, as DER.
fn previous_authorities(dir: &Path, active: &Material) -> Result<Vec<Vec<u8>>, KeyError> {
    let mut previous = Vec::new();
    for (name, _) in credentials::authorities() {
        let part = format!("{name}.crt");
        let (Some(kept), Some(trusted)) = (active.part(&part), read(&dir.join("pki").join(&part))?)
        else {
            continue;
        };
        let kept: Vec<_> = certificates(kept.as_bytes()).collect();
        previous.extend(certificates(&trusted).filter(|ca| !kept.contains(ca)));
    }
    Ok(previous)
}

/// The settings whose files, which no rotation changes, trust one of the `previous` authorities.
fn stale_copies(settings: &[(String, String)], previous: &[Vec<u8>]) -> Vec<String> {
    let is_trust = |key: &str| key.ends_with("ca-file") || key.ends_with("-certificate-authority");
    let mut stale = Vec::new();
    for (key, path) in settings {
        if previous.is_empty() || !names_file(key) || !is_trust(key) {
            continue;
        }
        match files::read_text_bounded(Path::new(path), FILE_MAX_BYTES) {
            Ok(pem) if certificates(pem.as_bytes()).any(|ca| previous.contains(&ca)) => stale.push(format!(
                "its {key}, {path}, has a copy of a previous authority: remove that from the file, or name the file in pki instead"
            )),
            Ok(_) => {}
            Err(error) => stale.push(format!("its {key}: cannot read {path}: {error}")),
        }
    }
    stale
}

fn bounded(mut lines: Vec<String>) -> BTreeSet<String> {
    if lines.len() > LINES_MAX {
        let more = lines.len() - LINES_MAX;
        lines.truncate(LINES_MAX);
        lines.push(format!("{more} more, which are not listed"));
    }
    lines.into_iter().collect()
}
