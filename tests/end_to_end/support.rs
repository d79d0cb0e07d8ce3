//! Clusters, members and etcdctl as child processes that end with the test.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output, Stdio};
use std::sync::LazyLock;
use std::thread;
use std::time::Duration;

use harness::{DevCluster, Process, Service};
use nix::sys::signal::Signal;

pub(crate) mod hogs;
pub(crate) mod machine;
pub(crate) mod monitoring;
pub(crate) mod sandbox;
pub(crate) mod sink;
pub(crate) mod stories;

pub(crate) use seams::wait::blocking::{TIMEOUT as BOUND, eventually, until};

/// A command in the background may be as long as a rolling upgrade.
const EXIT_TIMEOUT: Duration = Duration::from_secs(600);

/// The path of the binary under test: the one in `RELEASE_DIR`, which `make soak` sets, or else that of this build.
pub(crate) fn binary() -> &'static str {
    static PATH: LazyLock<String> = LazyLock::new(|| match std::env::var("RELEASE_DIR") {
        Ok(dir) => format!("{dir}/trireme"),
        Err(_) => env!("CARGO_BIN_EXE_trireme").into(),
    });
    &PATH
}

/// The path of a release's binary. The first call builds it, and so must come before a sandbox without a network.
pub(crate) fn old_release(commit: &str) -> String {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/old-release.sh");
    let path = sandbox::system(script, &[commit]);
    assert!(!path.is_empty(), "the history lacks {commit}");
    path.trim().into()
}

/// The binary with arguments, and no settings from this process's environment.
pub(crate) fn trireme<S: AsRef<str>>(arguments: &[S]) -> Command {
    let mut command = Command::new(binary());
    for (name, _) in std::env::vars_os() {
        let name = name.to_string_lossy().into_owned();
        if name.starts_with("TRIREME_") || name.starts_with("ETCDCTL_") {
            command.env_remove(name);
        }
    }
    // The default on a small machine, a single worker for the store, would hide races and blocking calls.
    command.env("TOKIO_WORKER_THREADS", "8");
    command.args(arguments.iter().map(AsRef::as_ref));
    command
}

/// Runs a command of the binary that must succeed; yields what it printed.
#[track_caller]
pub(crate) fn must<S: AsRef<str> + std::fmt::Debug>(arguments: &[S]) -> String {
    succeeded(
        &format!("trireme {arguments:?}"),
        &trireme(arguments).output().unwrap(),
    )
}

/// Runs a command of the binary that must fail; yields its complaint.
#[track_caller]
pub(crate) fn refused<S: AsRef<str> + std::fmt::Debug>(arguments: &[S]) -> String {
    let output = trireme(arguments).stdin(Stdio::null()).output().unwrap();
    assert!(
        !output.status.success(),
        "trireme {arguments:?} succeeds: {}",
        text(&output.stdout)
    );
    text(&output.stderr)
}

#[track_caller]
pub(crate) fn succeeded(what: &str, output: &Output) -> String {
    let (out, err) = (text(&output.stdout), text(&output.stderr));
    assert!(
        output.status.success(),
        "{what}: {}\n{out}{err}",
        output.status
    );
    out
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

pub(crate) fn signal(pid: u32, signal: Signal) {
    harness::signal(pid, signal).unwrap();
}

pub(crate) fn alive(pid: u32) -> bool {
    harness::signal(pid, None).is_ok()
}

/// The first of the ports that six masters take.
pub(crate) fn port_base() -> u16 {
    seams::reserve_ports(70).unwrap()
}

/// A child process whose output is read line by line; dropping it kills it.
pub(crate) struct Talk(Process);

impl Talk {
    pub(crate) fn start(mut command: Command) -> Talk {
        Talk(Process::spawn(command.stdout(Stdio::piped())).unwrap())
    }

    /// The next line, which must come within the bound.
    #[track_caller]
    pub(crate) fn line(&self) -> String {
        self.0.line(BOUND).expect("a line within the bound")
    }

    /// Reads on to a line with this text; yields all lines up to it.
    #[track_caller]
    pub(crate) fn read_to(&self, wanted: &str) -> Vec<String> {
        let mut read = Vec::new();
        while !read
            .last()
            .is_some_and(|line: &String| line.contains(wanted))
        {
            match self.0.line(BOUND) {
                Some(line) => read.push(line),
                None => panic!("no line with `{wanted}` but {read:#?}"),
            }
        }
        read
    }

    /// Signals it and waits for its end.
    pub(crate) fn end(self, with: Signal) -> ExitStatus {
        self.0.end(with, EXIT_TIMEOUT).unwrap()
    }

    /// Waits for its end.
    pub(crate) fn ended(self) -> ExitStatus {
        self.0.wait(EXIT_TIMEOUT).unwrap()
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.pid()
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.0.status().is_none()
    }
}

/// A cluster under `trireme dev`.
pub(crate) struct Dev {
    pub(crate) dir: PathBuf,
    cluster: DevCluster,
}

impl Dev {
    /// Runs `trireme dev` and waits for its line `ready`.
    #[track_caller]
    pub(crate) fn start(dir: &Path, options: &[&str]) -> Dev {
        Dev::run(dir, &[&["--store-only"], options].concat())
    }

    /// A new cluster of three masters, API servers included.
    pub(crate) fn of_masters(dir: &Path) -> Dev {
        Dev::of_masters_with(dir, &[])
    }

    /// A new cluster of three masters where nobody acts on what is written, but that namespaces get
    /// the account without which there are no pods. Clients are sent elsewhere as often as can be.
    pub(crate) fn of_apis(dir: &Path) -> Dev {
        let controllers = "controllers=serviceaccount-controller";
        Dev::of_masters_with(dir, &["--set", "goaway-chance=0.02", "--set", controllers])
    }

    /// A new cluster of three masters and hollow nodes, which are ready.
    pub(crate) fn with_nodes(dir: &Path, nodes: u32) -> Dev {
        let nodes = nodes.to_string();
        // Grace periods are long, and pods that ended at once would hide how they do.
        let stop = "pod-stop-after=1s";
        let dev = Dev::of_masters_with(dir, &["--hollow", &nodes, "--node-set", stop]);
        let kubectl = dev.kubectl();
        let is_ready = r#"{.items[*].status.conditions[?(@.type=="Ready")].status}"#;
        let wanted = vec!["True"; nodes.parse().unwrap()].join(" ");
        kubectl.shows(&["nodes"], is_ready, &wanted);
        dev
    }

    /// A new cluster of three masters and hollow nodes, where controllers are somebody else's business.
    pub(crate) fn without_controllers(dir: &Path, nodes: u32) -> Dev {
        let (nodes, setting) = (nodes.to_string(), "enable-controllers=false");
        Dev::of_masters_with(dir, &["--hollow", &nodes, "--set", setting])
    }

    fn of_masters_with(dir: &Path, options: &[&str]) -> Dev {
        let base = port_base().to_string();
        Dev::run(
            dir,
            &[&["--masters", "3", "--port-base", &base], options].concat(),
        )
    }

    /// Runs `trireme dev` with exactly these options.
    pub(crate) fn run(dir: &Path, options: &[&str]) -> Dev {
        let command = trireme(&[&["dev"], options].concat());
        Dev {
            dir: dir.to_path_buf(),
            cluster: DevCluster::start(command, dir, BOUND).unwrap(),
        }
    }

    /// A new cluster of three members over mTLS, with its port base.
    pub(crate) fn of_three(dir: &Path) -> (Dev, u16) {
        let base = port_base();
        (
            Dev::start(dir, &["--masters", "3", "--port-base", &base.to_string()]),
            base,
        )
    }

    pub(crate) fn data(&self) -> &str {
        self.dir.to_str().unwrap()
    }

    pub(crate) fn supervisor(&self) -> u32 {
        self.cluster.supervisor().pid()
    }

    pub(crate) fn pid(&self, master: u16) -> Option<u32> {
        self.cluster.pid(master)
    }

    /// etcdctl with the variables that the cluster wrote for it.
    pub(crate) fn etcdctl(&self) -> Etcdctl {
        Etcdctl::of_dir(&self.dir)
    }

    /// kubectl with the file that the cluster wrote for it.
    pub(crate) fn kubectl(&self) -> Kubectl {
        Kubectl::of(self.dir.join("kubeconfig"))
    }

    /// Kills a master at once.
    pub(crate) fn kill(&self, master: u16) {
        self.cluster.signal(master, Signal::SIGKILL).unwrap();
    }

    /// Ends it as a service manager would.
    #[track_caller]
    pub(crate) fn stop(self) {
        let status = self.cluster.supervisor().end(Signal::SIGTERM, EXIT_TIMEOUT);
        assert!(status.unwrap().success(), "a graceful stop");
    }

    /// Ends it as Ctrl-C would.
    #[track_caller]
    pub(crate) fn interrupt(self) {
        let status = self.cluster.supervisor().end(Signal::SIGINT, EXIT_TIMEOUT);
        assert!(status.unwrap().success(), "a graceful stop");
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        // A graceful stop would only slow the test down.
        self.cluster.supervisor().kill();
    }
}

/// kubectl, aimed at a cluster.
#[derive(Clone)]
pub(crate) struct Kubectl {
    kubeconfig: PathBuf,
    options: Vec<String>,
}

impl Kubectl {
    pub(crate) fn of(kubeconfig: PathBuf) -> Kubectl {
        Kubectl {
            kubeconfig,
            options: Vec::new(),
        }
    }

    /// The same with further options, such as `--context=master-2`.
    pub(crate) fn with(&self, options: &[&str]) -> Kubectl {
        let mut other = self.clone();
        other
            .options
            .extend(options.iter().map(ToString::to_string));
        other
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("kubectl");
        command.env("KUBECONFIG", &self.kubeconfig);
        // What it remembers of other clusters at the same address must not matter.
        command
            .arg("--cache-dir")
            .arg(self.kubeconfig.with_file_name("kubectl-cache"));
        command
            .args(&self.options)
            .args(arguments)
            .stdin(Stdio::null());
        command
    }

    #[track_caller]
    pub(crate) fn must(&self, arguments: &[&str]) -> String {
        let output = self.command(arguments).output().unwrap();
        succeeded(&format!("kubectl {arguments:?}"), &output)
    }

    pub(crate) fn succeeds(&self, arguments: &[&str]) -> bool {
        self.command(arguments).output().unwrap().status.success()
    }

    /// Runs what must fail; yields the error.
    #[track_caller]
    pub(crate) fn refused(&self, arguments: &[&str]) -> String {
        refused_output(&self.command(arguments).output().unwrap())
    }

    /// Lifts Pod Security in the namespace `default`, for pods that use their host.
    #[track_caller]
    pub(crate) fn allow_privileged_pods(&self) {
        let label = "pod-security.kubernetes.io/enforce=privileged";
        until("the namespace is labelled", || {
            self.succeeds(&["label", "--overwrite", "namespace", "default", label])
        });
    }

    /// Runs it with a manifest on its standard input.
    #[track_caller]
    pub(crate) fn feed(&self, arguments: &[&str], manifest: &str) -> String {
        succeeded(
            &format!("kubectl {arguments:?}"),
            &fed(self.command(arguments), manifest),
        )
    }

    /// Runs with a manifest what must fail; yields the error.
    #[track_caller]
    pub(crate) fn feed_refused(&self, arguments: &[&str], manifest: &str) -> String {
        refused_output(&fed(self.command(arguments), manifest))
    }

    /// What a JSONPath yields of an object.
    #[track_caller]
    pub(crate) fn path(&self, what: &[&str], path: &str) -> String {
        let output = format!("-ojsonpath={path}");
        self.must(&[&["get"], what, &[&output]].concat())
    }
}

/// Runs a command with text on its standard input.
fn fed(mut command: Command, input: &str) -> Output {
    command.stdin(Stdio::piped());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut pipe = child.stdin.take().unwrap();
    pipe.write_all(input.as_bytes()).unwrap();
    drop(pipe);
    child.wait_with_output().unwrap()
}

#[track_caller]
fn refused_output(output: &Output) -> String {
    let out = text(&output.stdout);
    assert!(!output.status.success(), "it succeeds: {out}");
    out + &text(&output.stderr)
}

/// What gives Services of a cluster their addresses: a process of its own.
pub(crate) struct LoadBalancers {
    _process: Process,
}

impl LoadBalancers {
    pub(crate) fn start(kubeconfig: &Path, pools: &str) -> LoadBalancers {
        let mut command = trireme(&["cloud-controller-manager", "--load-balancer-pools", pools]);
        command.arg("--kubeconfig").arg(kubeconfig);
        let log = kubeconfig.with_file_name("cloud-controller-manager.log");
        LoadBalancers {
            _process: Process::spawn_logged(&mut command, &log).unwrap(),
        }
    }
}

/// etcdctl, aimed at endpoints.
#[derive(Clone)]
pub(crate) struct Etcdctl {
    environment: Vec<(String, String)>,
}

impl Etcdctl {
    fn of_dir(dir: &Path) -> Etcdctl {
        let file = fs::read_to_string(dir.join("etcdctl.env")).unwrap();
        let variables = file.lines().filter_map(|line| line.split_once('='));
        let environment = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        Etcdctl {
            environment: environment.collect(),
        }
    }

    /// Aimed at nothing: it looks where etcd is by default.
    pub(crate) fn nowhere() -> Etcdctl {
        Etcdctl {
            environment: Vec::new(),
        }
    }

    /// In plain text; endpoints as `host:port`.
    pub(crate) fn plain(endpoints: &str) -> Etcdctl {
        Etcdctl {
            environment: vec![("ETCDCTL_ENDPOINTS".to_owned(), endpoints.to_owned())],
        }
    }

    /// The endpoints in the order of the members.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        let variable = self
            .environment
            .iter()
            .find(|(name, _)| name == "ETCDCTL_ENDPOINTS");
        variable.unwrap().1.split(',').map(str::to_owned).collect()
    }

    /// The same with other limits for connecting, which includes a login, and for a command.
    pub(crate) fn with_timeout(&self, timeout: &str) -> Etcdctl {
        let names = ["ETCDCTL_DIAL_TIMEOUT", "ETCDCTL_COMMAND_TIMEOUT"];
        let mut environment = self.environment.clone();
        environment.extend(names.map(|name| (name.to_owned(), timeout.to_owned())));
        Etcdctl { environment }
    }

    /// The same with another client certificate, or without one.
    pub(crate) fn with_certificate(&self, pair: Option<&deploy::pki::Pair>) -> Etcdctl {
        let names = ["ETCDCTL_CERT", "ETCDCTL_KEY"].map(String::from);
        let mut environment = self.environment.clone();
        environment.retain(|(name, _)| !names.contains(name));
        let files = pair.into_iter().flat_map(|pair| [&pair.cert, &pair.key]);
        environment.extend(
            names
                .into_iter()
                .zip(files.map(|file| file.display().to_string())),
        );
        Etcdctl { environment }
    }

    /// The same, aimed elsewhere.
    pub(crate) fn at(&self, endpoints: &str) -> Etcdctl {
        let mut other = self.clone();
        let mut variables = other.environment.iter_mut();
        let variable = variables.find(|(name, _)| name == "ETCDCTL_ENDPOINTS");
        variable.unwrap().1 = endpoints.to_owned();
        other
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("etcdctl");
        command.args(arguments).stdin(Stdio::null());
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command
    }

    pub(crate) fn run(&self, arguments: &[&str]) -> Output {
        self.command(arguments).output().unwrap()
    }

    pub(crate) fn succeeds(&self, arguments: &[&str]) -> bool {
        self.run(arguments).status.success()
    }

    #[track_caller]
    pub(crate) fn must(&self, arguments: &[&str]) -> String {
        succeeded(&format!("etcdctl {arguments:?}"), &self.run(arguments))
    }

    /// Runs what must fail; yields the error.
    #[track_caller]
    pub(crate) fn refused(&self, arguments: &[&str]) -> String {
        refused_output(&self.run(arguments))
    }

    /// Runs it with text on its standard input.
    #[track_caller]
    pub(crate) fn with_input(&self, arguments: &[&str], input: &str) -> String {
        let output = fed(self.command(arguments), input);
        succeeded(&format!("etcdctl {arguments:?}"), &output)
    }

    /// Runs it in the background.
    pub(crate) fn start(&self, arguments: &[&str]) -> Talk {
        Talk::start(self.command(arguments))
    }

    /// A document: what `-w json` prints.
    #[track_caller]
    pub(crate) fn json(&self, arguments: &[&str]) -> serde_json::Value {
        let printed = self.must(&[arguments, &["-w", "json"]].concat());
        serde_json::from_str(&printed).unwrap()
    }

    /// The value of a key; empty if there is none.
    #[track_caller]
    pub(crate) fn get(&self, key: &str) -> String {
        self.must(&["get", key, "--print-value-only"])
            .trim_end()
            .to_owned()
    }

    /// The store's revision.
    #[track_caller]
    pub(crate) fn revision(&self) -> i64 {
        let answer = self.json(&["get", "no such key"]);
        answer["header"]["revision"].as_i64().unwrap()
    }
}

/// Members that no supervisor looks after.
#[derive(Default)]
pub(crate) struct Members(Vec<(String, Service)>);

impl Members {
    /// Runs `trireme store` with a log beside its other files.
    pub(crate) fn run<S: AsRef<str>>(&mut self, name: &str, log: PathBuf, arguments: &[S]) {
        let mut command = trireme(&["store"]);
        command.args(arguments.iter().map(AsRef::as_ref));
        self.0
            .push((name.to_owned(), Service::spawn(command, log).unwrap()));
    }

    /// Runs a member in plain text on the two ports from `port` on.
    pub(crate) fn run_plain(&mut self, name: &str, dir: &Path, port: u16, further: &[&str]) {
        let client = format!("http://127.0.0.1:{port}");
        let peer = format!("http://127.0.0.1:{}", port + 1);
        let mut arguments = vec!["--insecure", "--name", name];
        arguments.extend(["--data-dir", dir.to_str().unwrap()]);
        arguments.extend(["--listen-client-urls", &client, "--listen-peer-urls", &peer]);
        arguments.extend(further);
        self.run(name, dir.with_extension("log"), &arguments);
    }

    /// Ends a member gracefully.
    #[track_caller]
    pub(crate) fn stop(&mut self, name: &str) {
        let member = self.latest(name);
        member.stop(EXIT_TIMEOUT).unwrap();
        assert!(
            member.status().unwrap().success(),
            "{name} stops gracefully"
        );
    }

    /// Kills a member with SIGKILL.
    pub(crate) fn kill(&mut self, name: &str) {
        self.latest(name).kill();
    }

    pub(crate) fn is_running(&mut self, name: &str) -> bool {
        self.latest(name).pid().is_some()
    }

    #[track_caller]
    fn latest(&self, name: &str) -> &Service {
        &self.0.iter().rfind(|(known, _)| known == name).unwrap().1
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        for (name, member) in self.0.iter().filter(|_| thread::panicking()) {
            eprintln!("{name}:\n{}", Vec::from_iter(member.lines()).join("\n"));
        }
    }
}
