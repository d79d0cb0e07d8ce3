//! The faults for whole masters, without the checkers: each has its effect, is healed, and loses no write.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use chaos::history::{Record, Recorder};
use chaos::kubernetes::cluster::{Cluster, IMAGE, Plan};
use chaos::kubernetes::nemesis::{self, Fault, Order, Strike, Target};
use chaos::kubernetes::request::Request;
use chaos::kubernetes::resource::{self, CONFIG_MAPS, PODS, SECRETS};
use chaos::kubernetes::servers::Servers;
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::harness::trireme;

const DEADLINE: Duration = Duration::from_secs(180);

/// A create, with its times in nanoseconds of the history.
struct Write {
    server: usize,
    name: String,
    start_ns: u64,
    end_ns: u64,
    /// `None` if it failed.
    revision: Option<i64>,
    created: Value,
}

/// The result of a run.
struct Outcome {
    records: Vec<Record>,
    writes: Vec<Write>,
    /// The acknowledged writes that are gone.
    lost: Vec<usize>,
}

/// Runs a test on a cluster for these faults, in a sandbox if it needs one.
fn on_cluster(faults: &[Fault], layout: fn(&mut Plan), test: impl AsyncFnOnce(&Cluster)) {
    let mut plan = Plan::new(trireme(), "");
    (plan.hollow_nodes, plan.needs) = (1, nemesis::needs(faults));
    layout(&mut plan);
    assert_eq!(plan.missing(), [""; 0]);
    if plan.wants_sandbox() && !chaos::sandbox::is_inside() {
        let name = std::thread::current().name().unwrap().to_owned();
        let mut command = Command::new("unshare");
        command.args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc"]);
        command.arg(std::env::current_exe().unwrap());
        command.args([&name, "--exact", "--include-ignored", "--nocapture"]);
        assert!(
            command
                .env("CHAOS_SANDBOX", "1")
                .status()
                .unwrap()
                .success()
        );
        return;
    }
    // It is kept, with the logs, if the test fails.
    let dir = tempfile::tempdir().unwrap().keep();
    eprintln!("logs in {}", dir.display());
    plan.dir.clone_from(&dir);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let cluster = Cluster::start(plan).await.unwrap();
        test(&cluster).await;
        let troubles = cluster.troubles();
        assert!(troubles.is_empty(), "{troubles:#?}");
    });
    assert!(!dir.join("hosts").exists());
    std::fs::remove_dir_all(dir).unwrap();
}

fn strike(fault: Fault, target: Target, at: u64, lasts: u64) -> Strike {
    Strike {
        fault,
        target,
        at: Duration::from_secs(at),
        lasts: Duration::from_secs(lasts),
        seed: at,
    }
}

/// Injects strikes while a client writes to each server. Nothing is lost, unless the history permits it.
async fn inject(cluster: &Cluster, strikes: &[Strike]) -> Outcome {
    let start = Instant::now();
    let recorder = Recorder::in_memory(std::sync::Arc::new(move || {
        start.elapsed().as_nanos() as u64
    }));
    let (api, stop) = (cluster.api().unwrap(), CancellationToken::new());
    let writers = (0..api.count()).map(|server| write(cluster, server, &recorder, &stop));
    let faults = async {
        let _stop = stop.drop_guard_ref();
        nemesis::run(cluster, strikes, Order::Overlapping, &recorder, &|_| {}).await
    };
    let (result, writes) = tokio::join!(faults, join_all(writers));
    let (records, writes): (_, Vec<_>) =
        (recorder.take().0, writes.into_iter().flatten().collect());
    for record in &records {
        eprintln!(
            "{} ms: {} {}",
            record.time_ns / 1_000_000,
            record.f,
            record.value
        );
    }
    result.unwrap();
    let list = api
        .retry(&Request::list(CONFIG_MAPS, "default"), DEADLINE)
        .await;
    let list = list.into_result().unwrap();
    let names: BTreeSet<_> = resource::items(&list).iter().map(resource::name).collect();
    let is_lost =
        |at: &usize| writes[*at].revision.is_some() && !names.contains(&*writes[*at].name);
    let lost: Vec<usize> = (0..writes.len()).filter(is_lost).collect();
    for write in lost.iter().map(|at| &writes[*at]) {
        let mut losses = records.iter().filter(|record| record.f == "data-loss");
        let loss = losses.find(|loss| write.start_ns < loss.time_ns);
        let is_permitted =
            loss.is_some_and(|loss| write.revision > loss.value["kept_revision"].as_i64());
        assert!(is_permitted, "{} is lost", write.name);
    }
    Outcome {
        records,
        writes,
        lost,
    }
}

async fn write(
    cluster: &Cluster,
    server: usize,
    recorder: &Recorder,
    stop: &CancellationToken,
) -> Vec<Write> {
    let mut writes = Vec::new();
    while !stop.is_cancelled() {
        let start_ns = recorder.now_ns();
        let name = format!("write-{server}-{start_ns}");
        let create = Request::create(CONFIG_MAPS, "default", json!({"metadata": {"name": name}}));
        let create = create.timeout(Duration::from_secs(1));
        let reply = cluster.api().unwrap().send(server, &create).await;
        writes.push(Write {
            server,
            name,
            start_ns,
            end_ns: recorder.now_ns(),
            created: reply.body["metadata"]["creationTimestamp"].clone(),
            revision: reply.revision().filter(|_| reply.is_ok()),
        });
        sleep(Duration::from_millis(200)).await;
    }
    writes
}

impl Outcome {
    /// The records of the first strike of a fault, and of its healing.
    fn span(&self, fault: Fault) -> (&Record, &Record) {
        let start = self.records.iter().find(|record| record.f == fault.name());
        let is_end = |record: &&Record| record.f == "heal" && record.value["fault"] == fault.name();
        (start.unwrap(), self.records.iter().find(is_end).unwrap())
    }

    /// The writes to the targets of a fault while it lasted.
    fn during(&self, fault: Fault) -> impl Iterator<Item = &Write> {
        let (start, end) = self.span(fault);
        let targets = start.value["servers"].as_array().unwrap();
        self.writes.iter().filter(|write| {
            let overlaps = write.end_ns > start.time_ns && write.start_ns < end.time_ns;
            overlaps && targets.contains(&json!(write.server))
        })
    }

    #[track_caller]
    fn assert_outage(&self, fault: Fault) {
        assert!(
            self.during(fault).any(|write| write.revision.is_none()),
            "{fault:?} has no effect"
        );
    }

    fn detail(&self, fault: Fault) -> &Value {
        &self.span(fault).1.value["detail"]
    }
}

/// Strikes the target with each fault in turn. Writes to it fail meanwhile.
async fn assert_outages(cluster: &Cluster, faults: &[Fault], target: Target) {
    for fault in faults {
        let outcome = inject(cluster, &[strike(*fault, target, 0, 4)]).await;
        outcome.assert_outage(*fault);
        // Otherwise the next fault would be judged by this one's effects, such as a NOSPACE alarm.
        let api = cluster.api().unwrap();
        for server in 0..api.count() {
            api.wait_writable(server, "default").await.unwrap();
        }
    }
}

#[test]
#[ignore = "restarts masters many times"]
fn soak_faults_that_need_no_root() {
    on_cluster(
        &[],
        |_| {},
        async |cluster| {
            assert_outages(
                cluster,
                &[Fault::Kill, Fault::Pause],
                Target::ControllersLeader,
            )
            .await;
            let strikes = [
                strike(Fault::WipedDisk, Target::Founder, 0, 3),
                strike(Fault::NodeKill, Target::Node, 1, 1),
                strike(Fault::BitFlip, Target::StoreLeader, 2, 3),
            ];
            let outcome = inject(cluster, &strikes).await;
            let refusal = outcome.detail(Fault::WipedDisk)["last_line"].to_string();
            assert!(refusal.contains("member remove"), "{refusal}");
            assert_ne!(outcome.detail(Fault::BitFlip)["flipped"], json!([]));
            assert!(outcome.span(Fault::WipedDisk).1.index < outcome.span(Fault::BitFlip).0.index);
        },
    );
}

#[test]
#[ignore = "restarts a master twice"]
fn soak_a_master_with_a_wrong_key_stores_no_unreadable_secret() {
    on_cluster(
        &[],
        |plan| (plan.masters, plan.hollow_nodes) = (1, 0),
        async |cluster| {
            let (api, mut rejected) = (cluster.api().unwrap(), 0);
            let create = Request::create(
                SECRETS,
                "default",
                json!({"metadata": {"generateName": "a-"}}),
            );
            let creates = async {
                loop {
                    rejected += usize::from(matches!(api.send(0, &create).await.code, Some(500..)));
                    sleep(Duration::from_millis(200)).await;
                }
            };
            let strikes = [strike(Fault::WrongKey, Target::One, 0, 20)];
            tokio::select! {
                _ = inject(cluster, &strikes) => {}
                _ = creates => {}
            }
            assert!(rejected > 0);
            let list = api
                .retry(&Request::list(SECRETS, "default"), DEADLINE)
                .await;
            assert!(!resource::items(&list.into_result().unwrap()).is_empty());
        },
    );
}

#[test]
#[ignore = "rebuilds a cluster twice"]
fn soak_restore_and_recover() {
    on_cluster(
        &[],
        |_| {},
        async |cluster| {
            let restored = inject(cluster, &[strike(Fault::Restore, Target::All, 1, 5)]).await;
            assert!(!restored.lost.is_empty());
            inject(cluster, &[strike(Fault::Recover, Target::One, 1, 3)]).await;
            assert_eq!(cluster.api().unwrap().epoch(), 2);
        },
    );
}

#[test]
#[ignore = "a node takes a minute to confirm new authorities"]
fn soak_authorities_are_rotated_and_retired() {
    on_cluster(
        &[],
        |_| {},
        async |cluster| {
            let before = cluster.kubeconfig().with_extension("before");
            std::fs::copy(cluster.kubeconfig(), &before).unwrap();
            let seams = seams::Seams::real();
            let is_accepted = async || {
                let api = Servers::from_kubeconfig(&before, None, &[], &seams, &seams.tasks());
                let list = Request::list(CONFIG_MAPS, "default");
                api.unwrap().send(0, &list).await.is_ok()
            };
            assert!(is_accepted().await);
            let strikes = [
                strike(Fault::CertificateRotation, Target::All, 0, 2),
                strike(Fault::Kill, Target::StoreLeader, 3, 1),
            ];
            inject(cluster, &strikes).await;
            assert!(!is_accepted().await);
        },
    );
}

#[test]
#[ignore = "five masters"]
fn soak_needs_netns_partitions_and_distance() {
    on_cluster(
        &[Fault::Isolate, Fault::Wan],
        |plan| plan.masters = 5,
        async |cluster| {
            assert_outages(
                cluster,
                &[Fault::Isolate, Fault::OneWay],
                Target::StoreLeader,
            )
            .await;
            let faults = [
                Fault::Bridge,
                Fault::Ring,
                Fault::NodePartition,
                Fault::StaleAgent,
            ];
            let targets = [Target::StoreLeader, Target::All, Target::Node, Target::Node];
            let strikes = (0..4).map(|at| strike(faults[at], targets[at], at as u64, 4));
            inject(cluster, &strikes.collect::<Vec<_>>()).await;
            let mut wan = strike(Fault::Wan, Target::All, 0, 8);
            wan.seed = 1;
            let outcome = inject(cluster, &[wan]).await;
            let acknowledged = outcome
                .during(Fault::Wan)
                .filter(|write| write.revision.is_some());
            let mut millis: Vec<_> = acknowledged
                .map(|write| (write.end_ns - write.start_ns) / 1_000_000)
                .collect();
            millis.sort_unstable();
            // A lower bound holds on any machine.
            let profile = outcome.detail(Fault::Wan)["profile"].as_str().unwrap();
            let [nearest, ..] = profile.parse::<seams::Wan>().unwrap().round_trips_millis();
            assert!(millis[millis.len() / 2] >= u64::from(nearest), "{millis:?}");
        },
    );
}

#[test]
#[ignore = "remounts disks many times"]
fn soak_needs_netns_needs_loops_disk_faults_with_a_witness() {
    let faults = [
        Fault::PowerLoss,
        Fault::FailingDisk,
        Fault::FullDisk,
        Fault::SlowDisk,
    ];
    on_cluster(
        &faults,
        |plan| (plan.masters, plan.witness) = (2, true),
        async |cluster| {
            assert_outages(cluster, &faults[..3], Target::All).await;
            let slow = inject(cluster, &[strike(Fault::SlowDisk, Target::All, 0, 6)]).await;
            let rate = slow.detail(Fault::SlowDisk)["writes_per_second"]
                .as_u64()
                .unwrap();
            let longest = slow
                .during(Fault::SlowDisk)
                .map(|write| write.end_ns - write.start_ns)
                .max();
            // A lower bound holds on any machine.
            assert!(longest >= Some(1_000_000_000 / rate), "{longest:?}");
            let strikes = [
                strike(Fault::SlowDisk, Target::Majority, 0, 6),
                strike(Fault::FullDisk, Target::StoreLeader, 1, 5),
                strike(Fault::PowerLoss, Target::Majority, 3, 1),
                strike(Fault::WipedDisk, Target::One, 4, 2),
            ];
            inject(cluster, &strikes).await;
        },
    );
}

#[test]
#[ignore = "waits for clocks"]
fn soak_needs_netns_needs_root_clocks_and_starvation() {
    let faults = [
        Fault::ClockJump,
        Fault::ClockDrift,
        Fault::CpuStarvation,
        Fault::MemoryStarvation,
    ];
    on_cluster(
        &faults,
        |_| {},
        async |cluster| {
            let strikes = faults.map(|fault| strike(fault, Target::All, 2, 5));
            let outcome = inject(cluster, &strikes[..2]).await;
            // Without a wrong clock, a later write never has an earlier timestamp.
            let created = |write: &Write| write.created.as_str().map(String::from);
            let acknowledged = || {
                outcome
                    .writes
                    .iter()
                    .filter(|write| write.revision.is_some())
            };
            let is_reversed = |first: &Write| {
                acknowledged()
                    .any(|next| next.start_ns > first.end_ns && created(next) < created(first))
            };
            assert!(acknowledged().any(is_reversed));
            inject(cluster, &strikes[2..]).await;
        },
    );
}

#[test]
#[ignore = "nine restarts of three masters"]
fn soak_needs_previous_release_masters_roll_back_and_upgrade() {
    let layout =
        |plan: &mut Plan| plan.old_binary = std::env::var_os("PREVIOUS_TRIREME").map(Into::into);
    on_cluster(&[Fault::Upgrade], layout, async |cluster| {
        let strikes = [
            strike(Fault::Upgrade, Target::All, 0, 3),
            strike(Fault::Kill, Target::StoreLeader, 3, 1),
        ];
        inject(cluster, &strikes)
            .await
            .assert_outage(Fault::Upgrade);
    });
}

#[test]
#[ignore = "starts containers"]
fn soak_needs_containerd_a_fenced_node_loses_its_containers() {
    let layout = |plan: &mut Plan| (plan.masters, plan.real_nodes, plan.hollow_nodes) = (1, 1, 0);
    on_cluster(&[], layout, async |cluster| {
        let container = json!({"name": "main", "image": IMAGE, "imagePullPolicy": "Never"});
        let pod = json!({"metadata": {"name": "sleeper"}, "spec": {"containers": [container]}});
        let create = Request::create(PODS, "default", pod);
        cluster
            .api()
            .unwrap()
            .retry(&create, DEADLINE)
            .await
            .into_result()
            .unwrap();
        let node = &cluster.real_nodes()[0];
        let tasks = async || {
            let listed = node
                .run("ctr", &["-n", "k8s.io", "tasks", "ls"])
                .await
                .unwrap();
            let running = listed.lines().filter(|line| line.contains("RUNNING"));
            running.map(String::from).collect::<BTreeSet<_>>()
        };
        let runs = || async { tasks().await.into_iter().nth(1).ok_or("the pod starts") };
        seams::wait::within(DEADLINE, runs).await;
        let before = tasks().await;
        inject(cluster, &[strike(Fault::NodeKill, Target::Node, 0, 1)]).await;
        assert_eq!(tasks().await, before);
        inject(cluster, &[strike(Fault::RegionFence, Target::Node, 0, 2)]).await;
        assert!(tasks().await.is_disjoint(&before));
    });
}

/// The second strike is due while the first lasts, and the last is a repetition that is due after the end.
#[test]
fn cluster_gets_sequential_strikes_one_at_a_time() {
    let strikes = [
        strike(Fault::Pause, Target::StoreLeader, 0, 2),
        strike(Fault::Kill, Target::StoreLeader, 1, 1),
        strike(Fault::Pause, Target::StoreLeader, 1, 1),
    ];
    let faults = [Fault::Pause, Fault::Kill];
    on_cluster(
        &faults,
        |_| {},
        async |cluster| {
            let recorder = Recorder::in_memory(std::sync::Arc::new(|| 0));
            let struck = RefCell::new(Vec::new());
            let on_strike = |fault| struck.borrow_mut().push(fault);
            let run = nemesis::run(cluster, &strikes, Order::Sequential, &recorder, &on_strike);
            run.await.unwrap();
            let mut steps = Vec::from_iter(recorder.take().0.into_iter().map(|record| record.f));
            steps.retain(|step| ["pause", "kill", "heal"].contains(&step.as_str()));
            assert_eq!(steps, ["pause", "heal", "kill", "heal"]);
            assert_eq!(struck.take(), faults);
        },
    );
}
