//! `trireme envtest`: a directory for `KUBEBUILDER_ASSETS`.
//!
//! `etcd` and `kube-apiserver` are links to `.trireme`, which is a link to this binary; `kubectl` leads through
//! `.trireme-kubectl`. Only the hidden links are ever replaced, so no file or link of the user's is lost.

use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use anyhow::{Context, Result, ensure};
use api::minor::Minor;
use deploy::files;
use ring::digest::{SHA256, digest};

use crate::base::output::{chain, complain, print_data};
use crate::roles::multicall::{ETCD, KUBE_APISERVER, MINOR_FILE};

const OWN_LINK: &str = ".trireme";
const KUBECTL: &str = "kubectl";
const KUBECTL_LINK: &str = ".trireme-kubectl";

/// Fills the directory and prints its absolute path.
pub(crate) fn run(dir: Option<&Path>, minor: Option<Minor>) -> Result<()> {
    let program = env::current_exe().context("cannot find the path of this executable")?;
    let dir = match dir {
        Some(dir) => install(dir, &program)?,
        None => install_by_default(&program, minor)?,
    };
    let path = dir.join(MINOR_FILE);
    select_minor(&path, minor).with_context(|| format!("cannot update {}", path.display()))?;
    if !dir.join(KUBECTL).exists() {
        complain(
            "warning: kubectl is not on the PATH: tests that run it through envtest will fail",
        );
    }
    print_data(&dir.display().to_string())
}

/// Writes only if the selection changes, since the directory may be read-only. Calls may overlap.
fn select_minor(path: &Path, minor: Option<Minor>) -> io::Result<()> {
    match minor.map(|minor| minor.to_string()) {
        wanted if wanted == fs::read_to_string(path).ok() => Ok(()),
        Some(wanted) => files::replace(path, wanted.as_bytes(), 0o644),
        None => files::gone(fs::remove_file(path)),
    }
}

/// Falls back to a temporary directory, since containers in CI often have no writable home.
fn install_by_default(program: &Path, minor: Option<Minor>) -> Result<PathBuf> {
    match cache_dir(program, minor).map(|dir| install(&dir, program)) {
        Some(Ok(dir)) => return Ok(dir),
        Some(Err(error)) => complain(&format!(
            "warning: using a temporary directory: {}",
            chain(&error)
        )),
        None => {}
    }
    let dir = tempfile::tempdir().context("cannot create a temporary directory: pass --dir")?;
    install(&dir.keep(), program)
}

/// Each path of the binary and each minor has its own directory, so that suites can test two at once.
fn cache_dir(program: &Path, minor: Option<Minor>) -> Option<PathBuf> {
    let variable = |name: &str| {
        env::var_os(name)
            .map(PathBuf::from)
            .filter(|dir| dir.is_absolute())
    };
    let cache = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")))?;
    let hash = digest(&SHA256, program.as_os_str().as_encoded_bytes());
    let mut name = hex::encode(&hash.as_ref()[..6]);
    name.extend(minor.map(|minor| format!("-{minor}")));
    Some(cache.join("trireme/envtest").join(name))
}

fn install(dir: &Path, program: &Path) -> Result<PathBuf> {
    let servers = [ETCD, KUBE_APISERVER];
    for path in servers.map(|name| dir.join(name)) {
        ensure!(
            !is_foreign(&path, OWN_LINK),
            "{} exists and was not created by this command: remove it, or pass another --dir",
            path.display()
        );
    }
    let create = || -> io::Result<PathBuf> {
        fs::create_dir_all(dir)?;
        link(dir, &servers, OWN_LINK, program)?;
        if let Some(kubectl) =
            find_kubectl().filter(|_| !is_foreign(&dir.join(KUBECTL), KUBECTL_LINK))
        {
            link(dir, &[KUBECTL], KUBECTL_LINK, &kubectl)?;
        }
        dir.canonicalize()
    };
    create().with_context(|| format!("cannot create links in {}", dir.display()))
}

fn is_foreign(path: &Path, hidden: &str) -> bool {
    path.symlink_metadata().is_ok()
        && !fs::read_link(path).is_ok_and(|target| target == Path::new(hidden))
}

/// Makes the names lead through `hidden` to the target. Each step is atomic, so calls may overlap.
fn link(dir: &Path, names: &[&str], hidden: &str, target: &Path) -> io::Result<()> {
    let path = dir.join(hidden);
    if path
        .symlink_metadata()
        .is_ok_and(|found| !found.is_symlink())
    {
        return Err(io::Error::other(format!(
            "{hidden} exists and is not a link"
        )));
    }
    if !fs::read_link(&path).is_ok_and(|current| current == target) {
        let new = tempfile::Builder::new().make_in(dir, |new| symlink(target, new))?;
        new.into_temp_path().persist(&path)?;
    }
    for name in names {
        match symlink(hidden, dir.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            linked => linked?,
        }
    }
    Ok(())
}

/// Resolves links, since the directory itself may be on the PATH.
fn find_kubectl() -> Option<PathBuf> {
    let path = env::var_os("PATH")?;
    let is_program = |file: fs::Metadata| file.is_file() && file.permissions().mode() & 0o111 != 0;
    let mut files = env::split_paths(&path).filter_map(|dir| dir.join(KUBECTL).canonicalize().ok());
    files.find(|file| file.metadata().is_ok_and(is_program))
}
