//! A cluster whose controllers a test drives itself, on clocks that only it moves.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use client::{Queue, View as _, clock};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::Api;
use kube::api::{Patch, PatchParams};
use seams::{Clock, RealClock, lock};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Cluster, eventually};
use crate::{Context, Controller, Row};

struct ManualClock(Mutex<(Instant, SystemTime)>);

impl Clock for ManualClock {
    fn now(&self) -> Instant {
        lock(&self.0).0
    }

    fn wall(&self) -> SystemTime {
        lock(&self.0).1
    }
}

pub(crate) struct ManualCluster {
    pub(crate) cluster: Cluster,
    context: Context,
    clock: Arc<ManualClock>,
    pub(crate) is_lease_informer_stuck: watch::Sender<bool>,
}

impl ManualCluster {
    pub(crate) async fn start<C: Controller>(service_account: &'static str) -> Self {
        let mut cluster = Cluster::start().await;
        let clock = Arc::new(ManualClock(Mutex::new((RealClock.now(), RealClock.wall()))));
        cluster.seams.clock = clock.clone();
        Self {
            is_lease_informer_stuck: cluster.hold("/apis/coordination.k8s.io/v1/leases", false),
            context: cluster.context(&Row::of::<C>("test", service_account)),
            cluster,
            clock,
        }
    }

    /// The controller of a new term.
    pub(crate) async fn controller<C: Controller>(&self) -> C {
        let queue = Queue::new("test", self.context.seams.rng.clone());
        let controller = C::start(&self.context, &queue);
        self.context.informers.synced().await;
        controller
    }

    pub(crate) fn advance(&self, monotonic: Duration, wall: Duration) {
        let mut clocks = lock(&self.clock.0);
        *clocks = (clocks.0 + monotonic, clocks.1 + wall);
    }

    pub(crate) async fn renew(&self, name: &str) {
        let leases = Api::<Lease>::namespaced(self.cluster.admin.clone(), "kube-node-lease");
        let lease = Patch::Apply(
            json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": name}, "spec": {"renewTime": MicroTime(clock::now(&*self.clock))}}),
        );
        let written = leases
            .patch(name, &PatchParams::apply("test"), &lease)
            .await
            .unwrap();
        if *self.is_lease_informer_stuck.borrow() {
            return;
        }
        let informer = self.context.informers.of::<Lease>();
        eventually("the informer has the renewal", || async {
            informer
                .get("kube-node-lease", name)
                .filter(|seen| seen.version() == written.version())
        })
        .await;
        // Subscribing waits for the handlers that are running.
        drop(informer.on_change(|_, _| {}));
    }

    /// Lets a multiple of 10 s pass, with a renewal after each.
    pub(crate) async fn observe_for(&self, seconds: u64) {
        let step = Duration::from_secs(10);
        for _ in 0..seconds / step.as_secs() {
            self.advance(step, step);
            self.renew("alive").await;
        }
    }

    pub(crate) async fn create(&self, path: &str, object: Value) {
        self.cluster
            .server
            .create(path, &object.to_string())
            .await
            .ok();
    }

    pub(crate) async fn exists(&self, path: &str) -> bool {
        self.cluster.server.ask("GET", path, "").await.code != 404
    }
}
