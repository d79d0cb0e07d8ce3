//! How requests get to an API server: one type for whatever carries them, and who sends them.

use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::{BoxFuture, ready};
use futures::{FutureExt, TryFutureExt};
use http::header::{HeaderValue, USER_AGENT};
use http::{Method, Request, Response};
use http_body::Body as HttpBody;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use kube::client::Body;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, Service, ServiceExt, service_fn};

use api::fence::{self, Fence};

use crate::throttle::{Rate, throttled};

/// The body of a response.
pub type ResponseBody = UnsyncBoxBody<Bytes, BoxError>;

/// Whatever carries requests of one identity to an API server.
pub type Transport = BoxCloneSyncService<Request<Body>, Response<ResponseBody>, BoxError>;

/// A transport out of any service, such as an API server in the same process.
pub fn transport<S, B>(service: S) -> Transport
where
    S: Service<Request<Body>, Response = Response<B>> + Clone + Send + Sync + 'static,
    S::Future: Send + 'static,
    S::Error: Into<BoxError> + 'static,
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    BoxCloneSyncService::new(Erased(service))
}

#[derive(Clone)]
struct Erased<S>(S);

impl<S, B> Service<Request<Body>> for Erased<S>
where
    S: Service<Request<Body>, Response = Response<B>>,
    S::Future: Send + 'static,
    S::Error: Into<BoxError> + 'static,
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    type Response = Response<ResponseBody>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.0.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let response = self.0.call(request).map_err(Into::into);
        let response = response
            .map_ok(|response| response.map(|body| body.map_err(Into::into).boxed_unsync()));
        Box::pin(response)
    }
}

/// Who sends requests.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Identity {
    /// The component itself, such as `system:kube-controller-manager`.
    Component,
    /// A service account.
    ServiceAccount {
        /// Its namespace.
        namespace: String,
        /// Its name.
        name: String,
    },
}

impl Identity {
    /// A service account of the cluster's own, as upstream's controllers have one each.
    pub fn system(name: &str) -> Self {
        Self::ServiceAccount {
            namespace: "kube-system".to_string(),
            name: name.to_string(),
        }
    }

    /// Name and groups of the user that a service account is; none for the component itself, which
    /// whoever carries requests knows.
    pub fn user(&self) -> Option<(String, Vec<String>)> {
        let Self::ServiceAccount { namespace, name } = self else {
            return None;
        };
        let groups = vec![
            "system:serviceaccounts".to_string(),
            format!("system:serviceaccounts:{namespace}"),
            "system:authenticated".to_string(),
        ];
        Some((api::user_name::of_service_account(namespace, name), groups))
    }
}

type Connect = dyn Fn(&Identity) -> Transport + Send + Sync;

/// A component's access to the API: clients for it and for the service accounts of its parts.
#[derive(Clone)]
pub struct Access {
    agent: Arc<str>,
    connect: Arc<Connect>,
}

impl Access {
    /// Access by whatever carries requests of an identity. Objects remember the `agent` as their
    /// manager: upstream's name of the component, such as `kube-scheduler`.
    pub fn new(
        agent: &str,
        connect: impl Fn(&Identity) -> Transport + Send + Sync + 'static,
    ) -> Self {
        Self {
            agent: agent.into(),
            connect: Arc::new(connect),
        }
    }

    /// The same access, in which each client has its own limit, if there is one.
    pub fn limited_to(&self, rate: Option<Rate>) -> Self {
        let Some(rate) = rate else {
            return self.clone();
        };
        let connect = self.connect.clone();
        Self::new(&self.agent, move |identity| {
            throttled(connect(identity), rate)
        })
    }

    /// The same access, in which each request first awaits a future.
    pub fn delayed_by<F>(&self, wait: impl Fn() -> F + Clone + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let connect = self.connect.clone();
        Self::new(&self.agent, move |identity| {
            let inner = connect(identity);
            let wait = wait.clone();
            Transport::new(service_fn(move |request| {
                let send = inner.clone().oneshot(request);
                wait().then(|()| send)
            }))
        })
    }

    /// A client whose writes happen only while a fence holds.
    pub fn client(&self, identity: &Identity, fence: Option<&Fence>) -> kube::Client {
        kube::Client::new(self.transport(identity, fence), "default")
    }

    /// The same without a client around it.
    pub fn transport(&self, identity: &Identity, fence: Option<&Fence>) -> Transport {
        let agent = match identity {
            Identity::Component => self.agent.to_string(),
            Identity::ServiceAccount { namespace, name } => {
                format!(
                    "{}/trireme system:serviceaccount:{namespace}:{name}",
                    self.agent
                )
            }
        };
        transport(Stamped {
            inner: (self.connect)(identity),
            agent: HeaderValue::from_bytes(agent.as_bytes()).ok(),
            fence: fence.cloned(),
        })
    }
}

/// Adds the component's name to requests, and its fence to those that write.
#[derive(Clone)]
struct Stamped {
    inner: Transport,
    agent: Option<HeaderValue>,
    fence: Option<Fence>,
}

impl Service<Request<Body>> for Stamped {
    type Response = Response<ResponseBody>;
    type Error = BoxError;
    type Future = <Transport as Service<Request<Body>>>::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        let headers = request.headers_mut();
        if let Some(agent) = &self.agent {
            headers.entry(USER_AGENT).or_insert_with(|| agent.clone());
        }
        if let Some(fence) = self.fence.as_ref().filter(|_| !is_read) {
            match HeaderValue::from_bytes(fence.to_string().as_bytes()) {
                Ok(fence) => headers.insert(fence::HEADER, fence),
                // Nothing is written without the fence that was asked for.
                Err(error) => return Box::pin(ready(Err(error.into()))),
            };
        }
        if !spans::is_enabled() {
            return self.inner.call(request);
        }
        // kube's client calls this in a task of its own. Only the future runs in the sender's span.
        let inner = self.inner.clone();
        Box::pin(async move {
            spans::inject(request.headers_mut());
            inner.oneshot(request).await
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_fence_that_cannot_be_told_lets_nothing_be_written() {
        let access = Access::new("test", |_| {
            transport(tower::service_fn(|request: Request<Body>| async move {
                let fence = request.headers().get(fence::HEADER).cloned();
                let told = fence.map_or(Bytes::new(), |fence| fence.as_bytes().to_vec().into());
                Ok::<_, BoxError>(Response::new(http_body_util::Full::from(told)))
            }))
        });
        let ask = async |method: Method, name: &str| {
            let fence = Fence::of_lease("a", name, 3);
            let mut transport = access.transport(&Identity::Component, Some(&fence));
            let mut request = Request::new(Body::empty());
            *request.method_mut() = method;
            let response = transport.call(request).await?;
            response
                .into_body()
                .collect()
                .await
                .map(|body| body.to_bytes())
        };
        let told = ask(Method::POST, "b").await.unwrap();
        assert_eq!(told, "/trireme/fences/a/b@3");
        assert_eq!(ask(Method::GET, "b").await.unwrap(), "");
        assert!(ask(Method::POST, "b\n").await.is_err());
    }
}
