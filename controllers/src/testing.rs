//! A real API server on a store in memory for tests of controllers, with clients for anybody.

mod manual_cluster;

use std::fmt::Debug;
use std::sync::Arc;

use api::minor::Minor;
use apiserver::testing::Server;
pub(crate) use apiserver::testing::eventually;
use apiserver_protocol::user::{MASTERS, User};
use client::transport::transport;
use client::{Access, Identity, Informers};
use futures::{StreamExt, stream};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use jiff::Timestamp;
use kube::client::Body;
use seams::{Seams, Tasks};
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tower::Service as _;

pub(crate) use self::manual_cluster::ManualCluster;
use crate::context::Context;
use crate::controller::Row;
use crate::manager::Manager;
use crate::metrics::Page;
use crate::settings::Settings;

/// An API server, and what runs against it; all of it ends when this is dropped.
pub(crate) struct Cluster {
    pub(crate) server: Server,
    /// Access as kube-controller-manager and its service accounts have it.
    pub(crate) access: Access,
    /// A client that may do everything.
    pub(crate) admin: kube::Client,
    pub(crate) seams: Seams,
    pub(crate) tasks: Tasks,
}

impl Cluster {
    /// A server without controllers. Namespaces have no service accounts: see `Server::namespace`.
    pub(crate) async fn start() -> Self {
        Self::around(Server::start().await)
    }

    /// A cluster that serves `minor` until [`Server::finalize`] is called on its `server`.
    pub(crate) async fn start_at(minor: Minor) -> Self {
        Self::around(Server::start_at(minor).await)
    }

    pub(crate) fn around(server: Server) -> Self {
        let api = server.api.clone();
        let access = Access::new("kube-controller-manager", move |identity: &Identity| {
            let user = match identity.user() {
                Some((name, groups)) => User {
                    name,
                    groups,
                    ..User::default()
                },
                None => User::new("system:kube-controller-manager", &[]),
            };
            transport(apiserver::in_process::InProcess::new(api.clone(), user))
        });
        let admin = transport(server.service(User::new("admin", &[MASTERS])));
        let seams = Seams::real();
        Self {
            tasks: seams.tasks(),
            admin: kube::Client::new(admin, "default"),
            access,
            server,
            seams,
        }
    }

    /// Controllers that run from now on hear nothing from a path while this holds it, except the responses to creates.
    pub(crate) fn hold(&mut self, path: &'static str, is_held: bool) -> watch::Sender<bool> {
        let (sender, held) = watch::channel(is_held);
        let access = self.access.clone();
        self.access = Access::new("kube-controller-manager", move |identity: &Identity| {
            let (way, held) = (access.transport(identity, None), held.clone());
            transport(tower::service_fn(move |request: Request<Body>| {
                let is_meant =
                    request.uri().path() == path && request.method() != http::Method::POST;
                let (answer, held) = (way.clone().call(request), held.clone());
                async move {
                    let answer = answer.await?;
                    Ok::<_, tower::BoxError>(answer.map(|body| {
                        let pieces =
                            stream::unfold((body, held), move |(mut body, mut held)| async move {
                                let piece = body.frame().await?;
                                let _ = held.wait_for(|is_held| !is_held || !is_meant).await;
                                Some((piece, (body, held)))
                            });
                        StreamBody::new(pieces).boxed_unsync()
                    }))
                }
            }))
        });
        sender
    }

    /// While this is true, controllers that run from now on cannot list or watch a path. A watch that it ends cannot be
    /// resumed, so their informer lists again.
    pub(crate) fn interrupt_watches(&mut self, path: &'static str) -> watch::Sender<bool> {
        let (sender, interrupted) = watch::channel(false);
        let access = self.access.clone();
        self.access = Access::new("kube-controller-manager", move |identity: &Identity| {
            let (way, interrupted) = (access.transport(identity, None), interrupted.clone());
            transport(tower::service_fn(move |request: Request<Body>| {
                let (mut way, mut interrupted) = (way.clone(), interrupted.clone());
                async move {
                    if request.uri().path() != path || request.method() != http::Method::GET {
                        return way.call(request).await;
                    }
                    interrupted.wait_for(|is| !is).await?;
                    let query = request.uri().query().unwrap_or_default();
                    if query.contains("resourceVersion=") {
                        let expired = Response::builder().status(StatusCode::GONE);
                        return Ok(expired.body(Default::default())?);
                    }
                    let end = async move { interrupted.changed().await };
                    Ok(way.call(request).await?.map(|body| {
                        StreamBody::new(BodyStream::new(body).take_until(end)).boxed_unsync()
                    }))
                }
            }))
        });
        sender
    }

    /// An administrator's request, which must succeed. PATCH is a merge patch.
    pub(crate) async fn request(
        &self,
        method: &str,
        path: &str,
        body: serde_json::Value,
    ) -> serde_json::Value {
        let response = self.server.ask(method, path, &body.to_string()).await;
        serde_json::from_str(&response.ok().to_string()).unwrap()
    }

    /// The context of a controller that a test drives itself.
    pub(crate) fn context(&self, row: &Row) -> Context {
        let access = self.access.clone();
        Manager::new(&[], access, Settings::default(), &self.seams, &self.tasks).silent_context(row)
    }

    /// Runs controllers until the cluster is dropped.
    pub(crate) fn run(&self, rows: &[Row]) {
        self.run_with(rows, Settings::default());
    }

    /// Runs one controller and returns its metrics, which no other test shares.
    pub(crate) fn run_metered<P: Page>(&self, row: &Row) -> Arc<P> {
        let context = self.context(row);
        let page = P::published(&context);
        self.tasks.spawn("controller", (row.run)(context));
        page
    }

    /// Runs controllers that are set up otherwise. Returns the informers that they share.
    pub(crate) fn run_with(&self, rows: &[Row], settings: Settings) -> Informers {
        let access = self.access.clone();
        let manager = Manager::new(rows, access, settings, &self.seams, &self.tasks);
        let informers = manager.informers().clone();
        let tasks = self.tasks.clone();
        self.tasks.spawn("controllers", async move {
            manager.run(None, &tasks).await;
        });
        informers
    }

    /// The same, and waits until those have synced.
    pub(crate) async fn run_synced(&self, rows: &[Row], settings: Settings) {
        let informers = self.run_with(rows, settings);
        // Each controller has its own handle, so this one must ask for the same informers.
        for row in rows {
            (row.warm)(&Context {
                informers: informers.clone(),
                ..self.context(row)
            });
        }
        informers.synced().await;
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

/// A time in seconds since the Unix epoch.
pub(crate) fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

/// Decodes a fixture.
pub(crate) fn from<T: DeserializeOwned>(value: serde_json::Value) -> T {
    client::from_value(value).unwrap()
}

/// Waits until there is no object of a name.
pub(crate) async fn gone<K>(objects: &kube::Api<K>, name: &str)
where
    K: Clone + DeserializeOwned + Debug,
{
    let what = format!("{name} is gone");
    eventually(&what, || async {
        objects.get_opt(name).await.unwrap().is_none().then_some(())
    })
    .await;
}

/// Waits until a selector finds so many pods that nobody wants gone.
pub(crate) async fn pods_of(
    pods: &kube::Api<k8s_openapi::api::core::v1::Pod>,
    selector: &str,
    count: usize,
) -> Vec<k8s_openapi::api::core::v1::Pod> {
    let which = kube::api::ListParams::default().labels(selector);
    let what = format!("there are {count} pods of {selector}");
    eventually(&what, || async {
        let mut all = pods.list(&which).await.ok()?.items;
        all.retain(|pod| pod.metadata.deletion_timestamp.is_none());
        (all.len() == count).then_some(all)
    })
    .await
}

/// Says of pods what their node would say once they serve.
pub(crate) async fn make_ready(
    pods: &kube::Api<k8s_openapi::api::core::v1::Pod>,
    which: &[k8s_openapi::api::core::v1::Pod],
) {
    let now = "2026-01-01T00:00:00Z";
    let patch = serde_json::json!({"status": {"phase": "Running", "conditions": [
        {"type": "Ready", "status": "True", "lastTransitionTime": now}]}});
    let patch = kube::api::Patch::Merge(patch);
    for pod in which {
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        // One that is gone meanwhile needs nothing.
        let _ = pods
            .patch_status(name, &kube::api::PatchParams::default(), &patch)
            .await;
    }
}
