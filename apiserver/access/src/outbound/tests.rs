//! The clients against an HTTPS server that sends scripted bytes.

use std::collections::VecDeque;
use std::io::Write as _;
use std::sync::Mutex;

use api::doc::Doc;
use api::minor::Minor;
use apiserver::testing::Server;
use flate2::write::GzEncoder;
use http::uri::Authority;
use rustls::ServerConfig;
use rustls_pki_types::PrivateKeyDer;
use seams::{BoxedStream, Seams, Tasks, lock};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::TlsAcceptor;

use super::service::{Dialer, Endpoint, Resolver, ServicePort, Unresolved};
use super::transport::{Destination, Transport};
use super::tunnels::{Directory, Tunnels};
use super::*;

const LONG: Duration = Duration::from_secs(60);
const REVIEW: &str = r#"{"a":1}"#;

#[derive(Default)]
struct Script {
    responses: VecDeque<Vec<u8>>,
    requests: Vec<String>,
    connections: usize,
}

/// After a response that is not HTTP/1.1, it closes the connection without `close_notify`.
struct Scripted {
    port: u16,
    ca: String,
    script: Arc<Mutex<Script>>,
    tasks: Tasks,
}

impl Scripted {
    async fn start() -> Self {
        let names = ["127.0.0.1", "localhost"].map(String::from);
        let own = rcgen::generate_simple_self_signed(names).unwrap();
        let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).unwrap();
        let config = ServerConfig::builder_with_provider(x509::crypto_provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth();
        let config = config.with_single_cert(vec![own.cert.der().clone()], key);
        let (acceptor, seams) = (TlsAcceptor::from(Arc::new(config.unwrap())), Seams::real());
        let mut listener = seams.net.listen("127.0.0.1:0").await.unwrap();
        let server = Self {
            port: listener.local_addr().unwrap().port(),
            ca: own.cert.pem(),
            script: Arc::default(),
            tasks: seams.tasks(),
        };
        let (script, tasks) = (server.script.clone(), server.tasks.clone());
        server.tasks.spawn("scripted", async move {
            while let Ok((stream, _)) = listener.accept().await {
                tasks.spawn(
                    "connection",
                    serve(stream, acceptor.clone(), script.clone()),
                );
            }
        });
        server
    }

    fn url(&self, path: &str) -> String {
        format!("https://127.0.0.1:{}{path}", self.port)
    }

    fn respond(&self, responses: &[Vec<u8>]) {
        let mut script = lock(&self.script);
        (script.responses, script.requests) = (responses.to_vec().into(), Vec::new());
    }

    /// The method and path of each request since [`Self::respond`].
    fn calls(&self) -> Vec<String> {
        let summary =
            |request: &String| Vec::from_iter(request.split([' ', '?']).take(2)).join(" ");
        lock(&self.script).requests.iter().map(summary).collect()
    }

    fn identity(&self) -> Identity<'_> {
        Identity {
            ca: self.ca.as_bytes(),
            ..Identity::default()
        }
    }
}

async fn serve(
    stream: BoxedStream,
    tls: TlsAcceptor,
    script: Arc<Mutex<Script>>,
) -> std::io::Result<()> {
    let mut stream = tls.accept(stream).await?;
    assert_ne!(
        stream.get_ref().1.handshake_kind(),
        Some(rustls::HandshakeKind::Resumed)
    );
    lock(&script).connections += 1;
    loop {
        let mut request = String::new();
        while !request.ends_with("\r\n\r\n") {
            request.push(stream.read_u8().await?.into());
        }
        let length = request
            .lines()
            .find_map(|line| line.strip_prefix("Content-Length: "));
        let mut body = vec![0; length.unwrap_or("0").parse().unwrap()];
        stream.read_exact(&mut body).await?;
        lock(&script).requests.push(request);
        let response = lock(&script).responses.pop_front().unwrap();
        stream.write_all(&response).await?;
        stream.flush().await?;
        if !response.starts_with(b"HTTP/1.1") {
            return Ok(());
        }
    }
}

fn closing(head: &str, body: impl AsRef<[u8]>) -> Vec<u8> {
    [format!("HTTP/1.0 {head}\n\n").as_bytes(), body.as_ref()].concat()
}

fn gzipped(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text.as_bytes()).unwrap();
    closing("200\nContent-Encoding: gzip", encoder.finish().unwrap())
}

#[tokio::test]
async fn all_webhooks_accept_what_client_go_accepts() {
    let (server, mut backend) = (Server::start().await, Scripted::start().await);
    backend.ca.insert_str(
        0,
        "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
    );
    let (url, mut bundle) = (backend.url("/a/"), String::new());
    api::values::base64::encode(backend.ca.as_bytes(), &mut bundle);
    let config = Doc::literal(&format!(r#"{{"url":"{url}","caBundle":"{bundle}"}}"#));
    let webhook = server.api.webhooks.client(config.root()).unwrap();
    let client = Client::new(&backend.identity(), LONG, &Seams::real()).unwrap();
    let after = |head: &str| vec![closing(head, ""), closing("200", REVIEW)];
    let elsewhere = format!("308\nLocation: https://localhost:{}/b", backend.port);
    for (responses, calls) in [
        (vec![closing("200\nX : a\n b", REVIEW)], "POST /a"),
        (vec![closing("200", format!("\u{feff}{REVIEW}"))], "POST /a"),
        (vec![closing("201", "a: 1")], "POST /a"),
        (vec![gzipped(REVIEW)], "POST /a"),
        (after("307\nLocation: /a/"), "POST /a, POST /a/"),
        (after(&elsewhere), "POST /a, POST /b"),
        (after("303\nLocation: b"), "POST /a, GET /b"),
        (after("429\nRetry-After: 0"), "POST /a, POST /a"),
        (after("502\nRetry-After: 0"), "POST /a, POST /a"),
    ] {
        backend.respond(&responses);
        let review = webhook.post(REVIEW.into(), LONG).await.unwrap();
        assert_eq!(review.to_string(), REVIEW);
        assert_eq!(backend.calls().join(", "), calls);
        backend.respond(&responses);
        assert_eq!(
            client.post(&url, &review).await.unwrap().to_string(),
            REVIEW
        );
        assert_eq!(backend.calls().join(", "), calls);
    }
    let plain = format!("307\nLocation: http://127.0.0.1:{}", backend.port);
    for (response, count, want) in [
        (gzipped(&" ".repeat(5 << 20)), 1, "length limit exceeded"),
        (closing(&plain, ""), 1, "not HTTPS"),
        (closing("307\nLocation: /a", ""), 10, "after 10 redirects"),
        (closing("403", "no mesh identity"), 1, "no mesh identity"),
        (closing("422", ""), 1, "an error in our request"),
        (closing("503", ""), 1, "currently unable"),
        (
            closing("400\nRetry-After: 0", ""),
            1,
            "rejected our request",
        ),
        (closing("503\nRetry-After: 0", ""), 11, "currently unable"),
    ] {
        backend.respond(&vec![response; 20]);
        let error = webhook.post(REVIEW.into(), LONG).await.err().unwrap();
        assert!(error.message.contains(want), "{error}");
        assert_eq!(backend.calls().len(), count, "{want}");
    }
}

#[tokio::test]
async fn credentials_follow_redirects_on_the_same_host_only() {
    let backend = Scripted::start().await;
    let elsewhere = format!("307\nLocation: https://localhost:{}/c", backend.port);
    for (token, header) in [(Some("t"), "Bearer t"), (None, "Basic dTpwQA==")] {
        let identity = Identity {
            token,
            ..backend.identity()
        };
        let client = Client::new(&identity, LONG, &Seams::real()).unwrap();
        backend.respond(
            &["307\nLocation: /b", elsewhere.as_str(), "200"].map(|head| closing(head, REVIEW)),
        );
        client
            .get(&backend.url("/a").replace("//", "//u:p%40@"))
            .await
            .unwrap();
        let script = lock(&backend.script);
        let sent = script
            .requests
            .iter()
            .map(|request| request.contains(header));
        assert_eq!(Vec::from_iter(sent), [true, true, false], "{header}");
    }
}

#[tokio::test]
async fn only_complete_exchanges_are_pooled_and_only_reads_are_repeated() {
    let backend = Scripted::start().await;
    let transport = Transport::new(
        dialer(Minor::NEWEST, [0, 0], &backend.tasks),
        Destination::Address(Url::parse(&backend.url("")).unwrap().address),
        tunnel::Class::General,
        connector(&backend.identity(), Servers::Verified).unwrap(),
    );
    let complete = || b"HTTP/1.1 200\nContent-Length: 0\n\n".to_vec();
    let unfinished = b"HTTP/1.1 200\nContent-Length: 9\n\nwatch".to_vec();
    let get = || Request::get("/");
    for (request, responses, succeeds, connections) in [
        (get(), vec![complete()], true, 1),
        (Request::post("/"), vec![complete()], true, 1),
        (get(), vec![Vec::new(), complete()], true, 2),
        (Request::delete("/"), vec![Vec::new()], false, 2),
        (get(), vec![unfinished], true, 3),
        (get().header("upgrade", "x"), vec![complete()], true, 4),
        (get(), vec![complete()], true, 5),
    ] {
        backend.respond(&responses);
        let sent = transport.send(request.body(Body::default()).unwrap()).await;
        assert_eq!(backend.calls().len(), responses.len());
        assert_eq!(
            (sent.is_ok(), lock(&backend.script).connections),
            (succeeds, connections)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_review_that_times_out_is_not_repeated() {
    let seams = Seams::real();
    let silent = seams.net.listen("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    let timeout = Duration::from_secs(1);
    let client = Client::new(&Identity::default(), timeout, &seams).unwrap();
    let started = tokio::time::Instant::now();
    assert!(client.post(&url, &Doc::literal(REVIEW)).await.is_err());
    assert!(started.elapsed() < 2 * timeout);
}

/// A cluster whose Services all have two endpoints on loopback.
struct TwoEndpoints {
    minor: Minor,
    ports: [u16; 2],
}

impl Resolver for TwoEndpoints {
    fn balances_calls(&self) -> bool {
        api::gates::is_on("WebhookRoundTripLoadBalancing", self.minor)
    }

    fn ready_addresses(&self, service: &ServicePort) -> Result<Vec<Endpoint>, Unresolved> {
        self.addresses(service)
    }

    fn addresses(&self, _: &ServicePort) -> Result<Vec<Endpoint>, Unresolved> {
        let endpoint = |port: u16| Endpoint::new(format!("127.0.0.1:{port}"), "");
        Ok(self.ports.map(endpoint).into())
    }
}

struct NoTunnels;

#[async_trait::async_trait]
impl Directory for NoTunnels {
    fn expects_tunnel(&self, _: &str) -> bool {
        false
    }

    fn peers(&self) -> Vec<Authority> {
        Vec::new()
    }

    async fn open_relay(&self, _: &Authority, _: &str) -> std::io::Result<Option<BoxedStream>> {
        Ok(None)
    }
}

fn dialer(minor: Minor, ports: [u16; 2], tasks: &Tasks) -> Dialer {
    let seams = Seams::real();
    let tunnels = Tunnels::new(NoTunnels, &Arc::default(), &seams, tasks);
    Dialer::new(Arc::new(TwoEndpoints { minor, ports }), tunnels, &seams)
}

#[tokio::test]
async fn webhook_calls_are_balanced_since_1_37_and_avoid_a_dead_endpoint() {
    const CALLS: usize = 64;
    let seams = Seams::real();
    let silent = seams.net.listen("127.0.0.1:0").await.unwrap();
    for (minor, dead_port, want) in [
        (Minor::V1_36, None, 1),
        (Minor::V1_37, None, 2),
        (Minor::V1_37, Some(silent.local_addr().unwrap().port()), 1),
    ] {
        let backends = [Scripted::start().await, Scripted::start().await];
        let response = b"HTTP/1.1 200\nContent-Length: 0\n\n".to_vec();
        for backend in &backends {
            backend.respond(&vec![response.clone(); CALLS]);
        }
        let ports = [backends[0].port, dead_port.unwrap_or(backends[1].port)];
        let transport = Transport::new(
            dialer(minor, ports, &backends[0].tasks),
            Destination::Service(ServicePort {
                namespace: "ns".into(),
                name: "hook".into(),
                port: 443,
            }),
            tunnel::Class::Webhook,
            connector(&Identity::default(), Servers::Any).unwrap(),
        );
        for _ in 0..CALLS {
            let request = Request::post("/").body(Body::default()).unwrap();
            assert!(transport.send(request).await.is_ok());
        }
        let used = backends.iter().filter(|one| !one.calls().is_empty());
        assert_eq!(used.count(), want, "{minor:?}");
        // Each dial of the dead endpoint ends in a new connection to the live one.
        assert!(lock(&backends[0].script).connections < 8);
    }
}
