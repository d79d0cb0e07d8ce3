//! `trireme region takeover` on the two regions of a `trireme dev`. Odd masters are in `a`, and even ones in `b`.

use std::process::{Output, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Dev, Etcdctl, eventually, must, port_base, succeeded, text, trireme, until};

struct Sites {
    dev: Dev,
    a: Etcdctl,
    b: Etcdctl,
    _dir: TempDir,
}

impl Sites {
    /// Both sites have the key `before`.
    fn start(options: &[&str]) -> Sites {
        let dir = tempfile::tempdir().unwrap();
        let base = format!("--port-base={}", port_base());
        let dev = Dev::run(
            dir.path(),
            &[&["--regions=a,b", base.as_str()][..], options].concat(),
        );
        let all = dev.etcdctl();
        let [a, b] = [0, 1].map(|at| all.at(&all.endpoints()[at]));
        put(&a, "before");
        assert!(has(&b, "before"));
        Sites {
            dev,
            a,
            b,
            _dir: dir,
        }
    }

    fn dev(&self, request: &[&str]) {
        must(&[&["dev", "--data", self.dev.data()][..], request].concat());
    }

    fn run(&self, flags: &[&str]) -> Output {
        let mut command = trireme(&["region", "takeover", "--data", self.dev.data()]);
        command.args(flags).stdin(Stdio::null()).output().unwrap()
    }

    /// Waits for a refusal, since members notice a fault with a delay. Returns the standard output.
    #[track_caller]
    fn refuses(&self, flags: &[&str], reason: &str) -> String {
        eventually(reason, || {
            let output = self.run(flags);
            assert_eq!(output.status.code(), Some(1), "{output:?}");
            text(&output.stderr)
                .contains(reason)
                .then(|| text(&output.stdout))
        })
    }

    #[track_caller]
    fn take_over(&self, flags: &[&str]) -> String {
        self.refuses(flags, "add --yes");
        succeeded("the takeover", &self.run(&[flags, &["--yes"]].concat()))
    }

    #[track_caller]
    fn wait_for_voters(&self, count: usize) {
        until("all members vote", || {
            let list = json(&self.a, &["member", "list"]);
            let members = list["members"].as_array().into_iter().flatten();
            members.filter(|member| member["isLearner"] != true).count() == count
        });
    }
}

#[track_caller]
fn put(site: &Etcdctl, key: &str) {
    until("a write succeeds", || site.succeeds(&["put", key, "1"]));
}

fn json(site: &Etcdctl, request: &[&str]) -> Value {
    let output = site.run(&[request, &["-w", "json"]].concat());
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

#[track_caller]
fn read(site: &Etcdctl, key: &str) -> Value {
    eventually("a read succeeds", || {
        Some(json(site, &["get", key])).filter(Value::is_object)
    })
}

#[track_caller]
fn has(site: &Etcdctl, key: &str) -> bool {
    read(site, key)["count"] == 1
}

#[test]
fn needs_etcdctl_two_of_four_take_over_and_the_others_return() {
    let sites = Sites::start(&["--store-only", "--masters=4"]);
    sites.refuses(&["--region=a", "--force"], "has a leader");
    sites.refuses(&["--region=c"], "does not match --region");
    sites.dev(&["kill", "master-3", "master-4"]);
    sites.refuses(&["--region=a", "--force"], "responds from another region");
    sites.dev(&["start", "master-3", "master-4"]);
    put(&sites.b, "acknowledged");
    let cluster_id = read(&sites.a, "before")["header"]["cluster_id"].take();

    sites.dev(&["partition", "b"]);
    sites.refuses(&[], "both sites respond");
    until("a dry run succeeds", || {
        sites.run(&["--region=b", "--dry-run"]).status.success()
    });
    // The flag alone loses nothing.
    let output = sites.take_over(&["--region=a", "--accept-data-loss"]);
    for expected in [
        "master-1 (region a), master-3 (region a)",
        "no acknowledged write is lost",
        "no margin",
        "You must be sure",
        "trireme region fence b",
    ] {
        assert!(output.contains(expected), "{output}");
    }
    assert!(has(&sites.a, "acknowledged"));
    put(&sites.a, "during");
    assert!(
        !sites
            .b
            .succeeds(&["put", "cut", "1", "--command-timeout=1s"])
    );

    sites.dev(&["heal"]);
    sites.wait_for_voters(4);
    assert!(has(&sites.b, "during"));
    assert_eq!(read(&sites.b, "before")["header"]["cluster_id"], cluster_id);
}

#[test]
fn needs_etcdctl_needs_kubectl_a_master_that_restarted_in_the_outage_takes_over() {
    let sites = Sites::start(&["--masters=2"]);
    sites.dev(&["kill", "a", "b"]);
    sites.dev(&["start", "a"]);
    sites.take_over(&[]);
    assert!(has(&sites.a, "before"));
    let kubectl = sites.dev.kubectl();
    until("the API accepts a write", || {
        kubectl.succeeds(&["label", "namespace", "default", "site=a", "--overwrite"])
    });
    sites.dev(&["start", "b"]);
    sites.wait_for_voters(2);
}

#[test]
fn needs_etcdctl_sites_that_both_took_over_stop_until_one_is_chosen() {
    let sites = Sites::start(&["--masters=2"]);
    sites.dev(&["partition", "b"]);
    sites.take_over(&["--region=a", "--force"]);
    sites.take_over(&["--region=b", "--force"]);
    put(&sites.a, "at-a");
    put(&sites.b, "at-b");
    sites.dev(&["heal"]);
    for site in [&sites.a, &sites.b] {
        until("writes stop", || {
            text(&site.run(&["put", "late", "1"]).stderr).contains("split cluster")
        });
    }
    assert!(has(&sites.a, "at-a") && has(&sites.b, "at-b"));
    sites.refuses(&["--accept-data-loss"], "both sites respond");
    sites.refuses(&["--region=a", "--yes"], "add --accept-data-loss");

    let output = sites.take_over(&["--region=a", "--accept-data-loss"]);
    assert!(!output.contains("region fence"), "{output}");
    sites.wait_for_voters(2);
    put(&sites.b, "after");
    assert!(has(&sites.b, "at-a") && !has(&sites.b, "at-b"));
}

#[test]
fn needs_etcdctl_the_smaller_site_warns_first_and_needs_consent() {
    let sites = Sites::start(&["--masters=3"]);
    sites.dev(&["kill", "b"]);
    put(&sites.a, "missed");
    let revision = |site: &Etcdctl| read(site, "before")["header"]["revision"].as_i64().unwrap();
    let last = revision(&sites.a);
    sites.dev(&["kill", "a"]);
    sites.dev(&["start", "b"]);
    let plan = sites.refuses(&["--yes", "--force"], "add --accept-data-loss");
    assert!(plan.starts_with("WARNING: writes may be missing"), "{plan}");

    sites.take_over(&["--accept-data-loss"]);
    assert!(revision(&sites.b) > last);
    put(&sites.b, "after");
    sites.dev(&["start", "a"]);
    until("the larger site has followed", || has(&sites.a, "after"));
    sites.wait_for_voters(3);
    assert!(has(&sites.a, "before") && !has(&sites.a, "missed"));
}
