//! kubectl and the console fail when a session or a log is cut, whichever process on its way ends.

use super::cluster::{Cluster, isolated, pod, run_pod};
use crate::needs_kubectl::console::Console;
use crate::support::{Kubectl, Talk, alive, until};

const MASTERS: [&str; 3] = ["master-1", "master-2", "master-3"];
/// Fails once the file in its argument exists. So a session that no fault has cut does not succeed either.
const COMMAND: &str = r#"echo tick; until [ -e "$0" ]; do sleep 0.2; done; exit 3"#;

#[test]
fn no_cut_stream_succeeds() {
    isolated("cut_streams::no_cut_stream_succeeds", |dir| {
        let cluster = Cluster::start(dir, "--masters 3 --nodes 1");
        let ticks = pod("p", "while :; do echo tick; sleep 0.2; done");
        run_pod(&cluster.kubectl, &ticks);
        for transport in TRANSPORTS {
            let exec = |script| start(&cluster.kubectl, transport, &exec(script, "sh"));
            assert_eq!(exec("echo tick").ended().code(), Some(0));
            assert_eq!(exec("echo tick; exit 3").ended().code(), Some(3));
        }

        let assets = tempfile::tempdir().unwrap();
        std::fs::write(assets.path().join("index.html"), "").unwrap();
        let console = Console::start(&dir.join("kubeconfig"), assets.path());
        let log = console.follow("/k8s/api/v1/namespaces/default/pods/p/log?follow=true");
        log.read_to("tick");

        // One of them holds the node's tunnel, and relays for the others.
        for master in MASTERS {
            interrupt(&cluster, master, Some(master), || {
                let pid = cluster.kill(&format!("{master}/pid"));
                until("the master is gone", || !alive(pid));
                cluster.control("start", master);
            });
        }
        assert!(!log.ended().success(), "the console completed a cut log");
        interrupt(&cluster, "shutdown", Some(MASTERS[0]), || {
            cluster.control("stop", MASTERS[0]);
            cluster.control("start", MASTERS[0]);
        });
        interrupt(&cluster, "agent", Some(MASTERS[1]), || {
            let pid = cluster.kill("node-1/pid");
            until("the agent is gone", || !alive(pid));
            cluster.control("start", "node-1");
        });
        interrupt(&cluster, "runtime", None, || {
            cluster.kill("node-1/containerd.pid");
        });
    });
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Transport {
    /// With HTTP/2 for logs.
    WebSocket,
    /// With HTTP/1.1 for logs.
    Spdy,
}

const TRANSPORTS: [Transport; 2] = [Transport::WebSocket, Transport::Spdy];

/// Runs an exec through each master, and an attach and a log through `cut_master`. All must fail after the fault.
fn interrupt(cluster: &Cluster, name: &str, cut_master: Option<&str>, fault: impl FnOnce()) {
    let release = format!("/dev/shm/{name}");
    let mut streams = Vec::new();
    for master in MASTERS {
        let kubectl = cluster.kubectl.with(&["--context", master]);
        until("exec works", || kubectl.succeeds(&exec("true", "sh")));
        let mut commands = vec![exec(COMMAND, &release)];
        if cut_master == Some(master) {
            commands.extend([vec!["attach", "p"], vec!["logs", "--follow", "p"]]);
        }
        for command in commands {
            for transport in TRANSPORTS {
                let what = format!("{} by {transport:?} through {master}", command[0]);
                streams.push((what, start(&kubectl, transport, &command)));
            }
        }
    }
    fault();
    until("the commands are released", || {
        cluster.kubectl.succeeds(&exec(r#": >"$0""#, &release))
    });
    for (what, stream) in streams {
        assert!(!stream.ended().success(), "{name}: {what} succeeded");
    }
}

fn exec<'a>(script: &'a str, argument: &'a str) -> Vec<&'a str> {
    vec!["exec", "p", "--", "sh", "-c", script, argument]
}

/// Returns after the first output.
fn start(kubectl: &Kubectl, transport: Transport, arguments: &[&str]) -> Talk {
    let mut command = kubectl.command(arguments);
    if transport == Transport::Spdy {
        command.env("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", "false");
        command.env("DISABLE_HTTP2", "1");
    }
    let talk = Talk::start(command);
    talk.read_to("tick");
    talk
}
