//! PostgreSQL on a CSI volume that two nodes reach. The storage itself never loses power.

mod two_sites;

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::Mutex;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use scripted::csi::{self, Attacher, Driver, Storage, objects};

use crate::drills::{Host, bed};
use crate::support::{Kubectl, eventually, text, until};

const VOLUME: &str = "data-db-0";
const FENCE: &str = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute";
/// Each row is a transaction.
const ROWS_PER_CONNECTION: u64 = 50;
const ROWS_PER_STEP: usize = 300;
const CONNECTION_INTERVAL: Duration = Duration::from_millis(100);
/// Fencing acts only on a node that is no longer Ready.
const MOVE_TIMEOUT: Duration = Duration::from_secs(240);
const RENEWED: &str = "{.spec.renewTime}";
/// The test cuts the power, and this provider reports it.
const ENABLE_FENCING: &str = "
echo on >/var/lib/power-n2
cat >provider.yaml <<'END'
apiVersion: trireme.io/v1
kind: MachineProviderConfiguration
exec:
  machines: {n2: {}}
  powerOff: [/usr/bin/true]
  powerState: [/usr/bin/cat, /var/lib/power-n2]
END
trireme config set machine-provider-config=provider.yaml fencing=true";

#[test]
#[ignore = "waits until a node without power is noticed"]
fn soak_acknowledged_rows_survive_a_drain_and_a_fenced_power_cut() {
    drain_and_cut_power(Fencing::Manual);
}

#[test]
#[ignore = "waits until a node without power is noticed"]
fn soak_acknowledged_rows_survive_automatic_fencing() {
    drain_and_cut_power(Fencing::Automatic);
}

#[derive(Clone, Copy, PartialEq)]
enum Fencing {
    Manual,
    Automatic,
}

fn drain_and_cut_power(fencing: Fencing) {
    bed(|bed| {
        let [master, first, mut second] = bed.hosts(["m1", "n1", "n2"]);
        master.sh(&format!(
            "trireme init --address {} --start",
            master.address
        ));
        if fencing == Fencing::Automatic {
            master.sh(ENABLE_FENCING);
        }
        let (kubectl, storage) = (
            master.kubectl(),
            Storage::new("/run/trireme-bed/shared/volumes"),
        );
        let driver = |node: &Host| Driver::start(&storage, &node.name, node.namespaces()).unwrap();
        let [_first_driver, second_driver] = [&first, &second].map(|node| {
            node.sh(&format!(
                "{} --start",
                master.sh("trireme token create").trim()
            ));
            driver(node)
        });
        let _attacher = Attacher::start(&storage, kubectl.kubeconfig(), Vec::new()).unwrap();
        let database = Database::install(&kubectl, &storage, &[&first]);

        thread::scope(|scope| {
            let (_keep_writing, stop) = mpsc::sync_channel(0);
            scope.spawn(|| database.write_until(stop));
            database.assert_serves_on("n1");

            drain(&kubectl, "n1");
            database.assert_serves_on("n2");

            // A power cut just after a heartbeat is noticed last.
            let renewed = || kubectl.path(&["--namespace=kube-node-lease", "lease", "n2"], RENEWED);
            let before = renewed();
            until("n2 renews its Lease", || renewed() != before);
            let cut = Instant::now();
            // The driver's thread would keep the host's namespaces alive.
            drop(second_driver);
            second.power_off();
            storage.record_power_cut("n2");
            match fencing {
                Fencing::Manual => _ = kubectl.must(&["taint", "node", "n2", FENCE]),
                Fencing::Automatic => _ = master.sh("echo off >/var/lib/power-n2"),
            }
            database.wait_ready_on("n1");
            until("the database answers", || {
                database.query(["SELECT 1".into()]).0
            });
            println!("it answers {:.1?} after the power cut", cut.elapsed());
            database.assert_serves_on("n1");
            kubectl.prints(&["logs", "db-0"], "automatic recovery in progress");

            master.sh("echo on >/var/lib/power-n2");
            second.power_on();
            let _second_driver = driver(&second);
            kubectl.shows(&["node", "n2"], "{.status.volumesInUse[*]}", "");
            if fencing == Fencing::Manual {
                kubectl.must(&["taint", "node", "n2", &format!("{FENCE}-")]);
            }
            kubectl.shows(&["node", "n2"], "{.spec.taints[*].key}", "");
            drain(&kubectl, "n1");
            database.assert_serves_on("n2");
        });
        let findings = csi::check(&storage.journal());
        assert_eq!((findings.violations, findings.moves), (Vec::new(), 3));
    });
}

/// Drains a node, and uncordons it once the database is scheduled elsewhere.
fn drain(kubectl: &Kubectl, node: &str) {
    kubectl.must(&["drain", node, "--timeout=120s"]);
    let scheduled = r#"{.status.conditions[?(@.type=="PodScheduled")].status}"#;
    kubectl.shows(&["pod", "db-0"], scheduled, "True");
    kubectl.must(&["uncordon", node]);
}

struct Database<'a> {
    kubectl: &'a Kubectl,
    url: String,
    acknowledged: Mutex<BTreeSet<u64>>,
    last_outcome: Mutex<String>,
}

impl<'a> Database<'a> {
    /// Starts it on `n1`. Clients use the node port of the first of `via` that responds.
    fn install(kubectl: &'a Kubectl, storage: &Storage, via: &[&Host]) -> Self {
        storage.create(VOLUME).unwrap();
        kubectl.apply(&objects::driver().to_string());
        kubectl.apply(&objects::volume(VOLUME).to_string());
        kubectl.must(&["cordon", "n2"]);
        kubectl.allow_privileged_pods();
        kubectl.apply(include_str!("needs_postgres.yaml"));
        let ports: Vec<String> = via
            .iter()
            .map(|node| format!("{}:30432", node.address))
            .collect();
        let database = Self {
            kubectl,
            url: format!(
                "postgresql://postgres@{}/?connect_timeout=2",
                ports.join(",")
            ),
            acknowledged: Mutex::default(),
            last_outcome: Mutex::default(),
        };
        database.wait_ready_on("n1");
        kubectl.must(&["uncordon", "n2"]);
        let create = "CREATE TABLE IF NOT EXISTS numbers (id bigint PRIMARY KEY)";
        until("the table exists", || database.query([create.into()]).0);
        database
    }

    fn write_until(&self, stop: Receiver<()>) {
        let mut next = 0;
        while stop.recv_timeout(CONNECTION_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            // psql prints a statement's rows only after its commit.
            let insert = |id| format!("INSERT INTO numbers VALUES ({id}) RETURNING id");
            let (_, ids) = self.query((next..next + ROWS_PER_CONNECTION).map(insert));
            self.acknowledged.lock().unwrap().extend(ids);
            next += ROWS_PER_CONNECTION;
        }
    }

    /// Waits until it takes writes on a node, and asserts that it has all rows that were ever acknowledged.
    #[track_caller]
    fn assert_serves_on(&self, node: &str) {
        self.wait_ready_on(node);
        self.assert_has_all_rows(node);
    }

    /// The same without the API.
    #[track_caller]
    fn assert_has_all_rows(&self, node: &str) {
        let count = || self.acknowledged.lock().unwrap().len();
        let target = count() + ROWS_PER_STEP;
        // The deadline is for progress, since the rate depends on the machine's load.
        while count() < target {
            let before = count();
            until("more rows are acknowledged", || count() > before);
        }
        let acknowledged = self.acknowledged.lock().unwrap().clone();
        let stored = eventually("the rows are read", || {
            let (is_complete, ids) = self.query(["SELECT id FROM numbers".into()]);
            is_complete.then_some(ids)
        });
        assert_eq!(&acknowledged - &stored, BTreeSet::new(), "lost on {node}");
        println!("{node} has all {} acknowledged rows", acknowledged.len());
    }

    #[track_caller]
    fn wait_ready_on(&self, node: &str) {
        let path = "{.spec.nodeName} {.status.containerStatuses[0].ready}";
        self.kubectl.shows_within(
            MOVE_TIMEOUT,
            &["pod", "db-0"],
            path,
            &format!("{node} true"),
        );
    }

    /// Runs statements on one connection. Returns whether all succeeded, and the numbers that they returned.
    fn query(&self, statements: impl IntoIterator<Item = String>) -> (bool, BTreeSet<u64>) {
        let mut psql = Command::new("timeout");
        psql.env_clear().env("PATH", "/usr/bin:/bin");
        psql.args([
            "10",
            "psql",
            "--no-psqlrc",
            "--quiet",
            "--csv",
            "--tuples-only",
        ]);
        psql.arg("--set=ON_ERROR_STOP=1").arg(&self.url);
        psql.args(statements.into_iter().map(|one| format!("--command={one}")));
        let output = psql.output().unwrap();
        self.print_if_changed(format!("{} {}", output.status, text(&output.stderr)));
        let ids = text(&output.stdout)
            .lines()
            .map(|id| id.parse().unwrap())
            .collect();
        (output.status.success(), ids)
    }

    /// After a timeout, the last line tells an unreachable database from a slow one.
    fn print_if_changed(&self, outcome: String) {
        let mut last = self.last_outcome.lock().unwrap();
        if *last != outcome {
            println!("psql: {}", outcome.trim_end());
            *last = outcome;
        }
    }
}
