//! A real node's containers outlive the loss of the control plane and its restore at another address and in place.

use std::fs;

use nix::sys::signal::Signal;

use super::cluster::{Cluster, READY, isolated, pod};
use super::joining::on_node;
use crate::support::machine::Machine;
use crate::support::{Talk, must, signal, succeeded};

#[test]
#[ignore = "starts three masters and a real node"]
fn soak_pods_keep_running_through_a_restore() {
    isolated(
        "restoring::soak_pods_keep_running_through_a_restore",
        |dir| {
            let old = Machine::new(dir, "old", "192.0.2.1");
            let server = old.start(&old.must(&["init".into()]));
            // A local cluster supplies the machine, with containerd and images.
            let lender = Cluster::start(
                &dir.join("lender"),
                "--masters 1 --nodes 1 --port-base 3000",
            );
            lender.control("stop", "node-1");
            let kubectl = old.is_served();
            let on_node = |arguments: &[String]| on_node(&lender, arguments);
            let node = dir.join("node").display().to_string();
            let join = [
                old.invite(&[]),
                vec![format!("--dir={node}"), "--name=real".into()],
            ];
            succeeded("join", &on_node(&join.concat()).output().unwrap());
            let lent = fs::read_to_string(dir.join("lender/node-1/node.yaml")).unwrap();
            let (_, cgroup) = lent.split_once("cgroup-root: ").unwrap();
            let start = [
                "node".into(),
                format!("--config={node}/node.yaml"),
                format!("--cgroup-root={}", cgroup.lines().next().unwrap()),
                "--eviction-hard=memory.available<100Mi".into(),
            ];
            let agent = Talk::start(on_node(&start));
            kubectl.shows(&["node", "real"], READY, "True");
            kubectl.prints(&["get", "serviceaccounts"], "default");
            kubectl.apply(&pod("kept", "exec sleep 3600").to_string());
            kubectl.shows(&["pod", "kept"], READY, "True");
            // The backup has the status from before the container's restart.
            kubectl.apply(&pod("restarted", "until [ -e /end ]; do sleep 1; done").to_string());
            kubectl.apply(&pod("deleted", "exec sleep 3600").to_string());
            kubectl.shows(&["pod", "restarted"], READY, "True");
            kubectl.shows(&["pod", "deleted"], READY, "True");
            let container = "{.status.containerStatuses[0]['containerID','restartCount']}";
            let before = kubectl.path(&["pod", "kept"], container);
            let backup = dir.join("monday.backup").display().to_string();
            must(&["backup", "save", &backup, "--dir", &old.file("")]);
            server.end(Signal::SIGKILL);

            let new = Machine::new(dir, "new", "192.0.2.2");
            let secret = old.file("pki/backup.secret");
            let restore = ["backup", "restore", &backup, "--secret-file", &secret];
            let _server = new.start(&new.must(&restore.map(String::from)));
            let kubectl = new.is_served();
            let kubeconfig = format!("--kubeconfig={node}/node.kubeconfig");
            let reconnect = ["reconnect", "https://192.0.2.2:6443", &kubeconfig].map(String::from);
            succeeded("reconnect", &on_node(&reconnect).output().unwrap());
            // `nsenter` passes on no signal.
            let children = format!("/proc/{0}/task/{0}/children", agent.pid());
            let child = fs::read_to_string(children).unwrap();
            signal(child.trim().parse().unwrap(), Signal::SIGTERM);
            assert!(agent.ended().success());
            let _agent = Talk::start(on_node(&start));

            kubectl.apply(&pod("later", "echo hello; exec sleep 3600").to_string());
            kubectl.prints(&["logs", "later"], "hello");
            assert_eq!(
                kubectl
                    .must(&["exec", "kept", "--", "echo", "alive"])
                    .trim(),
                "alive"
            );
            assert_eq!(kubectl.path(&["pod", "kept"], container), before);

            let restarts = "{.status.containerStatuses[0].restartCount}";
            kubectl.succeeds(&["exec", "restarted", "--", "touch", "/end"]);
            kubectl.shows(&["pod", "restarted"], restarts, "1");
            kubectl.must(&["delete", "pod", "deleted", "--grace-period=1"]);
            must(&[
                "backup",
                "restore",
                &backup,
                "--in-place",
                "--yes",
                "--dir",
                &new.file(""),
            ]);
            let kubectl = new.is_served();
            assert!(
                kubectl
                    .refused(&["get", "pod", "later"])
                    .contains("NotFound")
            );
            kubectl.apply(&pod("last", "echo again; exec sleep 3600").to_string());
            kubectl.prints(&["logs", "last"], "again");
            kubectl.shows(&["pod", "restarted"], restarts, "1");
            kubectl.prints(&["exec", "deleted", "--", "echo", "back"], "back");
            kubectl.prints(&["exec", "kept", "--", "echo", "alive"], "alive");
            assert_eq!(kubectl.path(&["pod", "kept"], container), before);
            // While `nsenter` is still there to reap the agent: a zombie would keep the holder from exiting.
            drop(lender);
        },
    );
}
