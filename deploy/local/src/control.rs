//! What another process may ask of a supervisor: one JSON line each way over a Unix socket.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use deploy::files;
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

use super::{LocalError, Machine};

/// A request; names are such as `master-2`, or those of regions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// Starts members that are down.
    Start(Vec<String>),
    /// Stops members gracefully; they stay down.
    Stop(Vec<String>),
    /// One line per member.
    Status,
    /// Kills members with SIGKILL; they stay down.
    Kill(Vec<String>),
    /// Cuts members off, together, from all others.
    Partition(Vec<String>),
    /// Reconnects members; all of them if none is named.
    Heal(Vec<String>),
    /// One line of JSON per member; see [`processes`].
    Processes,
    /// Imports an archive that [`load`](crate::images::load) has staged.
    LoadImage(PathBuf),
    /// A call of the machine provider, with the epoch of the leader that makes it.
    Machine(Option<i64>, MachineRequest),
}

/// An operation of the machine provider; names are those of Nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MachineRequest {
    /// One name per line.
    List,
    /// Creates and starts a node, unless one has its name.
    Create(Machine),
    /// Removes a created node, if it exists.
    Delete(String),
    /// Kills every process of a node.
    PowerOff(String),
    /// `on` or `off`.
    PowerState(String),
}

/// The state of a master or node process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessState {
    /// Such as `master-2`.
    pub name: String,
    /// Whether it runs.
    pub running: bool,
    /// Whether it is cut off, also if it is down.
    pub partitioned: bool,
    /// Its region, in a cluster that has regions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
}

/// Lines for the user, or why the request was refused.
pub type Answer = Result<Vec<String>, String>;

/// A request is a few names.
const LINE_MAX: u64 = 16 * 1024;

/// How long a client may take to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A graceful stop takes its time.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// Longer than the supervisor's own bound on an import.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(3600);

/// The longest path that the address of a Unix socket holds, less its closing zero.
const ADDRESS_MAX: usize = 107;

/// The socket of a cluster, under a path that is short enough to be an address.
struct Address {
    path: PathBuf,
    /// Keeps the directory open while a path leads through it.
    _dir: Option<File>,
}

fn address(dir: &Path) -> io::Result<Address> {
    let path = dir.join("control.sock");
    if path.as_os_str().len() <= ADDRESS_MAX {
        return Ok(Address { path, _dir: None });
    }
    let dir = File::open(dir)?;
    let path = PathBuf::from(format!("/proc/self/fd/{}/control.sock", dir.as_raw_fd()));
    Ok(Address {
        path,
        _dir: Some(dir),
    })
}

/// Listens in a cluster's directory, whose lock the caller holds.
pub(super) fn listen(dir: &Path) -> Result<UnixListener, LocalError> {
    remove(dir)?;
    let bind = || UnixListener::bind(address(dir)?.path);
    bind().map_err(LocalError::io("listen on", &dir.join("control.sock")))
}

/// Removes the socket, perhaps one that a dead supervisor left.
pub(super) fn remove(dir: &Path) -> Result<(), LocalError> {
    let path = dir.join("control.sock");
    files::gone(fs::remove_file(&path)).map_err(LocalError::io("remove", &path))
}

/// Reads the request of a client.
pub(super) async fn receive(stream: &mut UnixStream) -> io::Result<Request> {
    let mut line = String::new();
    let mut reader = BufReader::new(stream.take(LINE_MAX));
    timeout(REQUEST_TIMEOUT, reader.read_line(&mut line)).await??;
    serde_json::from_str(&line).map_err(io::Error::other)
}

/// Answers a client.
pub(super) async fn answer(stream: &mut UnixStream, answer: &Answer) -> io::Result<()> {
    let mut line = serde_json::to_vec(answer).map_err(io::Error::other)?;
    line.push(b'\n');
    timeout(REQUEST_TIMEOUT, stream.write_all(&line)).await?
}

async fn connect(dir: &Path) -> io::Result<UnixStream> {
    let address = address(dir)?;
    UnixStream::connect(&address.path).await
}

/// Whether a supervisor listens, even if it is busy.
pub(super) async fn is_served(dir: &Path) -> bool {
    connect(dir).await.is_ok()
}

/// The process that listens on the socket. The kernel reports 0 for one outside this PID namespace.
pub(super) async fn supervisor_pid(dir: &Path) -> Option<Pid> {
    let pid = connect(dir).await.ok()?.peer_cred().ok()?.pid()?;
    (pid > 0).then(|| Pid::from_raw(pid))
}

/// Asks the supervisor of the cluster in a directory.
///
/// # Errors
/// [`LocalError::NotRunning`] without one, [`LocalError::Refused`] if it refuses.
pub async fn ask(dir: &Path, request: &Request) -> Result<Vec<String>, LocalError> {
    let mut stream = connect(dir).await.map_err(|_| LocalError::NotRunning {
        dir: dir.to_path_buf(),
    })?;
    let exchange = async {
        let mut line = serde_json::to_vec(request).map_err(io::Error::other)?;
        line.push(b'\n');
        stream.write_all(&line).await?;
        let mut text = String::new();
        stream.take(LINE_MAX).read_to_string(&mut text).await?;
        serde_json::from_str::<Answer>(&text).map_err(io::Error::other)
    };
    let bound = match request {
        Request::LoadImage(_) | Request::Start(_) | Request::Machine(..) => IMPORT_TIMEOUT,
        _ => ANSWER_TIMEOUT,
    };
    let answer = timeout(bound, exchange)
        .await
        .unwrap_or_else(|late| Err(late.into()));
    answer
        .map_err(LocalError::io(
            "ask the supervisor over",
            &dir.join("control.sock"),
        ))?
        .map_err(LocalError::Refused)
}

/// The processes of the cluster in a directory, masters first.
///
/// # Errors
/// As [`ask`].
pub async fn processes(dir: &Path) -> Result<Vec<ProcessState>, LocalError> {
    let lines = ask(dir, &Request::Processes).await?;
    let states = lines.iter().map(|line| Ok(serde_json::from_str(line)?));
    let states: io::Result<_> = states.collect();
    states.map_err(LocalError::io("list the processes of", dir))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn round_trip(dir: &Path) {
        let listener = listen(dir).unwrap();
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let request = receive(&mut stream).await.unwrap();
            assert_eq!(request, Request::Start(vec!["master-1".into()]));
            answer(&mut stream, &Err("no".into())).await.unwrap();
        };
        let request = Request::Start(vec!["master-1".into()]);
        let (asked, ()) = tokio::join!(ask(dir, &request), serve);
        assert!(matches!(asked, Err(LocalError::Refused(why)) if why == "no"));
    }

    #[tokio::test]
    async fn requests_travel_and_a_stale_socket_is_no_obstacle() {
        let dir = tempfile::tempdir().unwrap();
        assert!(matches!(
            ask(dir.path(), &Request::Status).await,
            Err(LocalError::NotRunning { .. })
        ));
        round_trip(dir.path()).await;
        assert!(matches!(
            ask(dir.path(), &Request::Status).await,
            Err(LocalError::NotRunning { .. })
        ));
        round_trip(dir.path()).await;
    }

    #[tokio::test]
    async fn a_long_path_works_too() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("d".repeat(120));
        fs::create_dir(&deep).unwrap();
        round_trip(&deep).await;
        assert!(deep.join("control.sock").exists());
    }
}
