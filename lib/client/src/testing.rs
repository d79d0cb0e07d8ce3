//! A real API server for tests of this crate, and ways to it that fail as they are told.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use apiserver::testing::Server;
use apiserver_protocol::user::{MASTERS, User};
use futures::future::BoxFuture;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use kube::client::Body;
use tokio::sync::watch;
use tower::{BoxError, Service};

use crate::transport::{Access, ResponseBody, Transport, transport};

/// Requests of somebody who may do everything.
pub(crate) fn admin(server: &Server) -> Transport {
    transport(server.service(User::new("admin", &[MASTERS])))
}

/// A client of somebody who may do everything.
pub(crate) fn client(server: &Server) -> kube::Client {
    kube::Client::new(admin(server), "default")
}

/// A way to one of several servers.
#[derive(Clone)]
pub(crate) struct Switch {
    inner: Arc<Inner>,
}

struct Inner {
    ways: Vec<Transport>,
    at: AtomicUsize,
    asked: Mutex<Vec<String>>,
    refusals: Mutex<VecDeque<u16>>,
    /// The next request that writes gets no answer.
    ignores_next: AtomicBool,
    /// What is open breaks off when this changes.
    cut: watch::Sender<u64>,
    stalled: watch::Sender<bool>,
}

impl Switch {
    pub(crate) fn new(ways: Vec<Transport>) -> Self {
        Self {
            inner: Arc::new(Inner {
                ways,
                at: AtomicUsize::new(0),
                asked: Mutex::default(),
                refusals: Mutex::default(),
                ignores_next: AtomicBool::new(false),
                cut: watch::Sender::new(0),
                stalled: watch::Sender::new(false),
            }),
        }
    }

    pub(crate) fn access(&self) -> Access {
        let this = self.clone();
        Access::new("test", move |_| transport(this.clone()))
    }

    pub(crate) fn client(&self) -> kube::Client {
        kube::Client::new(transport(self.clone()), "default")
    }

    /// Goes to another server; what is open breaks off.
    pub(crate) fn turn(&self, at: usize) {
        self.inner.at.store(at, Ordering::SeqCst);
        self.inner.cut.send_modify(|cut| *cut += 1);
    }

    /// What is open breaks off, and the next request is refused.
    pub(crate) fn refuse_next(&self, code: u16) {
        self.refuse_each(&[code]);
    }

    /// The same for several requests in a row.
    pub(crate) fn refuse_each(&self, codes: &[u16]) {
        *self.inner.refusals.lock().unwrap() = codes.iter().copied().collect();
        self.inner.cut.send_modify(|cut| *cut += 1);
    }

    /// The next request that writes does not arrive, and is never answered.
    pub(crate) fn ignore_next(&self) {
        self.inner.ignores_next.store(true, Ordering::SeqCst);
    }

    /// Nothing passes, in either direction, as long as it is stalled.
    pub(crate) fn stall(&self, is_stalled: bool) {
        self.inner.stalled.send_replace(is_stalled);
    }

    /// What was asked for since this was called last.
    pub(crate) fn asked(&self) -> Vec<String> {
        std::mem::take(&mut *self.inner.asked.lock().unwrap())
    }
}

impl Service<Request<Body>> for Switch {
    type Response = Response<ResponseBody>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let inner = self.inner.clone();
        Box::pin(async move {
            let flows = async |stalled: &watch::Sender<bool>| {
                let _ = stalled.subscribe().wait_for(|is| !is).await;
            };
            flows(&inner.stalled).await;
            let asked = format!("{} {}", request.method(), request.uri());
            inner.asked.lock().unwrap().push(asked);
            let refusal = inner.refusals.lock().unwrap().pop_front();
            if let Some(code) = refusal {
                let status = serde_json::json!({"kind": "Status", "code": code, "message": "told"});
                let body = http_body_util::Full::from(status.to_string());
                let body = body.map_err(|never| match never {}).boxed_unsync();
                return Ok(Response::builder().status(code).body(body)?);
            }
            if request.method() != Method::GET && inner.ignores_next.swap(false, Ordering::SeqCst) {
                return std::future::pending().await;
            }
            let mut cut = inner.cut.subscribe();
            let mut way = inner.ways[inner.at.load(Ordering::SeqCst)].clone();
            let response = tokio::select! {
                response = way.call(request) => response?,
                _ = cut.changed() => return Err("cut".into()),
            };
            flows(&inner.stalled).await;
            Ok(response.map(|body| {
                let pieces = futures::stream::unfold(Some((body, cut)), move |state| {
                    let stalled = inner.stalled.subscribe();
                    async move {
                        let (mut body, mut cut) = state?;
                        let frame = tokio::select! {
                            biased;
                            _ = cut.changed() => return Some((Err("cut".into()), None)),
                            frame = body.frame() => frame?,
                        };
                        let _ = stalled.clone().wait_for(|is| !is).await;
                        Some((frame, Some((body, cut))))
                    }
                });
                StreamBody::new(pieces).boxed_unsync()
            }))
        })
    }
}
