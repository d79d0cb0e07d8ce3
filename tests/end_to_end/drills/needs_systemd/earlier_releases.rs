//! Upgrades from earlier releases, and back to the previous one (`docs/operate/earlier-releases.md`), with nodes,
//! volumes and backups.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use crate::drills::{Host, Load, bed};
use crate::support::sandbox::system;
use crate::support::{old_release, until};

const PACKAGE_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/package.sh");
/// The directories with each release's package.
const OLD: &str = "/run/trireme-bed/shared/old";
const NEW: &str = "/run/trireme-bed/shared";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);

#[test]
#[ignore = "three rollouts to five machines: make soak"]
fn soak_needs_previous_release_upgrade_apply_and_a_rollback_lose_nothing() {
    let old = std::env::var("PREVIOUS_TRIREME").unwrap();
    upgrade_from(&old, |cluster| {
        let addresses = cluster.nodes.each_ref().map(|node| node.address.clone());
        let load = Load::start(&cluster.masters.each_ref());
        with_traffic(&addresses, || {
            cluster.apply(NEW, "", &load);
            cluster.record_phase("upgraded");
            let output = cluster.apply(OLD, "--nodes-first", &load);
            assert!(output.contains("this is a downgrade"), "{output}");
            cluster.record_phase("rolled-back");
            cluster.apply(NEW, "", &load);
            cluster.finalize("37");
        });
        let history = load.stop();
        println!("{} writes", history.writes.len());
        assert_eq!(history.failures, [""; 0]);
        for master in &cluster.masters {
            history.assert_kept(master);
        }
    });
}

#[test]
#[ignore = "builds 0.1.0+20261226: make soak"]
fn soak_needs_history_the_data_of_0_1_0_opens() {
    upgrade_from(&old_release("a367790"), upgrade_with_masters_stopped);
}

#[test]
#[ignore = "builds 0.2.0: make soak"]
fn soak_needs_history_the_data_of_0_2_0_opens() {
    upgrade_from(&old_release("563bc51"), upgrade_with_masters_stopped);
}

fn upgrade_with_masters_stopped(cluster: &mut Cluster) {
    let load = Load::start(&cluster.masters.each_ref());
    load.wait_for(20);
    let history = load.stop();
    for master in &cluster.masters {
        master.sh("systemctl stop trireme-server");
    }
    for master in &cluster.masters {
        install(master, NEW);
        master.sh("systemctl start --no-block trireme-server");
    }
    cluster.masters.iter().for_each(Host::wait_ready);
    for node in &cluster.nodes {
        let before = running_version(node);
        install(node, NEW);
        node.sh("systemctl restart trireme-node");
        assert_ne!(running_version(node), before);
    }
    until("the cluster is healthy", || {
        cluster.masters[0].succeeds("trireme status")
    });
    cluster.record_phase("upgraded");
    cluster.finalize("36");
    for master in &cluster.masters {
        history.assert_kept(master);
    }
}

/// Installs the binary `old`, runs `upgrade`, and then restores the old release's backup.
fn upgrade_from(old: &str, upgrade: fn(&mut Cluster)) {
    bed(|bed| {
        let mut cluster = Cluster::of_release(old, bed.hosts(["m1", "m2", "m3", "n1", "n2"]));
        cluster.record_phase("installed");
        let containers = cluster.web_processes();
        upgrade(&mut cluster);
        cluster.assert_archive_has_each_phase();

        let m1 = &cluster.masters[0];
        m1.sh("trireme backup restore --in-place installed.backup --yes");
        m1.kubectl()
            .shows(&["phases"], "{.items[*].metadata.name}", "installed");
        cluster.wait_privileged(&["agents"]);
        cluster.assert_volume_has_each_phase();
        assert_eq!(cluster.web_processes(), containers);
    });
}

struct Cluster {
    masters: [Host; 3],
    nodes: [Host; 2],
    /// The name of each phase so far, and the revision that created its object.
    phases: Vec<(&'static str, String)>,
}

impl Cluster {
    fn of_release(old: &str, hosts: [Host; 5]) -> Cluster {
        system(
            "env",
            &[
                "COMPRESSION=0",
                "PACKAGE_DEPENDS=libc6",
                PACKAGE_SCRIPT,
                old,
                OLD,
            ],
        );
        hosts.iter().for_each(|host| install(host, OLD));
        let [masters @ .., n1, n2] = hosts;
        let m1 = &masters[0];
        m1.sh("trireme init --address 10.0.0.1");
        for (earlier, master) in masters.iter().enumerate() {
            if earlier > 0 {
                master.join_master(m1, "");
            }
            master.sh("systemctl enable --now /etc/trireme/trireme-server.service");
            master.wait_ready();
            m1.wait_voters(earlier + 1);
        }
        for node in [&n1, &n2] {
            node.sh(&m1.sh("trireme token create"));
            node.sh("systemctl enable --now /etc/trireme/trireme-node.service");
        }
        m1.sh("trireme backup secret >backup.secret");
        let kubectl = m1.kubectl();
        kubectl.feed(&["apply", "-f-"], include_str!("earlier_releases.yaml"));
        kubectl.shows(&["daemonset", "web"], "{.status.numberReady}", "2");
        Cluster {
            masters,
            nodes: [n1, n2],
            phases: Vec::new(),
        }
    }

    /// Runs the installed release's `upgrade apply`, and returns its output and warnings.
    fn apply(&self, release: &str, flags: &str, load: &Load) -> String {
        let m1 = &self.masters[0];
        let before = running_version(m1);
        let output = m1.sh(&format!(
            "trireme upgrade apply {flags} {release}/trireme_*.deb 2>&1"
        ));
        println!("{output}");
        assert!(output.contains("is done: 5 of 5"));
        for host in self.masters.iter().chain(&self.nodes) {
            assert_ne!(running_version(host), before, "{}", host.name);
        }
        until("the cluster is healthy", || m1.succeeds("trireme status"));
        load.wait_for(20);
        output
    }

    /// Finalizes the upgrade of a cluster that serves `minor`.
    fn finalize(&mut self, minor: &str) {
        self.assert_serves(minor);
        self.wait_privileged(&["agents", "default"]);
        self.masters[0].sh("trireme upgrade finalize");
        self.assert_serves("37");
        self.wait_privileged(&["agents"]);
        self.record_phase("finalized");
    }

    /// Writes the name to a custom resource, the volume and a backup, and checks those of the earlier phases.
    fn record_phase(&mut self, name: &'static str) {
        println!("phase {name}");
        let (m1, kubectl) = (&self.masters[0], self.masters[0].kubectl());
        let object = format!("apiVersion: example.com/v1\nkind: Phase\nmetadata: {{name: {name}}}");
        let revision = kubectl.feed(
            &["create", "-f-", "-ojsonpath={.metadata.resourceVersion}"],
            &object,
        );
        self.phases.push((name, revision));

        kubectl.prints(
            &["exec", "db-0", "--", "timeout", "5", "wget", "-qO-", "web"],
            "hello",
        );
        kubectl.must(&[
            "exec",
            "db-0",
            "--",
            "sh",
            "-c",
            &format!("echo {name} >>/data/phases"),
        ]);
        let restarts = "{.status.containerStatuses[0].restartCount}";
        kubectl.shows(&["pod", "db-0"], restarts, "0");
        kubectl.must(&["delete", "pod", "db-0", "--timeout=60s"]);
        self.assert_volume_has_each_phase();

        m1.sh(&format!("trireme backup save {name}.backup"));
        for (phase, _) in &self.phases {
            kubectl.must(&["get", "phase", phase]);
            m1.sh(&format!(
                "trireme backup verify {phase}.backup --secret-file backup.secret"
            ));
        }
    }

    #[track_caller]
    fn assert_serves(&self, minor: &str) {
        for master in &self.masters {
            let server = format!("--server=https://{}:6443", master.address);
            let kubectl = master.kubectl().with(&[&server]);
            let has_new_api = kubectl.succeeds(&["get", "--raw=/apis/storagemigration.k8s.io/v1"]);
            assert_eq!(has_new_api, minor == "37", "{}", master.name);
            let expected = format!(r#""emulationMinor": "{minor}""#);
            kubectl.prints(&["get", "--raw=/version"], &expected);
        }
    }

    /// Waits until just these of the workloads' namespaces admit a privileged pod.
    fn wait_privileged(&self, namespaces: &[&str]) {
        let kubectl = self.masters[0].kubectl();
        let run = ["run", "p", "--image=i", "--privileged", "--dry-run=server"];
        let admits = |namespace: &&str| kubectl.with(&["-n", namespace]).succeeds(&run);
        until(&format!("only {namespaces:?} are privileged"), || {
            Vec::from_iter(["agents", "default"].into_iter().filter(admits)) == namespaces
        });
    }

    fn assert_volume_has_each_phase(&self) {
        let lines = Vec::from_iter(self.phases.iter().map(|(name, _)| *name)).join("\n");
        self.masters[0]
            .kubectl()
            .prints(&["exec", "db-0", "--", "cat", "/data/phases"], &lines);
    }

    fn assert_archive_has_each_phase(&self) {
        let m1 = &self.masters[0];
        println!("{}", m1.sh("trireme backup list"));
        for (name, revision) in &self.phases {
            let mut get = format!("trireme backup get phases.example.com {name} --at {revision}");
            // Only the old release's backup precedes this point.
            if *name == "installed" {
                let error = m1.fails(&get);
                assert!(error.contains("is not authenticated"), "{error}");
                get += " --allow-unauthenticated";
            }
            until(&get, || m1.succeeds(&get));
        }
    }

    fn web_processes(&self) -> [String; 2] {
        self.nodes
            .each_ref()
            .map(|node| node.sh("pgrep --oldest --exact httpd"))
    }
}

fn running_version(host: &Host) -> String {
    host.sh("/proc/$(pgrep --oldest --exact trireme)/exe --version")
}

fn install(host: &Host, release: &str) {
    host.sh(&format!(
        "dpkg --no-triggers --install {release}/trireme_*.deb"
    ));
}

/// Asserts that no request to the Service's port on these nodes fails during `work`.
fn with_traffic(nodes: &[String], work: impl FnOnce() + Send) {
    until("the Service responds", || {
        nodes.iter().all(|node| request(node).is_ok())
    });
    thread::scope(|scope| {
        let worker = scope.spawn(work);
        let (mut requests, mut failures) = (0, 0);
        for node in nodes.iter().cycle().take_while(|_| !worker.is_finished()) {
            requests += 1;
            if let Err(error) = request(node) {
                println!("a request to {node} failed: {error}");
                failures += 1;
            }
            thread::sleep(REQUEST_INTERVAL);
        }
        println!("{requests} requests");
        assert_eq!(failures, 0);
    });
}

fn request(node: &str) -> io::Result<()> {
    let address = format!("{node}:30080").parse().unwrap();
    let mut stream = TcpStream::connect_timeout(&address, REQUEST_TIMEOUT)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    match response.ends_with("hello") {
        true => Ok(()),
        false => Err(io::Error::other(response)),
    }
}
