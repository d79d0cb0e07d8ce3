//! The Kubernetes minor that the cluster serves, polled from `/version`.

use std::time::Duration;

use api::gates;
use api::minor::Minor;
use http::Request;
use kube::client::Body;
use seams::{Backoff, Duty, Evidence, Seams, Tasks};
use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Between polls until the newest minor is served.
const POLL: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(10));
/// Between later polls: only a restore lowers the minor.
const RECHECK_INTERVAL: Duration = Duration::from_secs(300);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const DUTY: Duty = Duty::new("served-minor", "read the served Kubernetes version").optional();

/// Follows the served minor. Clones share one poller.
#[derive(Debug, Clone)]
pub struct ServedMinor(watch::Sender<Option<Minor>>);

impl ServedMinor {
    /// Polls until the tasks end.
    pub fn start(client: kube::Client, seams: &Seams, tasks: &Tasks) -> Self {
        let served = Self(watch::Sender::new(None));
        let shared = served.clone();
        let seams = seams.clone();
        tasks.keep(DUTY, move |_, evidence| {
            shared.clone().poll(client.clone(), seams.clone(), evidence)
        });
        served
    }

    /// Asks once. `None` if the server is unavailable.
    pub async fn fetch_once(client: &kube::Client) -> Option<Minor> {
        Self(watch::Sender::new(None)).fetch(client).await
    }

    /// The minor; the oldest until a server has responded.
    pub fn get(&self) -> Minor {
        self.try_get().unwrap_or(Minor::OLDEST)
    }

    /// The minor, if a server has responded.
    pub fn try_get(&self) -> Option<Minor> {
        *self.0.borrow()
    }

    /// Whether a feature gate is on in that minor.
    pub fn is_on(&self, gate: &str) -> bool {
        gates::is_on(gate, self.get())
    }

    /// Waits until this minor or a newer one is known to be served.
    pub async fn wait_for(&self, minor: Minor) {
        // `self` holds a sender, so the channel stays open.
        let _ = self
            .0
            .subscribe()
            .wait_for(|served| *served >= Some(minor))
            .await;
    }

    /// Calls `handler` when the minor becomes known and when it changes, until the tasks end.
    pub fn on_change(&self, handler: impl Fn() + Send + 'static, tasks: &Tasks) {
        let mut changes = self.0.subscribe();
        let notifying = async move {
            while changes.changed().await.is_ok() {
                handler();
            }
        };
        tasks.spawn(
            DUTY.code(),
            tasks.token().run_until_cancelled_owned(notifying),
        );
    }

    async fn poll(self, client: kube::Client, seams: Seams, evidence: Evidence) {
        let mut backoff = POLL;
        loop {
            let fetched = timeout(REQUEST_TIMEOUT, self.fetch(&client)).await;
            let fetched = fetched.ok().flatten().ok_or("the API is unavailable");
            evidence.record(&fetched);
            if let Ok(minor) = fetched {
                self.0
                    .send_if_modified(|served| served.replace(minor) != Some(minor));
            }
            let mut pause = backoff.next(&*seams.rng);
            if fetched == Ok(Minor::NEWEST) {
                pause += RECHECK_INTERVAL;
            }
            sleep(pause).await;
        }
    }

    /// `None` if the server is unavailable. One that withholds its version changes nothing, but must not keep
    /// components from starting.
    async fn fetch(&self, client: &kube::Client) -> Option<Minor> {
        let request = Request::get("/version").body(Body::empty()).ok()?;
        let response = client.send(request).await.ok()?;
        if !matches!(response.status().as_u16(), 200 | 403 | 404) {
            return None;
        }
        let body = response.into_body().collect_bytes().await.ok()?;
        Some(parse(&body).unwrap_or_else(|| self.get()))
    }
}

/// The nearest minor to that of a `/version` document.
fn parse(body: &[u8]) -> Option<Minor> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Version {
        minor: String,
        emulation_minor: Option<String>,
    }
    let version: Version = serde_json::from_slice(body).ok()?;
    let text = version.emulation_minor.unwrap_or(version.minor);
    let number: u8 = text.trim_end_matches('+').parse().ok()?;
    let nearest = Minor::ALL
        .into_iter()
        .rfind(|minor| minor.number() <= number);
    Some(nearest.unwrap_or(Minor::OLDEST))
}

#[cfg(test)]
mod tests {
    use apiserver::testing::{Server, until};
    use k8s_openapi::api::resource::v1::DeviceTaintRule;

    use super::*;
    use crate::{Informers, testing};

    #[test]
    fn the_emulated_minor_counts() {
        for (body, expected) in [
            (
                r#"{"minor":"37","emulationMinor":"36"}"#,
                Some(Minor::V1_36),
            ),
            (r#"{"minor":"37+"}"#, Some(Minor::V1_37)),
            (r#"{"minor":"30"}"#, Some(Minor::OLDEST)),
            (r#"{"minor":"99"}"#, Some(Minor::NEWEST)),
            (r#"{"kind":"Status"}"#, None),
        ] {
            assert_eq!(parse(body.as_bytes()), expected, "{body}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_informer_of_a_new_kind_is_empty_until_the_switch() {
        let server = Server::start_at(Minor::V1_36).await;
        let informers = Informers::new(testing::client(&server), &Seams::real(), &server.tasks);
        let rules = informers.of::<DeviceTaintRule>();
        let minor = informers.minor();
        informers.synced().await;
        assert_eq!(minor.try_get(), Some(Minor::V1_36));

        server.finalize().await;
        let rule =
            r#"{"metadata":{"name":"r"},"spec":{"taint":{"key":"k","effect":"NoSchedule"}}}"#;
        server
            .create("/apis/resource.k8s.io/v1/devicetaintrules", rule)
            .await
            .ok();
        until("the switch is seen", || async {
            rules.len() == 1 && minor.get() == Minor::V1_37
        })
        .await;
    }
}
