//! Two sites with two masters and a node each: either is lost, the other takes over, and the first returns.

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::path::Path;
use std::sync::mpsc;
use std::time::{Duration, SystemTime};
use std::{fs, thread};

use scripted::csi::{self, Attacher, Driver, Storage};
use serde_json::Value;

use super::Database;
use crate::drills::site_link::SiteLink;
use crate::drills::{Host, Load, bed};
use crate::support::{Kubectl, text, until};

const ROUND_TRIP: Duration = Duration::from_millis(10);
const TAKEOVER: &str = "trireme region takeover --yes";
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const WRITES_PER_STEP: usize = 20;

#[test]
#[ignore = "waits twice until a node without power is noticed"]
fn soak_each_site_takes_over_without_losing_a_write() {
    bed(|bed| {
        let [m1, m2, n1, m3, m4, n2] = bed.hosts(["m1", "m2", "n1", "m3", "m4", "n2"]);
        let link = SiteLink::between(
            &[&m1.address, &m2.address, &n1.address],
            &[&m3.address, &m4.address, &n2.address],
            ROUND_TRIP,
        );
        m1.sh(&format!(
            "trireme init --address {} --region a --set node-monitor-grace-period=30s --start",
            m1.address
        ));
        for (master, region, voters) in [(&m2, "a", 2), (&m3, "b", 3), (&m4, "b", 4)] {
            master.join_master(&m1, &format!("--region {region} --start"));
            m1.wait_voters(voters);
        }
        let storage = Storage::new("/run/trireme-bed/shared/volumes");
        let mut a = Site::with_node("a", [m1, m2], n1, &storage);
        let mut b = Site::with_node("b", [m3, m4], n2, &storage);

        let kubectl = Kubectl::of(Path::new(hosts::bed::SHARED).join("admin.kubeconfig"));
        a.export_kubeconfig(&kubectl);
        kubectl.must(&["create", "configmap", "marker"]);
        let _attacher = Attacher::start(&storage, kubectl.kubeconfig(), Vec::new()).unwrap();
        let database = Database::install(&kubectl, &storage, &[&a.node, &b.node]);
        thread::scope(|scope| {
            let (_keep_writing, stop) = mpsc::sync_channel(0);
            scope.spawn(|| database.write_until(stop));
            database.assert_serves_on("n1");
            lose_and_return(Loss::Power, &mut a, &b, &link, &database);
            lose_and_return(Loss::Link, &mut b, &a, &link, &database);
        });
        let findings = csi::check(&storage.journal());
        assert_eq!((findings.violations, findings.moves), (Vec::new(), 2));
    });
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Loss {
    Power,
    Link,
}

/// The database runs at the site that is lost.
fn lose_and_return(
    loss: Loss,
    lost: &mut Site<'_>,
    surviving: &Site<'_>,
    link: &SiteLink,
    database: &Database<'_>,
) {
    let survivor = &surviving.masters[0];
    let kubectl = database.kubectl;
    surviving.export_kubeconfig(kubectl);
    let processes = surviving.processes();
    let mut watch = Watch::from_now(survivor);
    let loads = [survivor, &lost.masters[0]].map(|master| Load::start(&[master]));

    thread::scope(|scope| {
        // The master ends this watch when it has lost the quorum.
        scope.spawn(|| watch.resume(survivor, 120));
        assert_takeover_is_refused(survivor);
        loads.iter().for_each(|load| load.wait_for(WRITES_PER_STEP));
        // Hosts lose power one by one; the cut makes it one instant for the other site.
        link.cut();
        if loss == Loss::Power {
            lost.power_off_node();
            lost.masters.iter().for_each(Host::power_off);
        }
    });
    assert_eq!(get(survivor, "/readyz"), None);

    let commanded = SystemTime::now();
    println!("{}", survivor.sh(TAKEOVER));
    loads[0].wait_for(WRITES_PER_STEP);
    watch.resume(&surviving.masters[1], 1);
    until("status reports no margin", || has_no_margin(survivor));
    let marker = format!("survivor={}", surviving.region);
    kubectl.must(&["label", "--overwrite", "configmap", "marker", &marker]);

    if loss == Loss::Link {
        // Its database still commits, so it must be off before the fence. The masters stay on.
        database.assert_has_all_rows(&lost.node.name);
        lost.power_off_node();
    }
    let ready = r#"{.status.conditions[?(@.type=="Ready")].status}"#;
    kubectl.shows(&["node", &lost.node.name], ready, "Unknown");
    survivor.sh(&format!("trireme region fence {}", lost.region));
    database.assert_serves_on(&surviving.node.name);

    if loss == Loss::Power {
        lost.masters.iter_mut().for_each(Host::power_on);
    }
    lost.power_on_node();
    watch.resume(survivor, 1);
    reconnect_without_stale_reads(loss, lost, surviving.region, link);
    survivor.wait_voters(4);
    lost.masters.iter().for_each(Host::wait_ready);
    until("the margin is back", || !has_no_margin(survivor));

    loads.iter().for_each(|load| load.wait_for(WRITES_PER_STEP));
    let histories = loads.map(Load::stop);
    let writes = || histories.iter().flat_map(|history| &history.writes);
    let delays = writes().filter_map(|write| write.acknowledged.duration_since(commanded).ok());
    let delay = delays.min().unwrap();
    println!("{loss:?} loss: the first write came {delay:.2?} after the command");
    for master in lost.masters.iter().chain(&surviving.masters) {
        histories.iter().for_each(|one| one.assert_kept(master));
    }
    let last = writes().map(|write| write.revision).max().unwrap();
    until("the watch reaches the last write", || {
        watch.resume(&lost.masters[0], 1);
        watch.revision >= last
    });
    for write in writes() {
        assert!(watch.seen.contains(&write.revision), "no event: {write:?}");
    }

    kubectl.shows(&["node", &lost.node.name], "{.status.volumesInUse[*]}", "");
    survivor.sh(&format!("trireme region unfence {}", lost.region));
    kubectl.shows(&["node", &lost.node.name], "{.spec.taints[*].key}", "");
    database.assert_serves_on(&surviving.node.name);
    assert_eq!(surviving.processes(), processes, "a survivor restarted");
}

fn assert_takeover_is_refused(master: &Host) {
    for flags in ["", "--force --accept-data-loss"] {
        let mut command = master.command(&format!("{TAKEOVER} {flags}"));
        let output = command.output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(text(&output.stderr).contains("has a leader"), "{output:?}");
    }
}

/// Restores the link. The lost masters must fail reads until they have the marker that `region` wrote meanwhile.
fn reconnect_without_stale_reads(loss: Loss, lost: &Site<'_>, region: &str, link: &SiteLink) {
    // A master that kept running serves `resourceVersion=0` at any age, as the API allows.
    let path = match loss {
        Loss::Power => format!("{CONFIG_MAPS}/marker?resourceVersion=0"),
        Loss::Link => format!("{CONFIG_MAPS}/marker"),
    };
    for master in &lost.masters {
        until("the master listens", || {
            TcpStream::connect((master.address.as_str(), 6443)).is_ok()
        });
        assert_eq!(get(master, "/readyz"), None, "{}", master.name);
        assert_eq!(get(master, &path), None, "{}", master.name);
    }
    link.restore();
    until("the returning masters serve", || {
        let responses = lost.masters.each_ref().map(|master| get(master, &path));
        for response in responses.iter().flatten() {
            let marker: Value = serde_json::from_str(response).unwrap();
            assert_eq!(marker["metadata"]["labels"]["survivor"], region);
        }
        responses.iter().all(Option::is_some)
    });
}

fn has_no_margin(master: &Host) -> bool {
    let status = master.sh("trireme status 2>&1 || true");
    status.contains("no margin")
}

/// The response of this master's own API server, unless the request fails.
fn get(master: &Host, path: &str) -> Option<String> {
    let arguments = ["get", "--request-timeout=3s", "--raw", path];
    let output = kubectl_at(master).command(&arguments).output().unwrap();
    output.status.success().then(|| text(&output.stdout))
}

fn kubectl_at(master: &Host) -> Kubectl {
    let server = format!("--server=https://{}:6443", master.address);
    master.kubectl().with(&[&server])
}

struct Site<'a> {
    region: &'static str,
    masters: [Host; 2],
    node: Host,
    storage: &'a Storage,
    /// `None` while the node is off: its thread would keep the host's namespaces alive.
    driver: Option<Driver>,
}

impl<'a> Site<'a> {
    /// Joins the node to masters that are running.
    fn with_node(
        region: &'static str,
        masters: [Host; 2],
        node: Host,
        storage: &'a Storage,
    ) -> Self {
        let join = masters[0].sh("trireme token create");
        node.sh(&format!("{} --region {region} --start", join.trim()));
        let mut site = Self {
            region,
            masters,
            node,
            storage,
            driver: None,
        };
        site.start_driver();
        site
    }

    fn start_driver(&mut self) {
        let driver = Driver::start(self.storage, &self.node.name, self.node.namespaces());
        self.driver = Some(driver.unwrap());
    }

    fn power_off_node(&mut self) {
        drop(self.driver.take());
        self.node.power_off();
        self.storage.record_power_cut(&self.node.name);
    }

    fn power_on_node(&mut self) {
        self.node.power_on();
        self.start_driver();
    }

    /// Points kubectl, and the attacher that shares its file, at this site.
    fn export_kubeconfig(&self, to: &Kubectl) {
        fs::copy(self.masters[0].kubectl().kubeconfig(), to.kubeconfig()).unwrap();
    }

    /// Changes with each restart of a master, also by `exec`, which keeps the process ID.
    fn processes(&self) -> [String; 2] {
        let script = "systemctl show --property=MainPID,NRestarts trireme-server
            journalctl --unit=trireme-server --output=cat | grep -c 'starting.*version'";
        self.masters.each_ref().map(|master| master.sh(script))
    }
}

/// A watch of ConfigMaps that never relists.
struct Watch {
    revision: u64,
    /// The revisions of all its events.
    seen: BTreeSet<u64>,
}

impl Watch {
    fn from_now(master: &Host) -> Self {
        let list = kubectl_at(master).must(&["get", "--raw", &format!("{CONFIG_MAPS}?limit=1")]);
        Self {
            revision: revision_of(&serde_json::from_str(&list).unwrap()),
            seen: BTreeSet::new(),
        }
    }

    /// Continues after the last event, until the master ends the watch or the time is over.
    fn resume(&mut self, master: &Host, seconds: u32) {
        let path = format!(
            "{CONFIG_MAPS}?watch=true&resourceVersion={}&timeoutSeconds={seconds}",
            self.revision
        );
        for line in kubectl_at(master).must(&["get", "--raw", &path]).lines() {
            let event: Value = serde_json::from_str(line).unwrap();
            assert_ne!(event["type"], "ERROR", "{}: {line}", master.name);
            let revision = revision_of(&event["object"]);
            assert!(revision > self.revision, "out of order: {line}");
            self.revision = revision;
            self.seen.insert(revision);
        }
    }
}

fn revision_of(object: &Value) -> u64 {
    let version = object["metadata"]["resourceVersion"].as_str();
    version.unwrap().parse().unwrap()
}
