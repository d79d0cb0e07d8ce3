//! Forwarding to faulty servers on loopback.

use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::join_all;
use hickory_proto::op::{Message, OpCode};
use hickory_proto::rr::RecordType;
use seams::wait::until;
use tokio::net::{TcpListener, UdpSocket};

use super::*;
use crate::dns::message::{self, Transport};
use crate::dns::tests::{addresses, name, summary};

const LIMIT: usize = 8;
const ONE: &str = "10.0.0.0";
const TWO: &str = "10.0.0.0, 10.0.0.1";

/// A UDP server, which is silent where `respond` returns `None`. Its TCP port is closed.
async fn server(
    mut respond: impl FnMut(&Message) -> Option<Vec<u8>> + Send + 'static,
) -> SocketAddr {
    let (socket, tcp) = sockets().await;
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let (mut buffer, _reserved) = ([0; 512], tcp);
        while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
            if let Some(bytes) = respond(&Message::from_vec(&buffer[..length]).unwrap()) {
                socket.send_to(&bytes, client).await.unwrap();
            }
        }
    });
    address
}

/// Two sockets with the same port.
async fn sockets() -> (UdpSocket, tokio::net::TcpSocket) {
    loop {
        let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let tcp = tokio::net::TcpSocket::new_v4().unwrap();
        if tcp.bind(udp.local_addr().unwrap()).is_ok() {
            return (udp, tcp);
        }
    }
}

fn with_addresses(request: &Message, count: u8) -> Vec<u8> {
    let answer = Answer {
        records: addresses(count, 30),
        ..Answer::empty(ResponseCode::NoError)
    };
    message::encode_response(request, answer, Transport::Udp)
}

fn error(request: &Message, code: ResponseCode) -> Vec<u8> {
    let response = Message::error_msg(request.metadata.id, OpCode::Query, code);
    response.to_vec().unwrap()
}

fn routes(upstreams: &[SocketAddr]) -> Routes {
    Routes {
        upstreams: upstreams.to_vec(),
        ..Routes::default()
    }
}

fn forwarder(upstreams: &[SocketAddr]) -> Forwarder {
    Forwarder::new(routes(upstreams), Arc::new(seams::RealRng), LIMIT)
}

fn question(text: &str) -> Question {
    Question {
        name: name(text),
        kind: RecordType::A,
        dnssec_ok: false,
        checking_disabled: false,
    }
}

async fn ask(forwarder: &Forwarder, text: &str) -> String {
    let client = ClientOptions {
        uses_edns: true,
        uses_tcp: false,
        address: None,
    };
    summary(&forwarder.resolve(question(text), client).await)
}

#[tokio::test]
async fn a_lost_datagram_is_retransmitted() {
    let mut received = 0;
    let lossy = server(move |request| {
        received += 1;
        (received > 1).then(|| with_addresses(request, 1))
    });
    assert_eq!(ask(&forwarder(&[lossy.await]), "a.test.").await, ONE);
}

#[tokio::test]
async fn servers_that_reject_or_drop_edns_are_asked_without() {
    use ResponseCode::{FormErr, NotImp, ServFail};
    for code in [Some(FormErr), Some(NotImp), Some(ServFail), None] {
        let old = server(move |request| match request.edns {
            Some(_) => code.map(|code| error(request, code)),
            None => Some(with_addresses(request, 1)),
        });
        assert_eq!(
            ask(&forwarder(&[old.await]), "a.test.").await,
            ONE,
            "{code:?}"
        );
    }
}

#[tokio::test]
async fn one_transport_is_enough() {
    let udp_only = forwarder(&[server(|request| Some(with_addresses(request, 50))).await]);
    let large = udp_only.resolve(question("a.test."), ClientOptions::default());
    assert_eq!(large.await.records.len(), 50);

    let (silent, tcp) = sockets().await;
    let listener: TcpListener = tcp.listen(1).unwrap();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let request = message::read_frame(&mut stream).await.unwrap();
        let response = with_addresses(&Message::from_vec(&request).unwrap(), 1);
        message::write_frame(&mut stream, &response).await.unwrap();
    });
    let tcp_only = forwarder(&[silent.local_addr().unwrap()]);
    let client = ClientOptions {
        uses_edns: false,
        uses_tcp: true,
        address: None,
    };
    assert_eq!(
        summary(&tcp_only.resolve(question("a.test."), client).await),
        ONE
    );
}

#[tokio::test]
async fn dead_names_do_not_starve_others_of_their_domain() {
    let partial = server(|request| {
        (request.queries[0].name == name("live.a.test.")).then(|| with_addresses(request, 1))
    });
    let forwarder = forwarder(&[partial.await]);
    let names = Vec::from_iter((0..2 * LIMIT).map(|n| format!("dead-{n}.a.test.")));
    let mut dead = Box::pin(join_all(names.iter().map(|it| ask(&forwarder, it))));
    assert!(futures::poll!(&mut dead).is_pending());
    assert_eq!(ask(&forwarder, "live.a.test.").await, ONE);
}

#[tokio::test]
async fn a_silent_server_is_asked_last_until_it_passes_a_health_check() {
    static IS_UP: AtomicBool = AtomicBool::new(false);
    let first = server(|it| IS_UP.load(Ordering::SeqCst).then(|| with_addresses(it, 1))).await;
    let second = server(|request| Some(with_addresses(request, 2))).await;
    let forwarder = forwarder(&[first, second]);
    assert_eq!(ask(&forwarder, "a.test.").await, TWO);
    IS_UP.store(true, Ordering::SeqCst);
    assert_eq!(ask(&forwarder, "b.test.").await, TWO);
    tokio::select! {
        () = forwarder.check_servers() => panic!("the health checks ended"),
        () = until("the server is up", || async { !forwarder.servers.is_down(first) }) => {}
    }
    assert_eq!(ask(&forwarder, "c.test.").await, ONE);
}

#[tokio::test]
async fn the_longest_stub_domain_wins_and_new_routes_clear_the_cache() {
    let one = server(|request| Some(with_addresses(request, 1))).await;
    let two = server(|request| Some(with_addresses(request, 2))).await;
    let refusing = server(|request| Some(error(request, ResponseCode::Refused))).await;
    let forwarder = forwarder(&[refusing, one]);
    assert_eq!(ask(&forwarder, "db.a.test.").await, ONE);
    forwarder.set_routes(Routes {
        stub_domains: [(name("test."), vec![one]), (name("A.test."), vec![two])].into(),
        upstreams: vec![refusing],
    });
    assert_eq!(ask(&forwarder, "db.a.test.").await, TWO);
    assert_eq!(ask(&forwarder, "dba.test.").await, ONE);
    assert_eq!(ask(&forwarder, "example.").await, "Refused");
}
