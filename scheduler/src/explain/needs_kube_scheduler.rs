//! Upstream's own scheduler beside this one: both look at the same random clusters and must say the same of
//! each pod. `KUBE_SCHEDULER` names its binary; where it names none, this is counted as skipped
//! (`deploy/skips.sh`). `SCHEDULER_WORLDS=7..9` chooses other clusters than usual.

#![allow(
    clippy::disallowed_methods,
    reason = "a process of its own, which writes real files"
)]

mod says;
mod worlds;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use apiserver::testing::{ADMIN_TOKEN, Server, eventually};
use apiserver_protocol::user::{MASTERS, User};
use client::transport::transport;
use k8s_openapi::api::resource::v1::{AllocationResult, ResourceClaim};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;
use crate::testing::device_names;
use says::{Says, comparable, differences, relative};
use worlds::World;
use worlds::volumes::{CLAIMS, VOLUMES};

const PODS: &str = "/api/v1/namespaces/default/pods";
/// How often a pod is tried: upstream's scheduler may not have heard yet of what was just created.
const TRIES: usize = 3;

/// What upstream's scheduler writes on a claim or a volume for a pod that it has found a place for. No
/// controller is here to bind them, so it gets no further.
const PROMISES: [(&str, &str); 2] = [
    (CLAIMS, "volume.kubernetes.io/selected-node"),
    (VOLUMES, "pv.kubernetes.io/bound-by-controller"),
];

/// Both schedulers over one server.
struct Peers {
    server: Server,
    client: Client,
    upstream: Child,
    dir: TempDir,
}

#[tokio::test(flavor = "multi_thread")]
async fn both_say_the_same_of_random_clusters() {
    let worlds = std::env::var("SCHEDULER_WORLDS").ok();
    let worlds = worlds.map_or(0..8, |text| {
        let (from, to) = text.split_once("..").unwrap();
        Range {
            start: from.parse().unwrap(),
            end: to.parse().unwrap(),
        }
    });
    let peers = Peers::start().await;
    let mut differences = Vec::new();
    for seed in worlds {
        let world = World::new(seed);
        peers.build(&world).await;
        for (at, pod) in world.pending.iter().enumerate() {
            if let Err(difference) = peers.compare(pod).await {
                differences.push(format!("world {seed}, pod {at}: {difference}\n{pod}"));
            }
        }
        peers.clear(&world).await;
    }
    assert!(
        differences.is_empty(),
        "{} differences\n{}",
        differences.len(),
        differences.join("\n\n")
    );
}

impl Peers {
    async fn start() -> Self {
        // The peer does not score storage capacity, as 1.37 does.
        let server = Server::start_at(api::minor::Minor::V1_36).await;
        server.namespace("default").await;
        server.namespace("other").await;
        for (name, value) in worlds::PRIORITIES {
            let class = json!({"metadata": {"name": name}, "value": value});
            let classes = "/apis/scheduling.k8s.io/v1/priorityclasses";
            server.create(classes, &class.to_string()).await.ok();
        }
        let dir = tempfile::tempdir().unwrap();
        let made = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_string()]).unwrap();
        let (cert, key) = (dir.path().join("cert"), dir.path().join("key"));
        fs::write(&cert, made.cert.pem()).unwrap();
        fs::write(&key, made.signing_key.serialize_pem()).unwrap();
        let address = server.listen(&cert, &key).await;
        let upstream = start(dir.path(), &format!("https://{address}"));
        let service = transport(server.service(User::new("admin", &[MASTERS])));
        Peers {
            client: Client::new(service, "default"),
            server,
            upstream,
            dir,
        }
    }

    async fn build(&self, world: &World) {
        for (path, object) in &world.objects {
            self.server.create(path, &object.to_string()).await.ok();
            // What others would report, and taints that only controllers take away.
            let path = format!("{path}/{}", object["metadata"]["name"].as_str().unwrap());
            if object["kind"] == "Node" {
                let taints = json!({"spec": {"taints": object["spec"]["taints"]}});
                self.server
                    .ask("PATCH", &path, &taints.to_string())
                    .await
                    .ok();
            }
            if object["status"].is_object() {
                let status = json!({"status": object["status"]}).to_string();
                self.server
                    .ask("PATCH", &format!("{path}/status"), &status)
                    .await
                    .ok();
            }
        }
    }

    async fn clear(&self, world: &World) {
        for (path, object) in world.objects.iter().rev() {
            let name = object["metadata"]["name"].as_str().unwrap();
            self.delete(&format!("{path}/{name}")).await;
        }
    }

    async fn delete(&self, path: &str) {
        let free = r#"{"metadata": {"finalizers": null}}"#;
        self.server.ask("PATCH", path, free).await;
        self.server
            .ask("DELETE", path, r#"{"gracePeriodSeconds": 0}"#)
            .await;
    }

    async fn get(&self, path: &str) -> Value {
        let answer = self.server.ask("GET", path, "").await;
        serde_json::from_str(&answer.doc.to_string()).unwrap()
    }

    async fn compare(&self, pod: &Value) -> Result<(), String> {
        let mut difference = String::new();
        for _ in 0..TRIES {
            let mut expected = self.expected(pod).await;
            let told = self.told(pod).await;
            expected
                .devices
                .retain(|node, _| told.devices.contains_key(node));
            // Upstream's plugin for devices knows nothing of pods that others refused for all nodes.
            if let Some(start) = told.message.strip_suffix(". not found")
                && expected.message.starts_with(start)
            {
                expected.message.clone_from(&told.message);
            }
            if expected == told {
                return Ok(());
            }
            difference = differences(&expected, &told);
        }
        Err(difference)
    }

    /// What this scheduler would say, with the pod as the server would have it.
    async fn expected(&self, pod: &Value) -> Says {
        let path = format!("{PODS}?dryRun=All");
        let pod = self.server.create(&path, &pod.to_string()).await.ok();
        let pod: Arc<Pod> = Arc::new(serde_json::from_str(&pod.to_string()).unwrap());
        let mut cache = Cache::default();
        let surroundings = Surroundings {
            now: Timestamp::now(),
            ..fill(&self.client, &mut cache, pod.uid()).await.unwrap().0
        };
        let profile = Profile::default();
        let explained = explain(&mut cache, &pod, &profile, &surroundings);
        let feasible = explained
            .nodes
            .iter()
            .filter(|one| one.rejections.is_empty());
        let feasible: Vec<_> = feasible.collect();
        let is_rated = feasible.len() > 1;
        let scores = feasible.iter().filter(|_| is_rated).flat_map(|verdict| {
            let scores = verdict.scores.iter();
            scores.map(|(plugin, score)| ((plugin.to_string(), verdict.node.clone()), *score))
        });
        let info = cache.prepare(&pod, &profile.defaults);
        let nominated = surroundings
            .nominated
            .iter()
            .map(|pod| (&*pod.nominated_node, pod));
        let nominated = Nominated::new(cache.snapshot_mut(), nominated);
        let snapshot = cache.snapshot();
        let mut devices = BTreeMap::new();
        if let Ok(state) = look(snapshot, &info, &profile) {
            for verdict in &feasible {
                let node = snapshot.node_named(&verdict.node).unwrap();
                let plan = dynamic_resources::plan(&state, node).unwrap();
                let allocations = plan.allocations.iter().map(|(_, allocation)| allocation);
                devices.insert(verdict.node.clone(), device_names(allocations));
            }
        }
        let (mut message, mut victims) = (String::new(), Vec::new());
        match schedule(snapshot, &info, &profile, &nominated, 0, 0).decision {
            Decision::Place(_) => {}
            Decision::Error(error) => message = error,
            Decision::Unfit(mut diagnosis) => {
                let circumstances = Circumstances {
                    budgets: &surroundings.budgets,
                    nominated: &nominated,
                    now: surroundings.now,
                    seed: 0,
                };
                let outcome = post_filter(snapshot, &info, &profile, &diagnosis, &circumstances);
                diagnosis.post_filter = outcome.message;
                message = diagnosis.message();
                let evicted = outcome.eviction.into_iter().flat_map(|one| one.victims);
                victims = evicted.map(|pod| pod.priority).collect();
                victims.sort_unstable();
            }
        }
        Says {
            message: comparable(&message),
            scores: relative(scores),
            victims,
            devices,
        }
    }

    /// What upstream's scheduler does say.
    async fn told(&self, pod: &Value) -> Says {
        let start = fs::metadata(self.log()).unwrap().len();
        let (before, allocated) = (self.priorities().await, self.allocations().await);
        let name = pod["metadata"]["name"].as_str().unwrap();
        let path = format!("{PODS}/{name}");
        self.server.create(PODS, &pod.to_string()).await.ok();
        let (message, is_promised) =
            eventually("upstream's scheduler looks at the pod", || async {
                let pod = self.get(&path).await;
                let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
                if let Some(known) = conditions.find(|one| one["type"] == "PodScheduled") {
                    let message = known["message"].as_str().unwrap_or_default();
                    return Some((message.to_string(), false));
                }
                let promised = self.promised().await;
                promised.map(|_| (String::new(), true))
            })
            .await;
        let after = if message.is_empty() {
            before.clone()
        } else {
            self.priorities().await
        };
        let bound = eventually("the pod is bound, or not", || async {
            let pod = self.get(&path).await;
            let node = pod["spec"]["nodeName"].as_str().map(str::to_string);
            let is_over = !message.is_empty() || is_promised || node.is_some();
            is_over.then_some(node)
        })
        .await;
        let mut new = self.allocations().await;
        new.retain(|claim, _| !allocated.contains_key(claim));
        let devices = bound.map(|node| (node, device_names(new.values())));
        self.delete(&path).await;
        // It may have found a place at last after it had said that there was none.
        if let Some(promised) = self.promised().await {
            let free = r#"{"metadata": {"annotations": null}, "spec": {"claimRef": null}}"#;
            self.server.ask("PATCH", &promised, free).await.ok();
            // Until it notices, the pod counts as placed.
            let gone = format!("\"Pod doesn't exist in informer cache\" pod=\"default/{name}\"");
            eventually("upstream's scheduler gives up the place", || async {
                self.log_since(start).contains(&gone).then_some(())
            })
            .await;
        }
        let lines = self.log_since(start);
        let gone = before
            .into_iter()
            .filter(|(uid, _)| !after.contains_key(uid));
        let mut victims: Vec<_> = gone.map(|(_, priority)| priority).collect();
        victims.sort_unstable();
        let lines = lines
            .lines()
            .filter(|line| line.contains("\"Plugin scored node for pod\""));
        let scores = lines.filter(|line| line.contains(&format!("/{name}\"")));
        let scores = scores.filter_map(|line| {
            let field = |name: &str| {
                let (_, rest) = line.split_once(&format!(" {name}="))?;
                Some(rest.split(' ').next()?.trim_matches('"').to_string())
            };
            Some((
                (field("plugin")?, field("node")?),
                field("score")?.parse().ok()?,
            ))
        });
        Says {
            message: comparable(&message),
            scores: relative(scores),
            victims,
            devices: devices.into_iter().collect(),
        }
    }

    fn log(&self) -> PathBuf {
        self.dir.path().join("log")
    }

    fn log_since(&self, start: u64) -> String {
        let mut log = File::open(self.log()).unwrap();
        log.seek(SeekFrom::Start(start)).unwrap();
        let mut lines = String::new();
        log.read_to_string(&mut lines).unwrap();
        lines
    }

    /// The claim or the volume that a pod is to get; pods here have one at most.
    async fn promised(&self) -> Option<String> {
        for (path, promise) in PROMISES {
            let all = self.get(path).await["items"].as_array().cloned();
            let mut all = all.into_iter().flatten();
            if let Some(one) = all.find(|one| one["metadata"]["annotations"][promise].is_string()) {
                return Some(format!("{path}/{}", one["metadata"]["name"].as_str()?));
            }
        }
        None
    }

    /// By name: what claims have.
    async fn allocations(&self) -> BTreeMap<String, AllocationResult> {
        let claims = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";
        let claims = self.get(claims).await["items"].as_array().cloned();
        let claims = claims.unwrap_or_default().into_iter();
        let claims = claims.map(|claim| -> ResourceClaim { client::from_value(claim).unwrap() });
        let allocated =
            claims.filter_map(|claim| Some((claim.metadata.name?, claim.status?.allocation?)));
        allocated.collect()
    }

    /// By uid: those who are on nodes and stay there.
    async fn priorities(&self) -> BTreeMap<String, i32> {
        let pods = self.get(PODS).await;
        let pods = pods["items"].as_array().cloned().unwrap_or_default();
        let pods = pods
            .into_iter()
            .map(|pod| -> Pod { client::from_value(pod).unwrap() });
        let pods = pods.filter(|pod| pod.is_assigned() && !pod.is_terminating());
        pods.map(|pod| (pod.uid().to_string(), pod.priority))
            .collect()
    }
}

impl Drop for Peers {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.upstream.kill();
        let _ = self.upstream.wait();
    }
}

fn start(dir: &Path, server: &str) -> Child {
    let kubeconfig = dir.join("kubeconfig");
    let cluster = json!({"server": server, "insecure-skip-tls-verify": true});
    let access = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "c",
        "clusters": [{"name": "c", "cluster": cluster}],
        "users": [{"name": "c", "user": {"token": ADMIN_TOKEN}}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
    });
    fs::write(&kubeconfig, access.to_string()).unwrap();
    let config = dir.join("config");
    let wanted = json!({
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "leaderElection": {"leaderElect": false},
        "clientConnection": {"kubeconfig": kubeconfig, "qps": 1000, "burst": 1000},
    });
    fs::write(&config, wanted.to_string()).unwrap();
    let program = std::env::var_os("KUBE_SCHEDULER");
    let mut command = Command::new(program.expect("KUBE_SCHEDULER names upstream's scheduler"));
    command
        .arg("--config")
        .arg(&config)
        .args(["--secure-port=0", "--vmodule=schedule_one=10"])
        .stdin(Stdio::null())
        .stderr(File::create(dir.join("log")).unwrap());
    command.spawn().unwrap()
}
