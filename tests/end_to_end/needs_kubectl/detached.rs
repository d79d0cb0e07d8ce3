//! `trireme dev --detach` and `dev down`, as the steps of a CI job run them.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Output};

use nix::sys::signal::Signal;

use crate::support::{Kubectl, Talk, binary, port_base, signal, succeeded, text};

/// A job with its own default cluster, which is stopped when the job is dropped.
struct Job {
    home: tempfile::TempDir,
    dir: PathBuf,
    port: u16,
}

impl Job {
    fn new() -> Job {
        let home = tempfile::tempdir().unwrap();
        Job {
            dir: home.path().join("trireme/dev"),
            home,
            port: port_base(),
        }
    }

    /// Returns only when no process holds the step's pipes, one of which is also descriptor 7.
    fn step(&self, arguments: &str) -> Output {
        Command::new("sh")
            .args(["-c", &format!("exec \"$0\" dev {arguments} 7>&1")])
            .arg(binary())
            .env("XDG_STATE_HOME", self.home.path())
            .output()
            .unwrap()
    }

    fn detach(&self, options: &str) -> Output {
        self.step(&format!(
            "--detach --masters 1 --port-base {} {options}",
            self.port
        ))
    }

    #[track_caller]
    fn down(&self, options: &str) -> String {
        let output = succeeded("down", &self.step(&format!("down {options}")));
        assert!(TcpStream::connect(("127.0.0.1", self.port + 10)).is_err());
        output
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.step("down");
    }
}

#[track_caller]
fn assert_fails(output: &Output, code: i32, expected: &str) {
    let error = text(&output.stderr);
    assert!(
        output.status.code() == Some(code) && error.contains(expected),
        "{}: {error}",
        output.status
    );
}

#[test]
fn a_temporary_cluster_serves_between_steps_and_leaves_nothing() {
    let job = Job::new();
    let output = succeeded("detach", &job.detach("--hollow 1 --pod-stop-after 0"));
    assert!(output.ends_with("\nready\n"), "{output}");
    assert_fails(&job.detach(""), 1, "another process");
    assert_fails(&job.step("load-image -"), 1, "no real nodes");

    let kubectl = Kubectl::of(job.dir.join("kubeconfig"));
    kubectl.must(&["run", "a", "--image=a"]);
    kubectl.shows(&["pod", "a"], "{.status.phase}", "Running");
    kubectl.must(&["delete", "pod", "a", "--grace-period=3600", "--timeout=60s"]);

    job.down("");
    assert_eq!(fs::read_dir(job.dir.parent().unwrap()).unwrap().count(), 0);
    assert!(job.down("").contains("no cluster"));
}

#[test]
fn down_spares_other_processes_and_files() {
    let job = Job::new();
    fs::create_dir_all(job.dir.join("pki")).unwrap();
    fs::write(job.dir.join("notes"), "mine").unwrap();
    job.down("--delete-data");
    assert!(job.dir.join("pki").exists(), "no cluster was there");

    succeeded("detach", &job.detach("--store-only --keep"));
    // The user's files, with names that clusters also use.
    let foreign =
        ["app/pid", "kubeconfig", "node-20/bin", "temporary"].map(|name| job.dir.join(name));
    for file in &foreign {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, "mine").unwrap();
    }
    assert!(job.down("").contains("kept"));
    // The IDs in stale files may be another process's by now.
    let mut sleep = Command::new("sleep");
    sleep.arg("600");
    let mut other = Talk::start(sleep);
    for file in ["lock", "master-1/pid"] {
        fs::write(job.dir.join(file), other.pid().to_string()).unwrap();
    }
    job.down("");
    assert!(other.is_running() && job.dir.join("master-1/data").exists());

    succeeded("resume", &job.detach(""));
    let supervisor = fs::read_to_string(job.dir.join("lock")).unwrap();
    signal(supervisor.parse().unwrap(), Signal::SIGKILL);
    succeeded("down", &job.step("down --delete-data"));
    let left = fs::read_dir(&job.dir)
        .unwrap()
        .map(|entry| entry.unwrap().file_name());
    let mut left = Vec::from_iter(left);
    left.sort();
    assert_eq!(left, ["app", "kubeconfig", "node-20", "notes", "temporary"]);
    assert!(foreign.iter().all(|file| file.exists()));
}

#[test]
fn a_failed_start_is_reported_and_leaves_no_cluster() {
    let job = Job::new();
    let taken = TcpListener::bind(("127.0.0.1", job.port + 10)).unwrap();
    assert_fails(&job.detach(""), 1, "is taken");
    drop(taken);
    assert_fails(&job.detach("--set no-such=1"), 2, "no-such");
    // Without its controller, the default ServiceAccount never appears.
    let never_ready = "--set controllers=ttl-controller --timeout 500ms";
    assert_fails(&job.detach(never_ready), 1, "not ready after");
    assert_fails(&job.step("status"), 1, "no cluster runs");
}
