//! Runs the machine's programs, and hashes and copies large files in constant memory.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;

use deploy::files;
use ring::digest::{Context, SHA256};
use tokio::fs::{self, File};
use tokio::io::AsyncReadExt;
use tokio::process::Command;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::error::failed;
use crate::{Error, Result};

/// The running program, also after its file was replaced.
pub(crate) const OWN_PROGRAM: &str = "/proc/self/exe";
/// This only ends a hung program.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(180);
/// Errors end up in the store.
const MAX_ERROR_CHARS: usize = 400;

/// The standard output of a program that succeeds.
pub(crate) async fn run(command: &mut Command) -> Result<String> {
    let output = output(command).await?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        let errors = Vec::from_iter(errors.split_whitespace()).join(" ");
        let reason = format!("{errors:.MAX_ERROR_CHARS$} ({})", output.status);
        return Err(command_error(command, reason));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The result of a program, whatever its exit code.
pub(crate) async fn output(command: &mut Command) -> Result<Output> {
    // systemctl would report its exit code to our own service manager.
    command.env_remove("NOTIFY_SOCKET");
    let running = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let ended = timeout(COMMAND_TIMEOUT, running).await;
    let ended = ended.unwrap_or_else(|elapsed| Err(elapsed.into()));
    ended.map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => {
            command_error(command, "the program is not installed".into())
        }
        _ => command_error(command, error.to_string()),
    })
}

pub(crate) async fn systemctl(arguments: &[&str]) -> Result<String> {
    run(Command::new("systemctl").args(arguments)).await
}

/// The SHA-256 of a file, in lower-case hexadecimal.
pub(crate) async fn sha256(path: &Path) -> Result<String> {
    let mut file = File::open(path).await.map_err(failed("read", path))?;
    let (mut digest, mut buffer) = (Context::new(&SHA256), vec![0; 1 << 20]);
    loop {
        match file.read(&mut buffer).await.map_err(failed("read", path))? {
            0 => return Ok(hex::encode(digest.finish())),
            length => digest.update(&buffer[..length]),
        }
    }
}

/// Replaces `to` with a copy of a program, atomically and durably.
pub(crate) async fn copy_program(from: &Path, to: &Path) -> Result<()> {
    let temporary = to.with_added_extension("upgrade");
    let copy = async {
        fs::copy(from, &temporary).await?;
        fs::set_permissions(&temporary, Permissions::from_mode(0o755)).await?;
        rename(&temporary, to).await
    };
    let copied = copy.await;
    if copied.is_err() {
        _ = fs::remove_file(&temporary).await;
    }
    copied.map_err(failed("write", to))
}

/// Syncs a file and renames it durably.
pub(crate) async fn rename(from: &Path, to: &Path) -> std::io::Result<()> {
    File::open(from).await?.sync_all().await?;
    fs::rename(from, to).await?;
    File::open(to.parent().unwrap_or(to))
        .await?
        .sync_all()
        .await
}

/// Replaces a small file, atomically and durably.
pub(crate) async fn write(path: &Path, contents: &[u8]) -> Result<()> {
    let (beside, contents) = (path.to_path_buf(), contents.to_vec());
    let write = async {
        let draft =
            spawn_blocking(move || files::draft(&beside, &contents, files::PUBLIC)).await??;
        // The service's umask would keep others from reading it.
        fs::set_permissions(draft.path(), Permissions::from_mode(files::PUBLIC)).await?;
        rename(draft.path(), path).await
    };
    write.await.map_err(failed("write", path))
}

fn command_error(command: &Command, reason: String) -> Error {
    let command = command.as_std();
    let words = [command.get_program()]
        .into_iter()
        .chain(command.get_args());
    let command = Vec::from_iter(words.map(|word| word.to_string_lossy())).join(" ");
    Error::Command { command, reason }
}
