//! The binary as `etcd` and `kube-apiserver`, with the command lines of controller-runtime and kwokctl.

mod access;
mod settings;

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use deploy::pki::{Authority, Request, Usage};
use nix::sys::signal::Signal;

use crate::support::{Kubectl, Talk, binary, must, port_base, refused, succeeded, trireme, until};

/// A directory with the assets and certificates, in which the programs run.
struct Environment {
    dir: tempfile::TempDir,
    ports: [u16; 3],
}

impl Environment {
    fn new() -> Environment {
        let (dir, base) = (tempfile::tempdir().unwrap(), port_base());
        must(&["envtest", "--dir", dir.path().to_str().unwrap()]);
        let authority = Authority::open_or_create(dir.path(), "ca", "test").unwrap();
        let request = Request {
            names: vec!["127.0.0.1".into()],
            usage: Usage::Peer,
            ..Request::client("admin", "system:masters")
        };
        authority.ensure(dir.path(), "apiserver", &request).unwrap();
        Environment {
            dir,
            ports: [base, base + 1, base + 2],
        }
    }

    fn command(&self, line: &str) -> Command {
        let mut words = line.split_whitespace();
        let mut command = Command::new(self.dir.path().join(words.next().unwrap()));
        // A variable of the user's CI, which the roles would reject.
        command
            .args(words)
            .current_dir(&self.dir)
            .env("TRIREME_VERSION", "1");
        command
    }

    fn output(&self, line: &str) -> String {
        succeeded(line, &self.command(line).output().unwrap())
    }

    /// Starts both servers and waits for `/healthz`. `trusted` verifies the serving certificate.
    fn start(&self, etcd: &str, api: &str, trusted: &str) -> ([Talk; 2], Kubectl) {
        let [client, _, secure] = self.ports;
        let etcd = Talk::start(self.command(&format!("etcd {etcd}")));
        let api = Talk::start(self.command(&format!(
            "kube-apiserver {api} --allow-privileged=true --bind-address=127.0.0.1 --secure-port={secure} \
             --etcd-servers=http://127.0.0.1:{client} --client-ca-file=ca.crt --service-account-issuer=https://a/ \
             --service-account-key-file=ca.crt --service-account-signing-key-file=ca.key"
        )));
        let dir = self.dir.path().display();
        let kubectl = Kubectl::of(self.dir.path().join("kubeconfig")).with(&[
            &format!("--server=https://127.0.0.1:{secure}"),
            &format!("--certificate-authority={dir}/{trusted}"),
            &format!("--client-certificate={dir}/apiserver.crt"),
            &format!("--client-key={dir}/apiserver.key"),
        ]);
        until("the API is healthy", || {
            kubectl.succeeds(&["get", "--raw", "/healthz"])
        });
        ([api, etcd], kubectl)
    }
}

fn stop(servers: [Talk; 2]) {
    for server in servers {
        assert!(server.end(Signal::SIGTERM).success());
    }
}

#[test]
fn controller_runtime_gets_a_small_environment_that_restarts() {
    let environment = Environment::new();
    assert!(
        !environment
            .output("kube-apiserver --help")
            .contains("--insecure-port")
    );
    environment.output("kubectl version --client");
    let url = format!("http://127.0.0.1:{}", environment.ports[0]);
    let etcd = format!(
        "--advertise-client-urls={url} --listen-client-urls={url} --listen-peer-urls=http://localhost:0 \
         --data-dir=data --unsafe-no-fsync=true"
    );
    // `Configure().Append` repeats a flag.
    let api = "--authorization-mode=RBAC --disable-admission-plugins=ServiceAccount --cert-dir=. \
               --disable-admission-plugins=Priority --service-cluster-ip-range=10.0.0.0/24";
    let (servers, kubectl) = environment.start(&etcd, api, "ca.crt");
    kubectl.must(&["run", "a", "--image=a"]);
    stop(servers);

    let api = format!("{api} --cert-dir=empty --watch-cache --request-timeout=2m");
    let (servers, kubectl) = environment.start(&etcd, &api, "empty/apiserver.crt");
    kubectl.must(&["get", "pod", "a"]);
    stop(servers);
    let data = environment.dir.path().join("data");
    let usage = succeeded(
        "du",
        &Command::new("du").arg("-sm").arg(&data).output().unwrap(),
    );
    let mebibytes: u32 = usage.split_whitespace().next().unwrap().parse().unwrap();
    assert!(mebibytes < 20, "{usage}");
    assert!(
        !data.with_extension("member").exists(),
        "envtest removes only the data directory"
    );
}

#[test]
fn the_assets_select_the_minor() {
    let environment = Environment::new();
    let dir = environment.dir.path().to_str().unwrap();
    let url = format!("http://127.0.0.1:{}", environment.ports[0]);
    assert!(refused(&["envtest", "--dir", dir, "--emulated-version=1.35"]).contains("not 1.35"));
    for (flags, minor) in [(&["--emulated-version=1.36"][..], "36"), (&[], "37")] {
        must(&[&["envtest", "--dir", dir], flags].concat());
        let etcd = format!(
            "--advertise-client-urls={url} --listen-client-urls={url} --listen-peer-urls=http://localhost:0 --data-dir={minor}"
        );
        let (servers, kubectl) = environment.start(&etcd, "--cert-dir=.", "ca.crt");
        let version = kubectl.must(&["get", "--raw=/version"]);
        let version: serde_json::Value = serde_json::from_str(&version).unwrap();
        assert_eq!(version["emulationMinor"], minor);
        stop(servers);
    }
}

#[test]
fn kwokctl_gets_versions_and_a_store_on_loopback() {
    let environment = Environment::new();
    assert!(
        environment
            .output("etcd --version")
            .starts_with("etcd Version: 3.")
    );
    assert!(
        environment
            .output("kube-apiserver --version")
            .starts_with("Kubernetes v1.")
    );
    let [client, peer, _] = environment
        .ports
        .map(|port| format!("http://0.0.0.0:{port}"));
    let etcd = format!(
        "--name=node0 --initial-advertise-peer-urls={peer} --listen-peer-urls={peer} --initial-cluster=node0={peer} \
         --advertise-client-urls={client} --listen-client-urls={client} --auto-compaction-retention=1 \
         --quota-backend-bytes=8589934592"
    );
    let api = "--etcd-prefix=/registry --endpoint-reconciler-type=none --admission-control= \
               --max-requests-inflight=0 --max-mutating-requests-inflight=0 --enable-priority-and-fairness=false \
               --tls-cert-file=apiserver.crt --tls-private-key-file=apiserver.key --authorization-mode=Node,RBAC \
               --requestheader-client-ca-file=ca.crt --requestheader-allowed-names=kwok-ca";
    let (servers, kubectl) = environment.start(&etcd, api, "ca.crt");
    kubectl.must(&["run", "a", "--image=a", "--namespace=missing"]);
    // Unlike an administrator, this user needs a seat.
    kubectl.must(&["--as=user", "get", "--raw", "/api"]);
    assert!(TcpStream::connect(("127.0.0.2", environment.ports[0])).is_err());
    assert!(environment.dir.path().join("node0.etcd").is_dir());
    stop(servers);
}

#[test]
fn assets_follow_the_binary_and_replace_nothing_else() {
    let home = tempfile::tempdir().unwrap();
    let program = Path::new(binary()).canonicalize().unwrap();
    let concurrently = |cache: &Path| {
        let mut command = trireme(&["envtest"]);
        command
            .env("XDG_CACHE_HOME", cache)
            .env("TMPDIR", home.path())
            .stdout(Stdio::piped());
        [(); 4].map(|()| command.spawn().unwrap()).map(|child| {
            let dir =
                PathBuf::from(succeeded("envtest", &child.wait_with_output().unwrap()).trim());
            assert_eq!(dir.join("etcd").canonicalize().unwrap(), program);
            dir
        })
    };
    let dirs = concurrently(home.path());
    let dir = &dirs[0];
    assert!(dirs.iter().all(|other| other == dir), "{dirs:?}");
    fs::remove_file(dir.join(".trireme")).unwrap();
    symlink("moved", dir.join(".trireme")).unwrap();
    assert_eq!(concurrently(home.path()), dirs);

    let real = dir.join("kube-apiserver");
    fs::remove_file(&real).unwrap();
    fs::write(&real, "real").unwrap();
    let error = refused(&["envtest", "--dir", dir.to_str().unwrap()]);
    assert!(error.contains("kube-apiserver exists"), "{error}");
    // A cache that cannot be created.
    concurrently(&real);
    assert_eq!(fs::read_to_string(real).unwrap(), "real");
}
