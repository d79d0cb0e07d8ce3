//! Both ends of a tunnel, with targets on loopback. Tests of timeouts use pipes and paused time.

use std::future::pending;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use seams::wait::until;
use seams::{BoxedStream, Listener, Net, RealNet, Seams, Tasks};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional, duplex};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::wire::{CLASS_STREAMS_MAX, Command, STREAM_WINDOW_BYTES};
use crate::{Class, DialError, Handler, Tunnel, TunnelError, run, serve};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Targets that need no socket: one sends zeros forever, and one has closed its side.
const ENDLESS: &str = "127.0.0.1:0";
const EMPTY: &str = "[::1]:0";

#[derive(Default)]
struct Node {
    drain: Notify,
    replaced: Notify,
}

impl Handler for Node {
    async fn connect(&self, target: SocketAddr, _: Class) -> Result<BoxedStream, DialError> {
        match &*target.to_string() {
            ENDLESS => Ok(Box::new(tokio::io::join(
                tokio::io::repeat(0),
                tokio::io::sink(),
            ))),
            EMPTY => Ok(Box::new(tokio::io::empty())),
            target => RealNet
                .connect(target)
                .await
                .map_err(|error| DialError::Connect(error.to_string())),
        }
    }

    async fn draining(&self) {
        self.drain.notified().await;
    }

    fn replace(&self) {
        self.replaced.notify_one();
    }
}

struct Pair {
    tunnel: Tunnel,
    node: Arc<Node>,
    client: JoinHandle<Result<(), TunnelError>>,
    server: JoinHandle<Result<(), TunnelError>>,
    _tasks: Tasks,
}

async fn listen() -> (Box<dyn Listener>, SocketAddr) {
    let listener = RealNet.listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

async fn bounded<T>(work: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, work).await.unwrap()
}

async fn read_all(stream: &mut BoxedStream) -> (Vec<u8>, Option<ErrorKind>) {
    let mut bytes = Vec::new();
    let read = bounded(stream.read_to_end(&mut bytes)).await;
    (bytes, read.err().map(|error| error.kind()))
}

/// Several windows of bytes whose order matters.
fn payload() -> Vec<u8> {
    (0..STREAM_WINDOW_BYTES)
        .flat_map(u32::to_le_bytes)
        .collect()
}

impl Pair {
    async fn start() -> Self {
        let (mut listener, address) = listen().await;
        let far = RealNet.connect(&address.to_string()).await.unwrap();
        Self::over(listener.accept().await.unwrap().0, far).await
    }

    async fn over(near: BoxedStream, far: BoxedStream) -> Self {
        let (tasks, node) = (Seams::real().tasks(), Arc::new(Node::default()));
        let (handler, (opened, tunnel)) = (node.clone(), oneshot::channel());
        let server = tasks.spawn("server", async move { serve(far, &*handler).await });
        let using = move |tunnel: Tunnel| {
            assert!(opened.send(tunnel).is_ok());
            pending()
        };
        let client = tasks.spawn("client", run(near, using));
        Self {
            tunnel: bounded(tunnel).await.unwrap(),
            node,
            client,
            server,
            _tasks: tasks,
        }
    }

    async fn dial(&self, target: &str, class: Class) -> Result<BoxedStream, DialError> {
        bounded(self.tunnel.dial(target.parse().unwrap(), class)).await
    }

    /// The master's and the target's end of a new connection.
    async fn connect(&self) -> (BoxedStream, BoxedStream) {
        let (mut listener, address) = listen().await;
        let ours = self.dial(&address.to_string(), Class::Webhook).await;
        (ours.unwrap(), listener.accept().await.unwrap().0)
    }
}

/// Sends the payload, half-closes, and checks what arrives.
async fn transfer(from: &mut BoxedStream, to: &mut BoxedStream) {
    let payload = payload();
    let send = async {
        from.write_all(&payload).await.unwrap();
        from.shutdown().await.unwrap();
    };
    let ((), received) = tokio::join!(send, read_all(to));
    assert!(received == (payload, None));
}

#[tokio::test]
async fn either_side_can_half_close_first() {
    let pair = Pair::start().await;
    let (ours, theirs) = pair.connect().await;
    for (mut first, mut second) in [(theirs, ours), pair.connect().await] {
        transfer(&mut first, &mut second).await;
        transfer(&mut second, &mut first).await;
    }
    until("it is idle", || async { pair.tunnel.is_idle() }).await;
}

#[tokio::test]
async fn bytes_written_before_a_drop_are_delivered() {
    let pair = Pair::start().await;
    let (mut ours, mut theirs) = pair.connect().await;
    let send = async move { ours.write_all(&payload()).await.unwrap() };
    let ((), received) = tokio::join!(send, read_all(&mut theirs));
    assert!(received == (payload(), None));
}

#[tokio::test]
async fn a_reset_of_the_target_follows_its_last_bytes() {
    let pair = Pair::start().await;
    let (mut ours, mut theirs) = pair.connect().await;
    ours.write_all(b"ab").await.unwrap();
    bounded(theirs.read_u8()).await.unwrap();
    theirs.write_all(b"last").await.unwrap();
    // Closing with unread data sends a reset.
    drop(theirs);
    let expected = (b"last".to_vec(), Some(ErrorKind::ConnectionReset));
    assert_eq!(read_all(&mut ours).await, expected);
}

#[tokio::test]
async fn a_cut_tunnel_is_no_clean_end() {
    let pair = Pair::start().await;
    let (mut ours, _theirs) = pair.connect().await;
    pair.server.abort();
    assert_eq!(
        read_all(&mut ours).await.1,
        Some(ErrorKind::ConnectionReset)
    );
    assert_eq!(
        pair.dial(EMPTY, Class::General).await.err(),
        Some(DialError::Lost)
    );
    assert!(!pair.tunnel.is_usable());
}

#[tokio::test]
async fn stalled_readers_at_the_stream_limit_do_not_block_a_webhook() {
    let pair = Pair::start().await;
    let mut stalled = Vec::new();
    for number in 0..CLASS_STREAMS_MAX {
        let target = if number < 64 { ENDLESS } else { EMPTY };
        stalled.push(pair.dial(target, Class::General).await.unwrap());
    }
    assert_eq!(
        pair.dial(EMPTY, Class::General).await.err(),
        Some(DialError::Busy)
    );
    let (mut ours, mut theirs) = pair.connect().await;
    transfer(&mut theirs, &mut ours).await;

    drop((stalled, ours));
    until("it is idle", || async { pair.tunnel.is_idle() }).await;
    pair.dial(EMPTY, Class::General).await.unwrap();
}

#[tokio::test]
async fn a_replaced_tunnel_finishes_its_streams_and_closes() {
    for ends_with_upload in [true, false] {
        let pair = Pair::start().await;
        let (mut ours, mut theirs) = pair.connect().await;
        pair.tunnel.request_replacement().await;
        bounded(pair.node.replaced.notified()).await;
        pair.node.drain.notify_one();
        until("it drains", || async { !pair.tunnel.is_usable() }).await;
        assert_eq!(
            pair.dial(EMPTY, Class::General).await.err(),
            Some(DialError::Lost)
        );
        if !ends_with_upload {
            std::mem::swap(&mut ours, &mut theirs);
        }
        transfer(&mut theirs, &mut ours).await;
        transfer(&mut ours, &mut theirs).await;
        until("it closes", || async {
            pair.client.is_finished() && pair.server.is_finished()
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn silence_diverts_dials_first_and_closes_the_tunnel_later() {
    let ((near, mut a), (mut b, far)) = (duplex(1 << 16), duplex(1 << 16));
    let pair = Pair::over(Box::new(near), Box::new(far)).await;
    // The network carries bytes only while this is polled.
    let mut network = Box::pin(copy_bidirectional(&mut a, &mut b));
    for _ in 0..2 {
        assert!(timeout(TIMEOUT, &mut network).await.is_err());
        assert!(pair.tunnel.is_usable());
        assert_eq!(
            pair.dial(EMPTY, Class::General).await.err(),
            Some(DialError::Lost)
        );
        assert!(!pair.tunnel.is_usable() && !pair.client.is_finished());
    }
    bounded(pair.node.replaced.notified()).await;
    for end in [pair.client, pair.server] {
        let ended = bounded(end).await.unwrap();
        assert!(matches!(ended, Err(TunnelError::Unresponsive)), "{ended:?}");
    }
}

#[test]
fn only_ip_addresses_with_ports_are_targets() {
    for target in ["pod.example:80", "192.0.2.1", "user@192.0.2.1:80"] {
        let request = http::Request::connect(target).body(()).unwrap();
        assert_eq!(Command::decode(&request), None, "{target}");
    }
    let dial = Command::Dial("[2001:db8::1]:443".parse().unwrap(), Class::Webhook);
    assert_eq!(Command::decode(&dial.encode().unwrap()), Some(dial));
}

#[test]
fn dial_errors_reach_the_client() {
    let refused = DialError::Connect("connection refused".into());
    for error in [
        DialError::Lost,
        DialError::Busy,
        DialError::Forbidden,
        refused,
    ] {
        assert_eq!(DialError::check(&error.encode()), Err(error));
    }
    assert!(
        DialError::Connect("a\r\nb: c".into())
            .encode()
            .headers()
            .is_empty()
    );
}
