//! The `rest_client_*` metrics: this process's requests to API servers.

use http::{Method, Request, Response, StatusCode};
use kube::client::Body;
use seams::metrics::{Counter, Family, Histogram};
use tokio::time::Instant;
use tower::{ServiceExt, service_fn};

use super::metrics;
use crate::transport::Transport;

const BUCKETS: &[f64] = &[
    0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 15.0, 30.0, 60.0,
];
/// Bounds the label: the console forwards any method.
const METHODS: [&str; 6] = ["GET", "PUT", "PATCH", "POST", "DELETE", "HEAD"];

/// Counts the requests of a transport under a `host` label. [`Remote`](crate::Remote) counts its own.
pub fn measured(host: &'static str, inner: Transport) -> Transport {
    Transport::new(service_fn(move |request: Request<Body>| {
        let attempt = Attempt::start(host, request.method());
        let response = inner.clone().oneshot(request);
        futures::FutureExt::inspect(response, move |response| attempt.finish(response))
    }))
}

pub(super) struct Requests {
    counts: Family<Counter>,
    durations: Family<Histogram>,
}

impl Default for Requests {
    fn default() -> Self {
        Self {
            counts: Family::new(
                "rest_client_requests_total",
                "Requests to API servers.",
                &["code", "host", "method"],
                (),
            ),
            durations: Family::new(
                "rest_client_request_duration_seconds",
                "Time until an API server sent the response's headers.",
                &["host", "verb"],
                BUCKETS,
            ),
        }
    }
}

impl Requests {
    pub(super) fn write(&self, out: &mut String) {
        self.counts.write(out);
        self.durations.write(out);
    }
}

/// One request to one server. If it is dropped unfinished, it counts as an error.
pub(crate) struct Attempt<'a> {
    host: &'a str,
    method: &'static str,
    started: Instant,
    status: Option<StatusCode>,
}

impl<'a> Attempt<'a> {
    pub(crate) fn start(host: &'a str, method: &Method) -> Self {
        let known = METHODS.into_iter().find(|known| *known == method.as_str());
        Self {
            host,
            method: known.unwrap_or("other"),
            started: Instant::now(),
            status: None,
        }
    }

    pub(crate) fn finish<B, E>(mut self, response: &Result<Response<B>, E>) {
        self.status = response.as_ref().ok().map(Response::status);
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let Requests { counts, durations } = &metrics().requests;
        let code = self.status.as_ref().map_or("<error>", StatusCode::as_str);
        counts.of(&[code, self.host, self.method]).inc();
        let seconds = self.started.elapsed().as_secs_f64();
        durations.of(&[self.host, self.method]).observe(seconds);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_and_abandoned_requests_are_counted() {
        Attempt::start("h", &Method::PUT).finish(&Ok::<_, ()>(Response::new(())));
        drop(Attempt::start("h", &Method::TRACE));
        let mut page = String::new();
        metrics().requests.write(&mut page);
        for line in [
            r#"rest_client_requests_total{code="200",host="h",method="PUT"} 1"#,
            r#"rest_client_requests_total{code="<error>",host="h",method="other"} 1"#,
            r#"rest_client_request_duration_seconds_count{host="h",verb="PUT"} 1"#,
        ] {
            assert!(page.contains(line), "{line}\n{page}");
        }
    }
}
