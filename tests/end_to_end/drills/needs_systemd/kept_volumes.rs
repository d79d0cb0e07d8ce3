//! The directory of a deleted local-path volume: restores reconnect it, and it goes by command, for space and in time.

use std::time::Duration;

use serde_json::json;

use crate::drills::{Host, bed};
use crate::support::until;

const ROOT: &str = "/var/lib/trireme-volumes";
const EXEC: &str = "kubectl --kubeconfig /etc/trireme/admin.kubeconfig -n shop exec db-0 --";
const TIMEOUT: Duration = Duration::from_secs(120);

/// A StatefulSet in the namespace `shop`.
struct Database<'a> {
    master: &'a Host,
    node: &'a Host,
}

impl Database<'_> {
    /// Starts it on an empty volume, writes to that, and returns its name.
    fn create(&self, contents: &str) -> String {
        let kubectl = self.master.kubectl();
        let mounts = json!([{"name": "data", "mountPath": "/data"}]);
        let container =
            json!({"name": "db", "image": "trireme.local/bed:1", "volumeMounts": mounts});
        let set = json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db", "namespace": "shop"},
            "spec": {
                "selector": {"matchLabels": {"app": "db"}},
                "template": {
                    "metadata": {"labels": {"app": "db"}},
                    "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]},
                },
                "volumeClaimTemplates": [{
                    "metadata": {"name": "data"},
                    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}},
                }],
            },
        });
        kubectl.must(&["create", "namespace", "shop"]);
        kubectl.apply(&set.to_string());
        assert_eq!(self.read(), "");
        self.master
            .sh(&format!("{EXEC} sh -c 'echo {contents} >/data/f'"));
        kubectl.path(&["-n", "shop", "pvc", "data-db-0"], "{.spec.volumeName}")
    }

    fn read(&self) -> String {
        self.wait("the database runs", || {
            self.master.succeeds(&format!("{EXEC} true"))
        });
        let command = format!("{EXEC} sh -c '[ ! -e /data/f ] || cat /data/f'");
        self.master.sh(&command).trim().into()
    }

    fn delete(&self, volume: &str) {
        let kubectl = self.master.kubectl();
        kubectl.must(&["delete", "namespace", "shop", "--timeout=120s"]);
        kubectl.is_gone(&format!("pv/{volume}"));
    }

    fn has_directory(&self, volume: &str) -> bool {
        self.node.succeeds(&format!("test -e {ROOT}/{volume}"))
    }

    fn is_listed(&self, volume: &str) -> bool {
        self.master.sh("trireme volume list").contains(volume)
    }

    fn wait(&self, what: &str, is_done: impl Fn() -> bool) {
        seams::wait::blocking::within(TIMEOUT, || is_done().then_some(()).ok_or(what));
    }

    #[track_caller]
    fn restore(&self, flags: &str, expected: &str) {
        let command = format!("trireme backup restore /root/backup {flags} 2>&1");
        let plan = self.master.sh(&command);
        assert!(plan.contains(expected), "{plan}");
    }
}

fn with_database(run: impl FnOnce(&Database)) {
    bed(|hosts| {
        let [master] = hosts.hosts(["m1"]);
        let node = hosts.host_with_disk("n1", "1G");
        master.sh("trireme init --address 10.0.0.1 --start");
        let join = master.sh("trireme token create");
        node.sh(&format!("{} --start", join.trim()));
        run(&Database {
            master: &master,
            node: &node,
        });
    });
}

#[test]
fn restores_reconnect_a_deleted_volume_until_it_is_erased() {
    with_database(|database| {
        let master = database.master;
        let volume = database.create("orders");
        master.sh("trireme backup save /root/backup");
        database.delete(&volume);
        let namesake = database.create("other");
        database.restore("--namespace shop --dry-run", "kept on node n1; NOT bound");
        database.delete(&namesake);

        database.restore("--in-place --yes", "the data that their nodes keep");
        assert_eq!(database.read(), "orders");
        master.sh("trireme backup confirm --yes");
        until("the node lists only the other volume", || {
            !database.is_listed(&volume) && database.is_listed(&namesake)
        });
        master.fails(&format!("trireme volume erase {volume} --yes"));

        database.delete(&volume);
        database.restore("--namespace shop --yes", "kept on node n1; reconnected");
        assert_eq!(database.read(), "orders");

        // The volume stays `Released` while its node is away.
        let kubectl = master.kubectl();
        kubectl.must(&[
            "-n",
            "shop",
            "delete",
            "statefulset/db",
            "--cascade=foreground",
        ]);
        database.node.sh("systemctl stop trireme-node");
        kubectl.must(&["-n", "shop", "delete", "pvc/data-db-0"]);
        kubectl.shows(&["pv", &volume], "{.status.phase}", "Released");
        database.restore("--namespace shop --yes", "kept on node n1; reconnected");
        database.node.sh("systemctl start trireme-node");
        assert_eq!(database.read(), "orders");

        database.delete(&volume);
        master.sh(&format!("trireme volume erase {volume} --yes"));
        assert!(!database.has_directory(&volume) && database.has_directory(&namesake));
        database.restore("--namespace shop --dry-run", "GONE");
        database.restore("--in-place --yes", "WITHOUT THEIR DATA");
        kubectl.prints(&["-n", "shop", "get", "events"], "FailedMount");
        assert!(!database.has_directory(&volume));
    });
}

#[test]
fn a_volume_that_a_restore_in_place_has_passed_over_can_be_reconnected() {
    with_database(|database| {
        let master = database.master;
        master.sh("trireme backup save /root/earlier");
        let volume = database.create("orders");
        master.sh("trireme backup save /root/backup");
        master.sh("trireme backup restore /root/earlier --in-place --yes");
        let kubectl = master.kubectl();
        kubectl.shows(&["pv", &volume], "{.status.phase}", "Released");
        database.restore("--namespace shop --yes", "retained; reconnected");
        assert_eq!(database.read(), "orders");
    });
}

#[test]
fn kept_volumes_go_before_the_disk_runs_short_and_when_their_time_is_over() {
    with_database(|database| {
        let (master, node) = (database.master, database.node);
        let [older, newer] = ["older", "newer"].map(|contents| {
            let volume = database.create(contents);
            node.sh(&format!("fallocate --length 150M {ROOT}/{volume}/large"));
            database.delete(&volume);
            volume
        });
        // This leaves less than every threshold of eviction, at once.
        node.sh(&format!(
            "fallocate --length $(($(df --block-size=1M --output=avail {ROOT} | tail -n 1) - 90))M /var/lib/filler"
        ));
        until("the older one goes", || !database.is_listed(&older));
        assert!(!database.has_directory(&older) && database.has_directory(&newer));
        node.sh("rm /var/lib/filler");

        master.sh("trireme config set backup-history=1s");
        database.wait("the newer one goes", || !database.has_directory(&newer));
        let events = master.kubectl().must(&["get", "events"]);
        assert!(events.contains("running short"), "{events}");
        assert!(!events.contains("HasDiskPressure"), "{events}");
    });
}
