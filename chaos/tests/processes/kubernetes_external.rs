//! `--kubeconfig`: runs on a cluster that the tool did not start, Trireme or stock Kubernetes.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use chaos::checkers::Verdict;
use chaos::kubernetes::cluster::{Cluster, Plan};
use chaos::kubernetes::request::Request;
use chaos::kubernetes::resource::{self, NAMESPACES};
use chaos::kubernetes::servers::Servers;
use seams::Seams;
use serde_json::json;
use tokio::runtime::Runtime;

use crate::harness::{Run, kubernetes, trireme, until};

fn on(kubeconfig: &Path, seconds: u32) -> Run {
    kubernetes(seconds, 1).with(&["--kubeconfig", kubeconfig.to_str().unwrap()])
}

/// The namespaces that runs have created and not removed.
fn namespaces_of_runs(runtime: &Runtime, servers: &Servers) -> usize {
    let request = Request::list(NAMESPACES, "");
    let list = runtime.block_on(servers.retry(&request, Duration::from_secs(60)));
    let list = list.into_result().unwrap();
    let names = resource::items(&list).iter().map(resource::name);
    names
        .filter(|name| name.starts_with("trireme-chaos"))
        .count()
}

#[test]
fn a_run_stays_in_its_namespace_and_removes_it_also_after_an_interrupt() {
    let (dir, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let mut plan = Plan::new(trireme(), dir.path());
    (plan.masters, plan.hollow_nodes) = (1, 0);
    let cluster = runtime.block_on(Cluster::start(plan)).unwrap();
    let namespaces = || namespaces_of_runs(&runtime, cluster.api().unwrap());
    let journal = dir.path().join("journal");
    let journaled = || fs::read_to_string(&journal).unwrap_or_default();
    let with_fault = |seconds: u32, fault: &str| {
        on(&cluster.kubeconfig(), seconds)
            .with(&["--workloads", "append", "--fault-seconds", "1"])
            .with(&["--rate", "50", "--fault-command", fault])
            .with(&["--heal-command", r#"echo heal >>"$JOURNAL""#])
            .env("JOURNAL", &journal)
    };

    with_fault(1, r#"echo fault >>"$JOURNAL""#)
        .outcome()
        .must_have_no_violation()
        .must_say("process", Verdict::Valid, "")
        .must_say("oracle", Verdict::Valid, "")
        .must_say("liveness", Verdict::Valid, "")
        .must_have_met(&["command-1"]);
    assert_eq!((&*journaled(), namespaces()), ("fault\nheal\n", 0));

    let run = with_fault(3600, r#"echo stuck >>"$JOURNAL"; sleep 3600"#).start();
    until("the fault has begun", || journaled().ends_with("stuck\n"));
    assert_eq!(namespaces(), 1);
    run.interrupt();
    run.outcome().must_exit(130, "removing the namespace");
    assert!(journaled().ends_with("stuck\nheal\n"));
    assert_eq!(namespaces(), 0);

    let manifest = dir.path().join("elsewhere.json");
    let metadata = json!({"name": "a", "namespace": "kube-system"});
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
    fs::write(&manifest, object.to_string()).unwrap();
    on(&cluster.kubeconfig(), 1)
        .with(&["--manifests", manifest.to_str().unwrap()])
        .outcome()
        .must_exit(3, "stays in its own namespace");
    assert_eq!(namespaces(), 0);
}

/// Starts and kills etcd and stock API servers: `sh stock.sh start|kill etcd|PORT`.
const STOCK: &str = r#"
set -eu
cd "$(dirname "$0")"
. ./ports
case "$1 $2" in
"kill "*)
    pid=$(cat "$2.pid")
    rm "$2.pid"
    kill -9 "$pid"
    exit
    ;;
"start etcd")
    etcd --data-dir etcd --listen-client-urls "$client" --advertise-client-urls "$client" \
        --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" --initial-cluster "default=$peer" \
        >>etcd.log 2>&1 &
    ;;
*)
    "$KUBE_APISERVER" --etcd-servers "$client" --bind-address 127.0.0.1 --secure-port "$2" --cert-dir "$2" \
        --advertise-address 127.0.0.1 --endpoint-reconciler-type none --service-cluster-ip-range 10.96.0.0/16 \
        --authorization-mode RBAC --token-auth-file tokens.csv --service-account-issuer https://kubernetes.default.svc \
        --service-account-key-file tokens.pub --service-account-signing-key-file tokens.key >>"$2.log" 2>&1 &
    ;;
esac
echo $! >"$2.pid"
"#;

/// Kills the processes when the test ends.
struct Stock {
    dir: tempfile::TempDir,
    processes: Vec<String>,
}

impl Stock {
    fn command(&self, verb: &str, process: &str) -> String {
        format!(
            "sh '{}/stock.sh' {verb} {process}",
            self.dir.path().display()
        )
    }

    fn all(&self, verb: &str) {
        for process in &self.processes {
            let command = self.command(verb, process);
            Command::new("sh").args(["-c", &command]).status().unwrap();
        }
    }
}

impl Drop for Stock {
    fn drop(&mut self) {
        self.all("kill");
    }
}

/// The control: checkers that find fault with stock Kubernetes are probably wrong.
#[test]
#[ignore = "two minutes: make soak"]
fn soak_needs_etcd_server_needs_kube_apiserver_stock_kubernetes_gives_no_false_alarm() {
    let base = seams::reserve_ports(4).unwrap();
    let [client, peer, first, second] = [0, 1, 2, 3].map(|offset| base + offset);
    let stock = Stock {
        dir: tempfile::tempdir().unwrap(),
        processes: vec!["etcd".into(), first.to_string(), second.to_string()],
    };
    let urls = [first, second].map(|port| format!("https://127.0.0.1:{port}"));
    let key = rcgen::KeyPair::generate().unwrap();
    // Each server signs its own certificate.
    let kubeconfig = json!({
        "current-context": "stock",
        "contexts": [{"name": "stock", "context": {"cluster": "stock", "user": "admin"}}],
        "clusters": [{"name": "stock", "cluster": {"server": urls[0], "insecure-skip-tls-verify": true}}],
        "users": [{"name": "admin", "user": {"token": "secret"}}],
    });
    for (name, text) in [
        ("stock.sh", STOCK.to_owned()),
        (
            "ports",
            format!("client=http://127.0.0.1:{client} peer=http://127.0.0.1:{peer}\n"),
        ),
        ("tokens.csv", "secret,admin,1,system:masters\n".to_owned()),
        ("tokens.key", key.serialize_pem()),
        ("tokens.pub", key.public_key_pem()),
        ("kubeconfig", kubeconfig.to_string()),
    ] {
        fs::write(stock.dir.path().join(name), text).unwrap();
    }
    stock.all("start");
    let (runtime, seams) = (Runtime::new().unwrap(), Seams::real());
    let (_entered, tasks) = (runtime.enter(), seams.tasks());
    let kubeconfig = stock.dir.path().join("kubeconfig");
    let servers = Servers::from_kubeconfig(&kubeconfig, None, &urls, &seams, &tasks).unwrap();
    let ready = Request::raw("/readyz");
    until("both servers are ready", || {
        (0..urls.len()).all(|server| runtime.block_on(servers.send(server, &ready)).is_ok())
    });

    let mut run = on(&kubeconfig, 60).with(&["--server", &urls.join(",")]);
    for process in &stock.processes {
        let (kill, start) = (
            stock.command("kill", process),
            stock.command("start", process),
        );
        run = run.with(&["--fault-command", &kill, "--heal-command", &start]);
    }
    let outcome = run.must_be_valid();
    println!(
        "{}",
        fs::read_to_string(outcome.out().join("verdict.json")).unwrap()
    );
    assert_eq!(namespaces_of_runs(&runtime, &servers), 0);
}
