//! Runs of the harness, and the binary under test.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, SystemTime};

use chaos::checkers::{Report, Verdict};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The deadline for any state on an overloaded machine.
const DEADLINE: Duration = Duration::from_secs(180);

/// The liveness bound, in seconds, for debug builds on such a machine. A test may give the flag again.
const LIVENESS_BOUND: &str = "40";

/// The name of the directory that a run is given.
const OUT: &str = "run";

pub(crate) const WIDGET_DIR: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/examples/widget-operator");

/// A run to be made.
pub(crate) struct Run {
    command: Command,
    /// The flag that names its directory.
    dir_flag: &'static str,
}

/// A run in progress. Dropping it ends the tool, which then cleans up.
pub(crate) struct Running {
    child: Child,
    dir: Option<tempfile::TempDir>,
}

/// What became of it.
pub(crate) struct Outcome {
    code: Option<i32>,
    reports: Vec<Report>,
    pub(crate) text: String,
    dir: tempfile::TempDir,
}

/// A run of one scenario on Trireme.
pub(crate) fn run(scenario: &str, seconds: u32, seed: u64) -> Run {
    run_on(scenario, seconds, seed).with(&["--binary", trireme().to_str().unwrap()])
}

/// The same on etcd.
pub(crate) fn control(scenario: &str, seconds: u32, seed: u64) -> Run {
    run_on(scenario, seconds, seed).with(&["--control", "etcd"])
}

/// A run with `--out`, on the `trireme` beside the tool. The default scenario is `kubernetes-mixed`.
pub(crate) fn kubernetes(seconds: u32, seed: u64) -> Run {
    trireme();
    Run::of(release_dir(), "--out", seconds, seed)
}

/// The same on the binary of this build, also in `make soak`.
pub(crate) fn on_test_build(seconds: u32) -> Run {
    test_build();
    Run::of(None, "--out", seconds, 1)
}

/// The same with a planted bug, which no release has.
pub(crate) fn planted(mutant: &str, seconds: u32) -> Run {
    on_test_build(seconds).with(&["--mutant", mutant])
}

/// `perturb`, in the directory of the example operator.
pub(crate) fn perturb() -> Run {
    let mut command = Command::new(trireme().with_file_name("trireme-chaos"));
    command.arg("perturb").current_dir(WIDGET_DIR);
    Run {
        command,
        dir_flag: "--out",
    }
}

fn run_on(scenario: &str, seconds: u32, seed: u64) -> Run {
    Run::of(release_dir(), "--dir", seconds, seed).with(&["--scenario", scenario])
}

/// The directory with the shipped programs, which `make soak` tests.
fn release_dir() -> Option<PathBuf> {
    std::env::var_os("RELEASE_DIR").map(PathBuf::from)
}

/// Waits until the condition holds.
#[track_caller]
pub(crate) fn until(what: &str, mut holds: impl FnMut() -> bool) {
    seams::wait::blocking::within(DEADLINE, || holds().then_some(()).ok_or(what));
}

impl Running {
    /// The run's directory.
    pub(crate) fn out(&self) -> PathBuf {
        self.dir.as_ref().unwrap().path().join(OUT)
    }

    /// Sends the signal of Ctrl-C.
    pub(crate) fn interrupt(&self) {
        self.signal(Signal::SIGINT);
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.child.id().cast_signed());
        kill(pid, signal).unwrap();
    }

    /// Waits for its end.
    pub(crate) fn outcome(mut self) -> Outcome {
        let code = self.child.wait().unwrap().code();
        let dir = self.dir.take().unwrap();
        let out = dir.path().join(OUT);
        let runs = fs::read_dir(&out).into_iter().flatten();
        let mut reports = Vec::new();
        for run in runs.map(|run| run.unwrap().path()).chain([out]) {
            if let Ok(verdict) = fs::read(run.join("verdict.json")) {
                reports.append(&mut serde_json::from_slice(&verdict).unwrap());
            }
        }
        let text = fs::read(dir.path().join("output")).unwrap();
        Outcome {
            code,
            reports,
            text: String::from_utf8_lossy(&text).into_owned(),
            dir,
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.dir.is_some() && matches!(self.child.try_wait(), Ok(None)) {
            self.interrupt();
            let _ = self.child.wait();
        }
    }
}

impl Run {
    /// A release must meet the tool's default liveness bound.
    fn of(release: Option<PathBuf>, dir_flag: &'static str, seconds: u32, seed: u64) -> Run {
        let (command, bound): (_, &[&str]) = match release {
            Some(dir) => (Command::new(dir.join("trireme-chaos")), &[]),
            None => (
                Command::new(env!("CARGO_BIN_EXE_trireme-chaos")),
                &["--liveness-bound", LIVENESS_BOUND],
            ),
        };
        let (seconds, seed) = (seconds.to_string(), seed.to_string());
        Run { command, dir_flag }
            .with(&["run", "--seconds", &seconds, "--seed", &seed])
            .with(bound)
    }

    /// Adds arguments.
    pub(crate) fn with(mut self, further: &[&str]) -> Run {
        self.command.args(further);
        self
    }

    /// Sets an environment variable.
    pub(crate) fn env(mut self, name: &str, value: &Path) -> Run {
        self.command.env(name, value);
        self
    }

    /// Starts it.
    pub(crate) fn start(mut self) -> Running {
        let dir = tempfile::tempdir().unwrap();
        let output = fs::File::create(dir.path().join("output")).unwrap();
        let command = self.command.arg(self.dir_flag).arg(dir.path().join(OUT));
        let command = command.stderr(output.try_clone().unwrap()).stdout(output);
        Running {
            child: command.spawn().unwrap(),
            dir: Some(dir),
        }
    }

    /// Does it.
    pub(crate) fn outcome(self) -> Outcome {
        self.start().outcome()
    }

    /// Does it, and fails with what the checkers say unless all of them are content.
    #[track_caller]
    pub(crate) fn must_be_valid(self) -> Outcome {
        let outcome = self.outcome();
        let valid = outcome.code == Some(0);
        let outcome = outcome.must(valid, "every checker is content");
        // With `--no-capture`, this shows the figures of docs/design/chaos.md.
        println!("{}", outcome.text);
        outcome
    }
}

impl Outcome {
    /// Fails unless this checker came to this conclusion, for this reason if one is named.
    #[track_caller]
    pub(crate) fn must_say(self, checker: &str, verdict: Verdict, anomaly: &str) -> Outcome {
        let report = self.reports.iter().find(|r| r.checker == checker);
        let holds = report.is_some_and(|report| {
            report.verdict == verdict && (anomaly.is_empty() || report.has(anomaly))
        });
        self.must(holds, &format!("{checker} says {verdict} {anomaly}"))
    }

    /// Fails unless this checker reported one of these anomalies.
    #[track_caller]
    pub(crate) fn must_find_any(self, checker: &str, anomalies: &[&str]) -> Outcome {
        let report = self.reports.iter().find(|r| r.checker == checker);
        let holds = report.is_some_and(|report| anomalies.iter().any(|one| report.has(one)));
        self.must(holds, &format!("{checker} finds one of {anomalies:?}"))
    }

    /// Fails unless this checker reached a verdict, and found one violation, whose message has this text.
    #[track_caller]
    pub(crate) fn must_find_only(self, checker: &str, text: &str) -> Outcome {
        let report = self.reports.iter().find(|r| r.checker == checker);
        let holds = report.is_some_and(|report| {
            let is_single = report.unknown.is_none() && report.anomaly_count == 1;
            is_single && report.anomalies[0].message.contains(text)
        });
        self.must(holds, &format!("{checker} finds only {text:?}"))
    }

    /// Fails unless this checker counted at least one of these.
    #[track_caller]
    pub(crate) fn must_count(self, checker: &str, name: &str) -> Outcome {
        let report = self.reports.iter().find(|r| r.checker == checker);
        let holds = report.and_then(|report| report.counts.get(name)) > Some(&0);
        self.must(holds, &format!("{checker} counts {name}"))
    }

    /// Fails unless each of these faults struck.
    #[track_caller]
    pub(crate) fn must_have_met(self, faults: &[&str]) {
        let report = self.reports.iter().find(|r| r.checker == "coverage");
        let met = |fault: &&str| report.is_some_and(|report| report.counts.contains_key(*fault));
        let holds = faults.iter().all(met);
        self.must(holds, &format!("each of {faults:?} strikes"));
    }

    /// Fails unless the tool exited with this code and printed this text.
    #[track_caller]
    pub(crate) fn must_exit(self, code: i32, text: &str) -> Outcome {
        let holds = self.code == Some(code) && self.text.contains(text);
        self.must(holds, &format!("exit code {code} and {text:?}"))
    }

    /// Fails if a checker found a violation or the tool failed. Checkers may lack their situations.
    #[track_caller]
    pub(crate) fn must_have_no_violation(self) -> Outcome {
        let holds = matches!(self.code, Some(0 | 2));
        self.must(holds, "no violation")
    }

    /// Fails unless every checker reached a verdict, and found no other kind of violation than this one.
    #[track_caller]
    pub(crate) fn must_be_valid_except(self, anomaly: &str) -> Outcome {
        let passes = |report: &Report| {
            report.unknown.is_none() && report.anomalies.iter().all(|one| one.kind == anomaly)
        };
        let holds = matches!(self.code, Some(0 | 1)) && self.reports.iter().all(passes);
        self.must(holds, &format!("no violation but {anomaly}"))
    }

    /// Fails unless `report.html` in the directory of `--out` has this text.
    #[track_caller]
    pub(crate) fn must_report(self, text: &str) -> Outcome {
        let page = fs::read_to_string(self.out().join("report.html"));
        let holds = page.is_ok_and(|page| page.contains(text));
        self.must(holds, &format!("the report has {text:?}"))
    }

    /// The run's directory.
    pub(crate) fn out(&self) -> PathBuf {
        self.dir.path().join(OUT)
    }

    #[track_caller]
    fn must(self, holds: bool, what: &str) -> Outcome {
        if holds {
            return self;
        }
        // The evidence is worth more than a clean /tmp.
        let (code, text) = (self.code, self.text);
        let kept = self.dir.keep();
        panic!(
            "expected: {what}; exit code {code:?}, evidence in {}\n{text}",
            kept.display()
        );
    }
}

/// The binary under test.
pub(crate) fn trireme() -> PathBuf {
    release_dir().map_or_else(test_build, |dir| dir.join("trireme"))
}

/// The binary of this build. Cargo builds it for the tests of its own package only, so it is the one
/// beside the harness, which `cargo nextest run --workspace` builds too. One that is missing or
/// older than its sources is refused: it would say nothing about them.
fn test_build() -> PathBuf {
    let path = Path::new(env!("CARGO_BIN_EXE_trireme-chaos")).with_file_name("trireme");
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    if let Some(reason) = stale(&path, &workspace) {
        let release = if cfg!(debug_assertions) {
            ""
        } else {
            " --release"
        };
        panic!(
            "{} {reason}: cargo build --locked{release} --bin trireme, \
             or run the tests of the whole workspace",
            path.display()
        );
    }
    path
}

/// Why a binary does not show what the sources in a workspace do. Cargo's own list of them is not to be had
/// after every build.
fn stale(binary: &Path, workspace: &Path) -> Option<String> {
    let Some(built) = changed(binary) else {
        return Some("is missing".into());
    };
    let folders = ["", "cli", "controllers", "deploy", "lib"].map(|dir| workspace.join(dir));
    let crates = folders.iter().flat_map(fs::read_dir).flatten().flatten();
    // The binary has nothing of these.
    let crates = crates.filter(|one| {
        !["bench", "chaos", "harness", "scripted"]
            .map(Into::into)
            .contains(&one.file_name())
    });
    let mut sources = crates
        .map(|one| one.path().join("src"))
        .chain([workspace.join("src")]);
    let newer = sources.find(|source| changed(source).is_some_and(|time| time > built));
    newer.map(|source| format!("is older than what is in {}", source.display()))
}

/// When a file, or any file below a directory, was changed; `None` when it is not there.
fn changed(path: &Path) -> Option<SystemTime> {
    let metadata = fs::metadata(path).ok()?;
    let mut latest = metadata.modified().ok()?;
    if metadata.is_dir() {
        for entry in fs::read_dir(path).ok()?.flatten() {
            latest = latest.max(changed(&entry.path())?);
        }
    }
    Some(latest)
}

#[test]
fn a_binary_that_is_missing_or_older_than_its_sources_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (binary, workspace) = (dir.path().join("binary"), dir.path().join("workspace"));
    assert_eq!(stale(&binary, &workspace), Some("is missing".into()));
    let apart = std::time::Duration::from_secs(9);
    let (earlier, later) = (SystemTime::now() - apart, SystemTime::now() + apart);
    let write = |name: &str, time: SystemTime| {
        let path = workspace.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::File::create(path).unwrap().set_modified(time).unwrap();
    };
    write("a/src/lib.rs", earlier);
    fs::write(&binary, "").unwrap();
    write("chaos/src/lib.rs", later);
    assert_eq!(stale(&binary, &workspace), None);
    write("a/src/deep/er.rs", later);
    assert!(stale(&binary, &workspace).unwrap().contains("a/src"));
}
