//! The nodes' way out for image pulls: an HTTP CONNECT proxy and a DNS relay on the host's bridge
//! address. They work where the host forwards no packets, and where its resolver is on loopback.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ipnet::Ipv4Net;
use seams::Tasks;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream, UdpSocket, lookup_host};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

const DNS_PORT: u16 = 53;
/// The bound on concurrent connections of a listener, and on concurrent DNS queries.
const CONCURRENCY_MAX: usize = 256;
const REQUEST_HEAD_MAX: u64 = 8192;
/// The largest EDNS payload in common use.
const DATAGRAM_MAX: usize = 4096;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
const RECEIVE_RETRY: Duration = Duration::from_millis(100);

/// Starts the CONNECT proxy on a free port, for the given clients only.
pub(super) async fn start_proxy(
    address: Ipv4Addr,
    clients: Ipv4Net,
    tasks: &Tasks,
) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind((address, 0)).await?;
    let address = listener.local_addr()?;
    serve(listener, clients, tasks, tunnel);
    Ok(address)
}

/// Starts relaying DNS over UDP and TCP to the host's name servers, for the given clients only.
pub(super) async fn start_dns(
    address: Ipv4Addr,
    clients: Ipv4Net,
    tasks: &Tasks,
) -> io::Result<()> {
    let socket = Arc::new(UdpSocket::bind((address, DNS_PORT)).await?);
    let listener = TcpListener::bind((address, DNS_PORT)).await?;
    serve(listener, clients, tasks, |mut client| async move {
        let mut server = connect(&name_servers().await).await?;
        copy_bidirectional(&mut client, &mut server).await.map(drop)
    });
    let (owner, slots) = (tasks.clone(), Arc::new(Semaphore::new(CONCURRENCY_MAX)));
    spawn(tasks, "DNS relay", async move {
        let mut buffer = [0; DATAGRAM_MAX];
        while let Ok(slot) = slots.clone().acquire_owned().await {
            match socket.recv_from(&mut buffer).await {
                Ok((length, peer)) if is_client(peer, clients) => {
                    let (socket, query) = (socket.clone(), buffer[..length].to_vec());
                    spawn(&owner, "DNS query", async move {
                        if let Some(response) = resolve(&query, &name_servers().await).await {
                            // The client retries.
                            let _ = socket.send_to(&response, peer).await;
                        }
                        drop(slot);
                    });
                }
                Ok(_) => {}
                Err(_) => sleep(RECEIVE_RETRY).await,
            }
        }
    });
    Ok(())
}

fn spawn(tasks: &Tasks, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
    tasks.spawn(name, tasks.token().run_until_cancelled_owned(task));
}

/// Linux accepts packets for an address on every interface, so binding to it is not enough.
fn is_client(peer: SocketAddr, clients: Ipv4Net) -> bool {
    matches!(peer.ip(), IpAddr::V4(ip) if clients.contains(&ip))
}

fn serve<F>(listener: TcpListener, clients: Ipv4Net, tasks: &Tasks, handle: fn(TcpStream) -> F)
where
    F: Future<Output = io::Result<()>> + Send + 'static,
{
    let (owner, slots) = (tasks.clone(), Arc::new(Semaphore::new(CONCURRENCY_MAX)));
    spawn(tasks, "egress listener", async move {
        while let Ok(slot) = slots.clone().acquire_owned().await {
            match listener.accept().await {
                Ok((stream, peer)) if is_client(peer, clients) => {
                    spawn(&owner, "egress connection", async move {
                        // The client sees the connection close.
                        let _ = handle(stream).await;
                        drop(slot);
                    });
                }
                Ok(_) => {}
                Err(_) => sleep(RECEIVE_RETRY).await,
            }
        }
    });
}

/// Serves one CONNECT request.
async fn tunnel(client: TcpStream) -> io::Result<()> {
    let mut client = BufReader::new(client);
    let opened = timeout(CONNECT_TIMEOUT, open_target(&mut client)).await;
    match opened.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(mut server) => {
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
            copy_bidirectional(&mut client, &mut server).await.map(drop)
        }
        // The runtime shows the reason phrase in the pod's events.
        Err(error) => {
            let response = format!("HTTP/1.1 502 the host cannot connect: {error}\r\n\r\n");
            client.write_all(response.as_bytes()).await
        }
    }
}

async fn open_target(client: &mut BufReader<TcpStream>) -> io::Result<TcpStream> {
    let mut lines = client.take(REQUEST_HEAD_MAX).lines();
    let request = lines.next_line().await?.unwrap_or_default();
    while lines
        .next_line()
        .await?
        .is_some_and(|line| !line.is_empty())
    {}
    let ["CONNECT", target, _] = request.split(' ').collect::<Vec<_>>()[..] else {
        return Err(io::Error::other("only CONNECT is supported"));
    };
    let addresses: Vec<_> = lookup_host(target).await?.collect();
    if addresses.iter().any(|address| is_host_only(address.ip())) {
        return Err(io::Error::other(
            "loopback and link-local addresses are not proxied",
        ));
    }
    connect(&addresses).await
}

/// Pods can reach the proxy, and must not reach through it what only the host should.
fn is_host_only(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => ip.is_loopback() || ip.is_unspecified() || ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unspecified() || ip.is_unicast_link_local(),
    }
}

async fn connect(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    timeout(CONNECT_TIMEOUT, TcpStream::connect(addresses)).await?
}

/// Read for each query, since a laptop changes networks.
async fn name_servers() -> Vec<SocketAddr> {
    let text = tokio::fs::read_to_string("/etc/resolv.conf").await;
    parse_name_servers(&text.unwrap_or_default())
}

fn parse_name_servers(resolv_conf: &str) -> Vec<SocketAddr> {
    let server = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["nameserver", address, ..] => Some(SocketAddr::new(address.parse().ok()?, DNS_PORT)),
        _ => None,
    };
    resolv_conf.lines().filter_map(server).collect()
}

/// The response of the first server that has one, else SERVFAIL; `None` for a truncated header.
async fn resolve(query: &[u8], servers: &[SocketAddr]) -> Option<Vec<u8>> {
    const HEADER_LENGTH: usize = 12;
    const RESPONSE_FLAG: u8 = 0x80;
    const RECURSION_AVAILABLE_SERVFAIL: u8 = 0x82;
    if query.len() < HEADER_LENGTH {
        return None;
    }
    for server in servers {
        if let Ok(Ok(response)) = timeout(QUERY_TIMEOUT, exchange(query, *server)).await {
            return Some(response);
        }
    }
    let mut failure = query.to_vec();
    failure[2] |= RESPONSE_FLAG;
    failure[3] = RECURSION_AVAILABLE_SERVFAIL;
    Some(failure)
}

async fn exchange(query: &[u8], server: SocketAddr) -> io::Result<Vec<u8>> {
    let any: IpAddr = match server {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut response = Vec::with_capacity(DATAGRAM_MAX);
    socket.recv_buf(&mut response).await?;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use seams::Threads;

    use super::*;

    async fn proxy_response(clients: &str, request: &str) -> String {
        let tasks = Tasks::new(Threads::Real);
        let proxy = start_proxy(Ipv4Addr::LOCALHOST, clients.parse().unwrap(), &tasks);
        let mut stream = TcpStream::connect(proxy.await.unwrap()).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        // A rejected client may see a reset.
        let _ = stream.read_to_string(&mut response).await;
        tasks.shutdown().await;
        response
    }

    #[tokio::test]
    async fn the_proxy_rejects_loopback_targets_other_methods_and_foreign_clients() {
        let target = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let request = format!("CONNECT {} HTTP/1.1\r\n\r\n", target.local_addr().unwrap());
        drop(target);
        let response = proxy_response("127.0.0.0/8", &request).await;
        assert!(response.contains("not proxied"), "{response}");
        let response = proxy_response("127.0.0.0/8", "GET / HTTP/1.1\r\n\r\n").await;
        assert!(response.contains("only CONNECT"), "{response}");
        assert_eq!(proxy_response("192.0.2.0/24", &request).await, "");
    }

    #[test]
    fn name_servers_are_parsed_in_order() {
        let text = "#nameserver 192.0.2.9\nsearch a\nnameserver 192.0.2.1\nnameserver\t::1 # b\n";
        let expected = ["192.0.2.1:53", "[::1]:53"].map(|text| text.parse().unwrap());
        assert_eq!(parse_name_servers(text), expected);
    }

    #[tokio::test]
    async fn a_query_without_servers_gets_servfail() {
        let query = [0xab, 0xcd, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 1];
        let response = resolve(&query, &[]).await.unwrap();
        assert_eq!(response[..4], [0xab, 0xcd, 0x81, 0x82]);
        assert_eq!(response[4..], query[4..]);
        assert_eq!(resolve(&query[..3], &[]).await, None);
    }
}
