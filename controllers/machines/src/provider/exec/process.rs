//! Runs a program in a process group that does not outlive its call.
//!
//! The master kills the group when the call ends or is dropped. For a master that is dead or frozen, the group's leader
//! is a watchdog, which kills it when a pipe from the master closes or the deadline passes.
#![allow(
    clippy::disallowed_methods,
    reason = "runs real processes, never in a simulation"
)]

use std::io;
use std::pin::pin;
use std::process::{Output, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout};

use super::programs::Invocation;

/// Enough for 16,000 names of the greatest length.
const MAX_STDOUT_BYTES: usize = 4 << 20;
const STDERR_TAIL_BYTES: usize = 16 << 10;
/// A daemon that has left the group, such as ssh's control master, may keep the pipes open.
const PIPE_GRACE: Duration = Duration::from_secs(1);

/// The body of the watchdog process: kills the group that it leads at the end of its input, or after `timeout`.
///
/// # Errors
/// If the process leads no group.
pub fn watchdog(timeout: Duration) -> io::Result<()> {
    let (closed, waiting) = mpsc::channel();
    // Without the thread the channel is closed, and the group is killed at once.
    let _ = std::thread::Builder::new()
        .spawn(move || closed.send(io::copy(&mut io::stdin(), &mut io::sink())));
    let _ = waiting.recv_timeout(timeout);
    Ok(kill_process_group(getpid(), Signal::KILL)?)
}

/// A process group, which is killed on drop. Its leader is not reaped before, so its ID cannot have been reused.
struct Group {
    id: Pid,
    _watchdog: Child,
}

impl Group {
    fn start(watchdog: &[String], timeout: Duration) -> io::Result<Self> {
        let (program, arguments) = watchdog.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let watchdog = Command::new(program)
            .args(arguments)
            .arg((timeout.as_millis() + 1).to_string())
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .process_group(0)
            .spawn()?;
        let id = watchdog.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        Ok(Self {
            id: id.ok_or(io::ErrorKind::NotFound)?,
            _watchdog: watchdog,
        })
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // It fails only if the group has ended.
        let _ = kill_process_group(self.id, Signal::KILL);
    }
}

/// Runs a program to its end. Only the tail of its standard error is kept.
pub(super) async fn run(
    invocation: &Invocation,
    watchdog: &[String],
    deadline: Instant,
) -> io::Result<Output> {
    let group = Group::start(watchdog, deadline.saturating_duration_since(Instant::now()))?;
    // The master may have been frozen meanwhile.
    if Instant::now() >= deadline {
        return Err(io::ErrorKind::TimedOut.into());
    }
    let mut child = Command::new(&invocation.program)
        .args(&invocation.arguments)
        .env_clear()
        .envs(std::env::home_dir().map(|home| ("HOME", home)))
        .envs(&invocation.env)
        .current_dir("/")
        .stdin(Stdio::null())
        .stdout(if invocation.needs_output {
            Stdio::piped()
        } else {
            Stdio::null()
        })
        .stderr(Stdio::piped())
        .process_group(group.id.as_raw_nonzero().get())
        .kill_on_drop(true)
        .spawn()?;
    if let Some(id) = child.id() {
        // Best effort: the program should not share the master's protection from the OOM killer.
        let _ = std::fs::write(format!("/proc/{id}/oom_score_adj"), "0");
    }
    let (stdout_pipe, stderr_pipe) = (child.stdout.take(), child.stderr.take());
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    let status = {
        let mut reading = pin!(async {
            tokio::try_join!(
                read_bounded(stdout_pipe, &mut stdout),
                read_tail(stderr_pipe, &mut stderr)
            )
            .map(drop)
        });
        tokio::select! {
            read = &mut reading => {
                read?;
                child.wait().await?
            }
            status = child.wait() => {
                drop(group);
                timeout(PIPE_GRACE, reading).await.unwrap_or(Ok(()))?;
                status?
            }
        }
    };
    Ok(Output {
        status,
        stdout,
        stderr,
    })
}

async fn read_bounded(pipe: Option<impl AsyncRead + Unpin>, into: &mut Vec<u8>) -> io::Result<()> {
    let Some(mut pipe) = pipe else { return Ok(()) };
    while pipe.read_buf(into).await? > 0 {
        if into.len() > MAX_STDOUT_BYTES {
            return Err(io::Error::other(format!(
                "it printed more than {MAX_STDOUT_BYTES} bytes"
            )));
        }
    }
    Ok(())
}

async fn read_tail(pipe: Option<impl AsyncRead + Unpin>, into: &mut Vec<u8>) -> io::Result<()> {
    let Some(mut pipe) = pipe else { return Ok(()) };
    while pipe.read_buf(into).await? > 0 {
        into.drain(..into.len().saturating_sub(STDERR_TAIL_BYTES));
    }
    Ok(())
}
