//! `trireme join` makes a real node of a machine with a runtime, and refuses one without unless it is to be hollow.

use std::fs;
use std::process::{Command, Output};

use super::cluster::{Cluster, READY, isolated, pod};
use crate::support::machine::Machine;
use crate::support::sandbox::system;
use crate::support::{Talk, binary, refused, succeeded, text, trireme, until};

const DENY_INGRESS: &str = "apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: deny}
spec: {podSelector: {}}";

/// `trireme` on the machine of a local cluster's first node.
pub(super) fn on_node(cluster: &Cluster, arguments: &[String]) -> Command {
    let holder = cluster.pid("node-1/holder.pid").unwrap().to_string();
    let mut command = Command::new("nsenter");
    command.args(["--target", &holder, "--mount", "--net", "--uts", "--pid"]);
    command.arg(binary()).args(arguments);
    command
}

/// `trireme reset` refuses while the agent runs, and then removes pods, rules, mounts and credentials.
fn resets(cluster: &Cluster, dir: &str) {
    let reset = || {
        on_node(cluster, &["reset", "--yes", dir].map(String::from))
            .output()
            .unwrap()
    };
    let holder = cluster.pid("node-1/holder.pid").unwrap().to_string();
    let sh = |line: &str| {
        system(
            "nsenter",
            &[
                "--target", &holder, "--mount", "--net", "--pid", "sh", "-c", line,
            ],
        )
    };
    let traces = "ctr --namespace k8s.io containers list --quiet; nft list tables | grep trireme; ip -br link | grep trireme
        ip -br address show lo | grep 10.96; grep kubelet/pods /proc/mounts; ls -A /var/lib/kubelet/pods; true";
    assert!(sh(traces).contains("trireme-proxy"));
    assert!(sh(traces).contains("trireme-policy"));
    let error = failure(&reset());
    let (_, pid) = error.split_once("still running as process ").unwrap();
    sh(&format!("kill {}", pid.split_once(':').unwrap().0));
    until("the node is reset", || reset().status.success());
    assert_eq!(sh(traces), "");
    assert!(text(&reset().stdout).contains("nothing to reset"));
}

fn failure(output: &Output) -> String {
    assert!(!output.status.success(), "{}", text(&output.stdout));
    text(&output.stderr)
}

#[test]
fn a_joined_machine_runs_pods() {
    isolated("joining::a_joined_machine_runs_pods", |dir| {
        let master = Machine::new(dir, "master", "192.0.2.1");
        let _server = master.start_master(&master.must(&["init".into()]));
        // A local cluster supplies the machine, with containerd and images.
        let options = "--masters 1 --nodes 1 --port-base 3000";
        let lender = Cluster::start(&dir.join("lender"), options);
        let kubectl = master.is_served();
        let invitation = master.invite(&[]);
        let join = |name: &str| {
            let dir = format!("--dir={}", dir.join(name).display());
            [invitation.clone(), vec![dir, format!("--name={name}")]].concat()
        };
        let file = |path: &str| fs::read_to_string(dir.join(path)).unwrap();

        let error = failure(&on_node(&lender, &join("real")).output().unwrap());
        assert!(error.contains("port 10250"), "{error}");
        lender.control("stop", "node-1");
        succeeded("join", &on_node(&lender, &join("real")).output().unwrap());
        assert!(!file("real/trireme-node.service").contains("\nProtect"));
        let lent = file("lender/node-1/node.yaml");
        let (_, cgroup) = lent.split_once("cgroup-root: ").unwrap();
        let start = [
            "node".into(),
            format!("--config={}", dir.join("real/node.yaml").display()),
            format!("--cgroup-root={}", cgroup.lines().next().unwrap()),
            "--eviction-hard=memory.available<100Mi".into(),
        ];
        let _agent = Talk::start(on_node(&lender, &start));
        kubectl.shows(&["node", "real"], READY, "True");
        kubectl.prints(&["get", "serviceaccounts"], "default");
        kubectl.apply(DENY_INGRESS);
        kubectl.apply(&pod("greeter", "echo hello; exec sleep 3600").to_string());
        kubectl.prints(&["logs", "greeter"], "hello");
        super::monitoring::the_client_certificate_expires_soon(&kubectl, "real");
        // A second agent cannot have the port, and must not pretend to run.
        let error = failure(&on_node(&lender, &start).output().unwrap());
        assert!(error.contains("10250"), "{error}");
        resets(&lender, &format!("--dir={}", dir.join("real").display()));
        // While `nsenter` is still there to reap the agent: a zombie would keep the holder from exiting.
        drop(lender);

        // The test's own machine has no runtime.
        system("mount", &["-t", "tmpfs", "tmpfs", "/run"]);
        let endpoint = "--container-runtime-endpoint=/run/containerd/containerd.sock";
        let error = refused(&[join("hollow"), vec![endpoint.into()]].concat());
        assert!(error.contains("apt-get install containerd"), "{error}");
        system("mount", &["--bind", "/dev/null", "/proc/sys/kernel/panic"]);
        let protect = "--node-set=protect-kernel-defaults=true";
        let error = refused(&[join("hollow"), vec![endpoint.into(), protect.into()]].concat());
        assert!(error.contains("kernel flag: kernel/panic,"), "{error}");
        let error = refused(&join("hollow"));
        assert!(error.contains("no container runtime"), "{error}");
        assert!(!dir.join("hollow").exists());
        let output = trireme(&join("hollow")).arg("--hollow").output().unwrap();
        assert!(succeeded("join", &output).contains("as a hollow node"));
        assert!(!file("hollow/node.yaml").contains("container-runtime-endpoint"));
    });
}
