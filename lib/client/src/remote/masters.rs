//! Which masters there are. What runs for long learns of those that come and go, so that it depends on none
//! that were there when it started: the Endpoints of the service `kubernetes` name every API server that lives.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use kube::client::Client;
use kube::core::WatchEvent;
use seams::{Backoff, Duty, Evidence, Rng, Seams, Tasks};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::Remote;
use crate::errors;

/// Who answers for the service `kubernetes`. Nodes may read it too, unlike its EndpointSlices.
pub const ENDPOINTS: &str = "/api/v1/namespaces/default/endpoints/kubernetes";

/// The annotation of the Endpoints that holds the masters' virtual IP.
const VIRTUAL_IP: &str = "trireme.io/virtual-ip";
/// The annotation that maps IP addresses to the host names in the masters' certificates, in JSON.
const HOST_NAMES: &str = "trireme.io/host-names";

/// Between two looks: masters seldom come, and 5000 nodes ask 80 times a second.
const INTERVAL: Duration = Duration::from_secs(60);
/// A client that knows fewer servers watches for more, since they may be gone before its next poll.
const REDUNDANT_SERVERS: usize = 3;
/// Before each watch of a client that discovers eagerly.
const WATCH_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(8));
const WATCH: &str =
    "/api/v1/namespaces/default/endpoints?watch=true&fieldSelector=metadata.name%3Dkubernetes";
/// For an answer.
const PATIENCE: Duration = Duration::from_secs(30);

/// Where the API servers are that Endpoints name, each `https://HOST:PORT`.
pub fn urls(endpoints: &Value) -> Vec<String> {
    let names = endpoints["metadata"]["annotations"][HOST_NAMES].as_str();
    let names: &Value = &serde_json::from_str(names.unwrap_or_default()).unwrap_or_default();
    let subsets = endpoints["subsets"].as_array().into_iter().flatten();
    let of_subset = |subset: &Value| {
        let port = subset["ports"][0]["port"].as_u64().unwrap_or(443);
        let addresses = subset["addresses"].as_array().cloned().unwrap_or_default();
        let addresses = addresses.into_iter().filter_map(move |one| {
            let ip = one["ip"].as_str()?;
            let host = names[ip].as_str().unwrap_or(ip);
            Some(match host.contains(':') {
                true => format!("https://[{host}]:{port}"),
                false => format!("https://{host}:{port}"),
            })
        });
        addresses.collect::<Vec<_>>()
    };
    subsets.flat_map(of_subset).collect()
}

/// Asks the cluster for its masters; yields whom to ask from now on in place of those known so far.
///
/// # Errors
///
/// If it does not tell.
pub async fn look(client: &Client, known: &[String]) -> Result<Vec<String>, kube::Error> {
    let request = http::Request::get(ENDPOINTS).body(Vec::new());
    let asked = client.request(request.map_err(kube::Error::HttpError)?);
    let answer = timeout(PATIENCE, asked).await;
    match answer.unwrap_or_else(|late| Err(kube::Error::Service(late.into()))) {
        // No master has an address that can be advertised.
        Err(error) if errors::is_not_found(&error) => Ok(known.to_vec()),
        answer => answer.map(|found| next_servers(known, urls(&found), virtual_url(&found))),
    }
}

/// The URL of the virtual IP, if Endpoints name one.
pub fn virtual_url(endpoints: &Value) -> Option<String> {
    let ip = endpoints["metadata"]["annotations"][VIRTUAL_IP].as_str()?;
    let port = endpoints["subsets"][0]["ports"][0]["port"].as_u64()?;
    let address = SocketAddr::new(ip.parse().ok()?, port.try_into().ok()?);
    Some(format!("https://{address}"))
}

/// A client that knows only a load balancer stays with it, since it may have no route to the masters. One that knows
/// the virtual IP reaches their subnet; it keeps that address too, which outlasts every master.
///
/// Masters leave the Endpoints while they restart. If half or more are missing, they are kept: otherwise the client
/// could be left with a minority, and never find the others once that fails.
fn next_servers(known: &[String], live: Vec<String>, virtual_url: Option<String>) -> Vec<String> {
    let kept = virtual_url.filter(|url| known.contains(url) && !live.contains(url));
    let mut servers: Vec<String> = kept.into_iter().chain(live).collect();
    let mut missing = known.to_vec();
    missing.retain(|url| !servers.contains(url));
    if missing.len() == known.len() {
        return missing;
    }
    if servers.len() * 2 <= known.len() {
        servers.extend(missing);
    }
    servers
}

/// Keeps transports at the masters that there are, until the tasks end; the receiver is told of changes.
pub(super) fn follow(
    transports: Vec<Remote>,
    client: Client,
    known: Vec<String>,
    is_eager: bool,
    seams: &Seams,
    tasks: &Tasks,
) -> watch::Receiver<Vec<String>> {
    let (sender, receiver) = watch::channel(known);
    let rng = seams.rng.clone();
    let duty = Duty::new("masters", "discover the API server endpoints").optional();
    tasks.keep(duty, move |_, evidence| {
        let (transports, client, sender) = (transports.clone(), client.clone(), sender.clone());
        poll(transports, client, sender, is_eager, rng.clone(), evidence)
    });
    receiver
}

async fn poll(
    transports: Vec<Remote>,
    client: Client,
    sender: watch::Sender<Vec<String>>,
    is_eager: bool,
    rng: Arc<dyn Rng>,
    evidence: Evidence,
) {
    loop {
        let known = sender.borrow().clone();
        let started = Instant::now();
        let mut confirmed = None;
        match evidence.attempt(look(&client, &known)).await {
            Ok(masters) if masters == known => confirmed = Some(started),
            Ok(masters) => {
                tracing::info!(?masters, "the API server endpoints changed");
                if adopt(&transports, &client, &known, &masters).await {
                    sender.send_replace(masters);
                }
            }
            Err(_) => {}
        }
        let known = sender.borrow().clone();
        tokio::select! {
            biased;
            () = transports[0].wait_to_poll(confirmed, rng.jitter(INTERVAL)) => {}
            () = changed(&client, &known, &*rng), if is_eager || known.len() < REDUNDANT_SERVERS => {}
        }
    }
}

/// Moves the transports to the `next` servers, and returns whether they stay there. They give up a known server only
/// if one of the next responds: otherwise a wrong list would be the last that they ever read.
pub(super) async fn adopt(
    transports: &[Remote],
    client: &Client,
    known: &[String],
    next: &[String],
) -> bool {
    let turn_to = |servers: &[String]| {
        let turned = transports.iter().try_for_each(|one| one.turn_to(servers));
        turned.map_err(|error| error.to_string())
    };
    let mut result = turn_to(next);
    if result.is_ok() && known.iter().any(|url| !next.contains(url)) {
        let response = look(client, next).await;
        result = response.map(drop).map_err(|error| errors::chain(&error));
    }
    let Err(error) = result else {
        return true;
    };
    tracing::warn!(error, "cannot use the new API server endpoints");
    // They were valid before.
    let _ = turn_to(known);
    false
}

/// Returns once the Endpoints add a server to the `known` ones. The caller sets the deadline.
async fn changed(client: &Client, known: &[String], rng: &dyn Rng) {
    let mut backoff = WATCH_BACKOFF;
    loop {
        sleep(backoff.next(rng)).await;
        match watch_once(client, known).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => tracing::debug!(%error, "cannot watch the API server endpoints"),
        }
    }
}

/// False if the watch ended without such a change. Its first event is the current state.
async fn watch_once(client: &Client, known: &[String]) -> Result<bool, kube::Error> {
    let request = http::Request::get(WATCH).body(Vec::new());
    let request = request.map_err(kube::Error::HttpError)?;
    let mut events = pin!(client.request_events::<Value>(request).await?);
    while let Some(event) = events.next().await {
        if let WatchEvent::Added(found) | WatchEvent::Modified(found) = event?
            && next_servers(known, urls(&found), virtual_url(&found))
                .iter()
                .any(|url| !known.contains(url))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use apiserver::instance::Placement;
    use apiserver::testing::{Server, until};
    use bytes::Bytes;
    use http::{Request, Response};
    use http_body_util::Full;
    use kube::client::Body;
    use serde_json::json;
    use tower::{BoxError, service_fn};

    use super::*;
    use crate::transport::transport;

    #[test]
    fn endpoints_are_urls() {
        let endpoints = json!({"subsets": [{
            "addresses": [{"ip": "10.0.0.1"}, {"ip": "fd00::1"}],
            "ports": [{"port": 6443}],
        }]});
        let wanted = ["https://10.0.0.1:6443", "https://[fd00::1]:6443"];
        assert_eq!(urls(&endpoints), wanted);
        assert!(urls(&json!({})).is_empty());
    }

    #[test]
    fn masters_come_and_go_and_balancers_stay() {
        let list = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
        let turned = |known: &[&str], live: &[&str]| next_servers(&list(known), list(live), None);
        assert_eq!(turned(&["a"], &["a", "b"]), ["a", "b"]);
        assert_eq!(turned(&["a", "b"], &["b", "c"]), ["b", "c"]);
        assert_eq!(turned(&["balancer"], &["a", "b"]), ["balancer"]);
        assert_eq!(turned(&["a"], &[]), ["a"]);
    }

    #[test]
    fn a_client_is_not_left_with_a_minority() {
        let list = |names: &str| names.chars().map(String::from).collect::<Vec<_>>();
        for (known, live, wanted) in [
            ("abc", "b", "bac"),
            ("abc", "ab", "ab"),
            ("ab", "a", "ab"),
            ("abcde", "af", "afbcde"),
            ("abcde", "abf", "abf"),
        ] {
            assert_eq!(next_servers(&list(known), list(live), None), list(wanted));
        }
    }

    #[tokio::test]
    async fn a_client_of_the_virtual_ip_learns_the_masters() {
        let server = Server::start().await;
        let placement = Placement {
            virtual_ip: "192.0.2.100".parse().ok(),
            ..Placement::default()
        };
        server.api.placement.set(placement).unwrap();
        let client = crate::testing::client(&server);
        let all = ["https://192.0.2.100:6443", "https://192.0.2.1:6443"].map(String::from);
        until("it knows both", || async {
            look(&client, &all[..1]).await.unwrap() == all
        })
        .await;
        for known in [&all[..], &all[1..], &["https://balancer:6443".to_string()]] {
            assert_eq!(look(&client, known).await.unwrap(), known);
        }
    }

    #[tokio::test]
    async fn a_cluster_that_publishes_no_master_is_asked_where_it_was() {
        let service = service_fn(|_: Request<Body>| async {
            let status =
                json!({"kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404});
            let body = Full::new(Bytes::from(status.to_string()));
            Ok::<_, BoxError>(Response::builder().status(404).body(body)?)
        });
        let client = Client::new(transport(service), "default");
        let known = ["https://a:1".to_string()];
        assert_eq!(look(&client, &known).await.unwrap(), known);
    }

    #[tokio::test]
    async fn a_watch_reports_a_new_master() {
        let one = Server::start().await;
        let (client, known) = (
            crate::testing::client(&one),
            ["https://192.0.2.1:6443".to_string()],
        );
        let watched = async {
            assert!(watch_once(&client, &known).await.unwrap());
            look(&client, &known).await.unwrap()
        };
        let (found, _two) = tokio::join!(
            timeout(INTERVAL, watched),
            one.another_at("two", "192.0.2.2:6443")
        );
        assert_eq!(found.unwrap()[1..], ["https://192.0.2.2:6443"]);
    }
}
