//! The commands in README.md and `docs/` work as printed.
//!
//! Each page is one shell session with an empty home directory and a network of its own, so the
//! default paths and ports that it prints are free. [`page`] turns it into steps. Blocks for
//! installed machines run in a second session, on the test bed ([`bed`]).

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use self::page::Step;
use crate::support::{BOUND, binary, succeeded};

mod bed;
mod page;

const REPOSITORY: &str = env!("CARGO_MANIFEST_DIR");
const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/end_to_end/manual");

/// Seconds after which a session is killed, so that a command that hangs fails with its transcript.
const SESSION_SECONDS: &str = "240";

#[test]
fn needs_netns_needs_kubectl_needs_etcdctl_commands_work_as_printed() {
    run_pages(|steps| !has_real_nodes(steps));
}

#[test]
fn needs_containerd_needs_etcdctl_commands_with_real_nodes_work_as_printed() {
    run_pages(has_real_nodes);
}

#[test]
fn the_commands_page_matches_the_help() {
    let output = Command::new("python3")
        .arg(format!("{FIXTURES}/commands.py"))
        .arg(Path::new(binary()).parent().unwrap())
        .output()
        .unwrap();
    succeeded("commands.py", &output);
}

fn has_real_nodes(steps: &[Step]) -> bool {
    let starts_them =
        |step: &Step| matches!(step, Step::Start { command, .. } if command.contains("--nodes"));
    steps.iter().any(starts_them)
}

fn run_pages(is_wanted: fn(&[Step]) -> bool) {
    let mut sessions = sessions();
    sessions.retain(|_, steps| !steps.is_empty() && is_wanted(steps));
    assert!(!sessions.is_empty(), "no page has such commands");
    let mut failures = Vec::new();
    for (name, steps) in sessions {
        let (has_passed, transcript) = session(&steps);
        let failure = if !has_passed {
            "a command failed"
        } else if transcript.contains('\x1b') {
            "an escape code went into a file"
        } else {
            continue;
        };
        println!("{name}:\n{transcript}");
        let lines = Vec::from_iter(transcript.lines());
        let end = lines[lines.len().saturating_sub(60)..].join("\n");
        failures.push(format!("{name}: {failure}:\n{end}"));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// The steps of all pages, by the page that begins their session.
fn sessions() -> BTreeMap<String, Vec<Step>> {
    let mut sessions = BTreeMap::<String, Vec<Step>>::new();
    for (name, steps) in pages() {
        if let Some(Step::After(other)) = steps.first() {
            let earlier = sessions.get_mut(other);
            let earlier =
                earlier.unwrap_or_else(|| panic!("{name}: {other} is not an earlier page"));
            earlier.extend(steps);
        } else {
            sessions.insert(name, steps);
        }
    }
    sessions
}

/// The steps of each page, by its path in the repository.
fn pages() -> BTreeMap<String, Vec<Step>> {
    let mut paths = vec![Path::new(REPOSITORY).join("README.md")];
    find_pages(&Path::new(REPOSITORY).join("docs"), &mut paths);
    let parse = |path: PathBuf| {
        let name = path.strip_prefix(REPOSITORY).unwrap().display().to_string();
        let steps = page::steps(&fs::read_to_string(&path).unwrap());
        let steps = steps.unwrap_or_else(|error| panic!("{name}: {error}"));
        (name, steps)
    };
    paths.into_iter().map(parse).collect()
}

fn find_pages(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            find_pages(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "md") {
            found.push(path);
        }
    }
}

/// Runs the steps; returns whether all succeeded, and their output.
fn session(steps: &[Step]) -> (bool, String) {
    let mut launcher = Command::new("timeout");
    launcher
        .args(["--signal=KILL", "--foreground", SESSION_SECONDS])
        .args(["unshare", "--net", "--pid", "--mount-proc"])
        .args(["--fork", "--kill-child"])
        .env_clear();
    let calls: Vec<String> = steps.iter().map(call).collect();
    shell(launcher, &calls.join("\n"))
}

/// Runs a script after `manual/session.sh`, in the namespaces that `launcher` creates.
fn shell(mut launcher: Command, script: &str) -> (bool, String) {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    // Pages name examples relative to the clone, and write files into the current directory.
    symlink(Path::new(REPOSITORY).join("deploy"), home.join("deploy")).unwrap();
    let script = format!("{}{script}\n", include_str!("manual/session.sh"));
    fs::write(home.join("session.sh"), script).unwrap();

    let binaries = Path::new(binary()).parent().unwrap();
    let path = format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap());
    let transcript = fs::File::create(home.join("transcript")).unwrap();
    let status = launcher
        .args(["bash", "session.sh"])
        .current_dir(home)
        .env("FIXTURES", FIXTURES)
        .env("HOME", home)
        .env("PATH", path)
        .env("BOUND", BOUND.as_secs().to_string())
        .stdin(Stdio::null())
        .stderr(transcript.try_clone().unwrap())
        .stdout(transcript)
        .status()
        .unwrap();
    let transcript = fs::read(home.join("transcript")).unwrap();
    (status.success(), crate::support::text(&transcript))
}

/// The step as a call of a function in `manual/session.sh`.
fn call(step: &Step) -> String {
    match step {
        Step::Run(command) => format!("run {}", quoted(command)),
        Step::Until(command) => format!("poll {}", quoted(command)),
        Step::Start { command, until } => format!("start {} {}", quoted(command), quoted(until)),
        Step::Stop => "stop".into(),
        Step::After(_) | Step::Bed(_) => String::new(),
    }
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[test]
fn needs_netns_stale_output_fails_its_session() {
    let passes = |output: &str| {
        let command = "```sh\necho 3 voters up\n```";
        let page = format!("{command}\n<!-- test: output -->\n```text\n{output}\n```");
        session(&page::steps(&page).unwrap()).0
    };
    assert!(passes("5   voters up\n..."));
    assert!(!passes("3 members up"));
    assert!(!passes("3 voters up\nanother line"));
}

#[test]
fn needs_netns_a_failing_command_fails_its_session() {
    let passes = |page: &str| session(&page::steps(page).unwrap()).0;
    assert!(passes("```sh\nx='a b'\ntest \"$x\" = 'a b'\n```"));
    for command in ["false", "false && true", "false | true", "test -w /etc"] {
        assert!(
            !passes(&format!("```sh\n{command}\ntrue\n```")),
            "{command}"
        );
    }
    assert!(!passes("<!-- test: foreground -->\n```sh\nfalse\n```"));
    let unknown_flag = "<!-- test: skip, why -->\n```sh\ntrireme init --adress 10.0.0.1\n```";
    assert!(!passes(unknown_flag));
}
