//! The processes that run the simulated nodes. Each takes a command per line, and responds with its [`Stats`].

use std::cell::RefCell;
use std::process::Stdio;

use anyhow::{Context, Result};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::sync::Mutex;

use crate::scale::nodes::{Command, Shard};
use crate::scale::stats::Stats;

/// The nodes of one process, which has one thread and its own limit on open files.
pub(crate) const SHARD_NODES: u32 = 1000;

/// The files of a process: a node has an API connection, and a tunnel and at times a probe to each master.
pub(crate) fn files(nodes: u32) -> u32 {
    7 * nodes.min(SHARD_NODES)
}

#[derive(Default)]
pub(crate) struct Generator {
    children: RefCell<Vec<Child>>,
    pipes: Mutex<Vec<Pipe>>,
}

struct Pipe {
    commands: ChildStdin,
    responses: Lines<BufReader<ChildStdout>>,
    /// More than one if a caller was cancelled.
    outstanding: usize,
}

impl Generator {
    pub(crate) async fn add(&self, shard: &Shard) -> Result<()> {
        // Unlike the binary's path, this stays valid after a rebuild.
        let mut command = tokio::process::Command::new("/proc/self/exe");
        command
            .arg0("bench")
            .args(["scale", "--shard"])
            .arg(serde_json::to_string(shard)?);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let (commands, output) = child
            .stdin
            .take()
            .zip(child.stdout.take())
            .context("no pipes")?;
        self.children.borrow_mut().push(child);
        let responses = BufReader::new(output).lines();
        self.pipes.lock().await.push(Pipe {
            commands,
            responses,
            outstanding: 0,
        });
        Ok(())
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.children
            .borrow()
            .iter()
            .filter_map(Child::id)
            .collect()
    }

    /// Sends a command to all processes at once.
    pub(crate) async fn send(&self, command: Command) -> Result<Stats> {
        const EXITED: &str = "a generator process has exited";
        let (mut pipes, line) = (
            self.pipes.lock().await,
            serde_json::to_string(&command)? + "\n",
        );
        for pipe in pipes.iter_mut() {
            pipe.commands
                .write_all(line.as_bytes())
                .await
                .context(EXITED)?;
            pipe.outstanding += 1;
        }
        let mut total = Stats::default();
        for pipe in pipes.iter_mut() {
            let mut response = String::new();
            while pipe.outstanding > 0 {
                response = pipe.responses.next_line().await?.context(EXITED)?;
                pipe.outstanding -= 1;
            }
            total.merge(serde_json::from_str(&response)?);
        }
        Ok(total)
    }
}
