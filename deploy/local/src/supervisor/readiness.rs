//! Whether a cluster serves: its masters, what every cluster has, and its nodes.

use std::sync::Mutex;
use std::time::Duration;

use deploy::config::values::Url;
use seams::lock;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::{PROBE_PAUSE, Wake};
use crate::health::Probe;
use crate::{Layout, LocalError, Unit};

/// The interval of reports on what is not ready yet.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// What every cluster has: servers make it after the start.
const SYSTEM: &[&str] = &[
    "/api/v1/namespaces/default",
    "/api/v1/namespaces/kube-system",
    "/api/v1/namespaces/kube-public",
    "/api/v1/namespaces/kube-node-lease",
    "/api/v1/namespaces/default/services/kubernetes",
    "/apis/rbac.authorization.k8s.io/v1/clusterroles/cluster-admin",
    "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/cluster-admin",
];

/// What controllers add, where masters run them.
const CONTROLLED: &[&str] = &["/api/v1/namespaces/default/serviceaccounts/default"];

/// What tells whether the processes of a cluster serve.
pub(super) struct Readiness {
    layout: Layout,
    store: Probe,
    api: Option<Probe>,
    /// The start, in the API's time format up to the seconds, which sorts as text.
    started: String,
}

impl Readiness {
    /// With the administrators' certificates.
    pub(super) fn of(layout: &Layout) -> Result<Self, LocalError> {
        let store = match layout.admin() {
            None => Probe::plain(),
            Some(admin) => Probe::with_certificate(&layout.client_authority(), &admin)
                .map_err(LocalError::Options)?,
        };
        let api = layout.balancer().map(|_| api_probe(layout)).transpose()?;
        let started = OffsetDateTime::now_utc().format(&Rfc3339);
        let mut started = started.unwrap_or_default();
        started.truncate("2000-01-01T00:00:00".len());
        Ok(Self {
            started,
            layout: layout.clone(),
            store,
            api,
        })
    }

    /// Waits until all that ought to serve do, and tells from time to time what does not.
    pub(super) async fn wait(&self, wanted: &Mutex<Vec<Unit>>, wake: &mpsc::Sender<Wake>) {
        let mut silence = Instant::now();
        loop {
            let units = lock(wanted).clone();
            let reasons = self.missing(&units).await;
            if reasons.is_empty() && !units.is_empty() {
                return;
            }
            if silence.elapsed() >= REPORT_INTERVAL {
                silence = Instant::now();
                // The supervisor may be gone.
                let _ = wake.send(Wake::Waiting(reasons)).await;
            }
            sleep(PROBE_PAUSE).await;
        }
    }

    /// What is not ready, and why.
    async fn missing(&self, units: &[Unit]) -> Vec<(String, String)> {
        let mut reasons = Vec::new();
        let mut served_by = None;
        for unit in units {
            let Unit::Master(master) = *unit else {
                continue;
            };
            let mut serves = self.store.check(&self.layout.client_url(master)).await;
            if let (Ok(()), Some(api), Some(url)) =
                (&serves, &self.api, self.layout.api_url(master))
            {
                serves = api.check_api(&url).await;
                served_by = Some(url);
            }
            if let Err(why) = serves {
                reasons.push((unit.to_string(), why));
            }
        }
        if let (Some(api), Some(url), true) = (&self.api, served_by, reasons.is_empty()) {
            let has_nodes = units.iter().any(|unit| matches!(unit, Unit::Node(_)));
            let mut contents = self.contents(api, &url, has_nodes).await;
            let is_real = |unit: &&Unit| self.layout.real_node(**unit).is_some();
            for node in units.iter().filter(is_real) {
                if let Err(why) = self.check_real_node(api, &url, *node).await {
                    contents = Err((node.to_string(), why));
                }
            }
            reasons.extend(contents.err());
        }
        reasons
    }

    /// A resumed cluster has Nodes that are Ready from its previous run, so the Lease counts too.
    async fn check_real_node(&self, api: &Probe, url: &Url, unit: Unit) -> Result<(), String> {
        let name = self.layout.node_name(unit);
        let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
        let lease = api.object(url, &format!("{leases}/{name}")).await;
        if lease["spec"]["renewTime"].as_str() < Some(&self.started) {
            let log = self.layout.log_file(unit);
            return Err(format!("no heartbeat yet; its log is {}", log.display()));
        }
        let node = api.object(url, &format!("/api/v1/nodes/{name}")).await;
        let mut conditions = node["status"]["conditions"]
            .as_array()
            .into_iter()
            .flatten();
        match conditions.find(|condition| condition["type"] == "Ready") {
            Some(ready) if ready["status"] == "True" => Ok(()),
            ready => {
                let message = ready.and_then(|ready| ready["message"].as_str());
                Err(message.unwrap_or("no status yet").into())
            }
        }
    }

    /// Whether the API has what every cluster has, and all nodes.
    async fn contents(&self, api: &Probe, url: &Url, nodes: bool) -> Result<(), (String, String)> {
        if nodes {
            let all = self.layout.real_nodes().count() + self.layout.hollow() as usize;
            let ready = api.ready_nodes(url).await;
            let ready = ready.map_err(|why| ("nodes".to_string(), why))?;
            if ready < all {
                return Err(("nodes".into(), format!("{ready} of {all} are ready")));
            }
        }
        let paths = match self.layout.has_controllers() {
            true => &[SYSTEM, CONTROLLED].concat(),
            false => SYSTEM,
        };
        match api.lacks(url, paths).await {
            Ok(None) => Ok(()),
            Ok(Some(path)) => Err(("the API".into(), format!("there is no {path} yet"))),
            Err(why) => Err(("the API".into(), why)),
        }
    }
}

/// A probe of API servers, as their administrator.
pub(super) fn api_probe(layout: &Layout) -> Result<Probe, LocalError> {
    Probe::with_certificate(&layout.api_authority(), &layout.api_admin())
        .map_err(LocalError::Options)
}
