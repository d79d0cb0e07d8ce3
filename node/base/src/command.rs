//! Runs a program of the host, with a deadline and without a shell.

use std::io;
use std::pin::pin;
use std::process::{Output, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, ChildStderr, Command};
use tokio::time::timeout;

/// This only ends a hung process.
const DEADLINE: Duration = Duration::from_secs(120);

/// A daemon that a program has left behind may keep its standard error open.
const STDERR_GRACE: Duration = Duration::from_secs(1);

/// Errors end up in logs and events.
const MAX_ERROR_CHARS: usize = 1000;

/// The standard output of a program that succeeded. A missing program is `NotFound`.
pub async fn run(program: &str, arguments: &[&str]) -> io::Result<String> {
    Program::new(program, arguments)
        .run(DEADLINE)
        .await?
        .success()
}

/// Like [`run`], for a program of iptables. It waits for the lock that they share.
pub async fn iptables(program: &str, arguments: &[&str]) -> io::Result<String> {
    run(program, &[&["-w", "5"], arguments].concat()).await
}

/// A program to run. Its output is held in memory.
pub struct Program {
    name: String,
    command: Command,
}

impl Program {
    /// It runs in a process group of its own, with an empty standard input.
    pub fn new(name: &str, arguments: &[&str]) -> Self {
        let mut command = Command::new(name);
        command
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0);
        let name = name.into();
        Self { name, command }
    }

    /// Replaces the empty standard input.
    pub fn stdin(mut self, input: impl Into<Stdio>) -> Self {
        self.command.stdin(input);
        self
    }

    /// Adds a variable to the inherited environment.
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.command.env(name, value);
        self
    }

    /// Writes `input`, and returns the output of a successful run. The standard error may repeat
    /// either, so errors do not quote it: its end is left in `stderr_tail`, also after a cancellation.
    /// The caller's deadline drops the future, which kills as `run` does.
    pub async fn exchange_secrets(
        mut self,
        input: &[u8],
        max_output_bytes: usize,
        stderr_tail: &mut Vec<u8>,
    ) -> io::Result<Vec<u8>> {
        let mut child = self.command.stdin(Stdio::piped()).spawn()?;
        let stderr = child.stderr.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let mut reading = pin!(read_tail(stderr, stderr_tail, max_output_bytes));
        let mut exchange = pin!(Self::exchange(child, input, max_output_bytes));
        tokio::select! {
            () = &mut reading => exchange.await,
            result = &mut exchange => {
                _ = timeout(STDERR_GRACE, reading).await;
                result
            }
        }
    }

    async fn exchange(
        mut child: Child,
        input: &[u8],
        max_output_bytes: usize,
    ) -> io::Result<Vec<u8>> {
        let mut group = KillOnDrop(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (mut stdin, stdout) = pipes.ok_or(io::ErrorKind::BrokenPipe)?;
        let write = async move {
            // A program need not read its input.
            _ = stdin.write_all(input).await;
        };
        let (mut stdout, mut output) = (stdout.take(max_output_bytes as u64 + 1), Vec::new());
        let ((), size) = tokio::join!(write, stdout.read_to_end(&mut output));
        if size? > max_output_bytes {
            return Err(io::Error::other(format!(
                "its output exceeds {max_output_bytes} bytes"
            )));
        }
        let status = child.wait().await?;
        group.0.take();
        match status.success() {
            true => Ok(output),
            false => Err(io::Error::other(status.to_string())),
        }
    }

    /// At the deadline, or when dropped, it kills the program with its children.
    pub async fn run(mut self, deadline: Duration) -> io::Result<Exit> {
        let name = self.name;
        let named = |error: io::Error| io::Error::new(error.kind(), format!("{name}: {error}"));
        let child = self.command.spawn().map_err(named)?;
        let mut group = KillOnDrop(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
        let output = timeout(deadline, child.wait_with_output()).await;
        let output = output.map_err(|e| named(e.into()))?.map_err(named)?;
        group.0.take();
        Ok(Exit { name, output })
    }
}

async fn read_tail(mut pipe: ChildStderr, tail: &mut Vec<u8>, max_bytes: usize) {
    while pipe.read_buf(&mut *tail).await.is_ok_and(|size| size > 0) {
        tail.drain(..tail.len().saturating_sub(max_bytes));
    }
}

/// A program that has ended.
pub struct Exit {
    name: String,
    output: Output,
}

impl Exit {
    /// `None` after a signal.
    pub fn code(&self) -> Option<i32> {
        self.output.status.code()
    }

    /// The standard output, or an error that quotes the standard error.
    pub fn success(self) -> io::Result<String> {
        let Self { name, output } = self;
        if !output.status.success() {
            let text = String::from_utf8_lossy(&output.stderr);
            // kubectl shows only the first line of an event.
            let text = Vec::from_iter(text.split_whitespace()).join(" ");
            let text: String = text.chars().take(MAX_ERROR_CHARS).collect();
            let message = format!("{name}: {}: {text}", output.status);
            return Err(io::Error::other(message));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

/// The process group of a program that is still running.
struct KillOnDrop(Option<Pid>);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            _ = kill_process_group(group, Signal::KILL);
        }
    }
}

#[cfg(test)]
mod tests {
    use seams::wait::until;

    use super::*;

    #[tokio::test]
    async fn an_exchange_keeps_the_end_of_a_long_standard_error() {
        let program = Program::new("sh", &["-c", "seq 30000 >&2; cat >&2; exit 3"]);
        let mut tail = Vec::new();
        let result = program.exchange_secrets(b"last", 10, &mut tail).await;
        assert_eq!(result.unwrap_err().to_string(), "exit status: 3");
        assert_eq!(tail, b"30000\nlast");
    }

    #[tokio::test]
    async fn a_cancelled_program_leaves_no_child() {
        let directory = tempfile::tempdir().unwrap();
        let (held, started) = (
            directory.path().join("held"),
            directory.path().join("started"),
        );
        let file = std::fs::File::create(&held).unwrap();
        // The child inherits the lock.
        let script = r#"touch "$0"; sleep 600"#;
        let arguments = [
            held.to_str().unwrap(),
            "sh",
            "-c",
            script,
            started.to_str().unwrap(),
        ];
        tokio::select! {
            result = run("flock", &arguments) => panic!("{result:?}"),
            () = until("the child runs", || async { started.exists() }) => {}
        }
        until("the child has ended", || async { file.try_lock().is_ok() }).await;
    }
}
