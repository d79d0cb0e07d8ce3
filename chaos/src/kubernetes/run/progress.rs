//! Progress on standard error, taken from the history as it is written.

use std::convert::Infallible;
use std::fmt::Display;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep};

use crate::history::{Record, Recorder};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const SUMMARY_INTERVAL: Duration = Duration::from_secs(10);

/// Prints a line. Unlike `eprintln!`, it does not panic when the terminal is gone, so cleanup goes on.
pub(in crate::kubernetes) fn say(line: impl Display) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Prints each fault, and the number of operations now and then.
pub(super) async fn follow(recorder: &Recorder, dir: &Path, length: Duration) -> Infallible {
    let Err(error) = tail(recorder, dir, length).await;
    say(format!("cannot show the progress: {error:#}"));
    std::future::pending().await
}

async fn tail(recorder: &Recorder, dir: &Path, length: Duration) -> Result<Infallible> {
    let mut history = BufReader::new(File::open(dir.join("history.jsonl"))?);
    let (began, mut summarized) = (Instant::now(), Instant::now());
    let (mut line, mut operations) = (Vec::new(), 0_u64);
    let holds = |line: &[u8], text: &str| memchr::memmem::find(line, text.as_bytes()).is_some();
    loop {
        sleep(POLL_INTERVAL).await;
        recorder.flush()?;
        let time = match (began.elapsed().as_secs(), length.as_secs()) {
            (elapsed, length) if elapsed <= length => format!("[{elapsed:>4} s of {length}]"),
            (elapsed, _) => format!("[{elapsed:>4} s]"),
        };
        while history.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
            // Parsing every record would cost as much CPU as writing it.
            operations += u64::from(holds(&line, r#""type":"invoke""#));
            if holds(&line, r#""process":"nemesis""#) {
                say(format!(
                    "{time} {}",
                    describe(&serde_json::from_slice(&line)?)
                ));
            }
            line.clear();
        }
        if operations > 0 && summarized.elapsed() >= SUMMARY_INTERVAL {
            summarized = Instant::now();
            say(format!("{time} {operations} operations"));
        }
    }
}

fn describe(record: &Record) -> String {
    let hosts = record.value["hosts"].as_array().into_iter().flatten();
    let hosts = Vec::from_iter(hosts.filter_map(|host| host.as_str())).join(", ");
    match (record.f.as_str(), record.value["fault"].as_str()) {
        ("end", _) => "no further faults".to_owned(),
        (f, Some(fault)) => format!("{f}: {fault}"),
        (f, None) if hosts.is_empty() => f.to_owned(),
        (f, None) => format!("{f}: {hosts}"),
    }
}
