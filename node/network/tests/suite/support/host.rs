//! A network namespace, held by a thread with a runtime of its own. Sockets, threads and processes
//! that its tasks create are in the namespace, which ends with them.

use std::io;
use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use nix::sched::{CloneFlags, unshare};
use node_base::command;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::process::Command;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// One attempt at something that a test then repeats.
const ATTEMPT: Duration = Duration::from_secs(2);

pub(crate) struct Host {
    runtime: Handle,
    pub(crate) netns: hosts::Host,
    _stop: oneshot::Sender<()>,
}

impl Host {
    pub(crate) async fn new() -> Self {
        let (started, host) = oneshot::channel();
        std::thread::spawn(move || {
            let netns = hosts::Host::new().unwrap();
            netns.enter().unwrap();
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            let (stop, stopped) = oneshot::channel();
            let _ = started.send(Self {
                runtime: runtime.handle().clone(),
                netns,
                _stop: stop,
            });
            let _ = runtime.block_on(stopped);
        });
        let host = host.await.unwrap();
        // A new namespace inherits the machine's IPv4 settings.
        let settings = "echo 0 >/proc/sys/net/ipv4/ip_forward
            echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter
            echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad";
        host.sh(&format!("ip link set lo up\n{settings}")).await;
        host
    }

    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> T {
        self.runtime.spawn(work).await.unwrap()
    }

    pub(crate) async fn try_sh(&self, script: &str) -> io::Result<String> {
        let script = script.to_owned();
        self.run(async move { command::run("sh", &["-ec", &script]).await })
            .await
    }

    pub(crate) async fn sh(&self, script: &str) -> String {
        self.try_sh(script).await.unwrap()
    }

    /// Waits until the output of a script contains `text`.
    pub(crate) async fn shows(&self, script: &str, text: &str) {
        seams::wait::until(&format!("`{script}` shows {text}"), || async {
            self.try_sh(script).await.is_ok_and(|it| it.contains(text))
        })
        .await;
    }

    /// Gives the host a device of wireguard-go, which needs no kernel module.
    pub(crate) async fn add_wireguard(&self) {
        // The control socket is in /run, under the device's name.
        self.run(async { unshare(CloneFlags::CLONE_NEWNS).unwrap() })
            .await;
        self.sh("mount --make-rprivate /; mount -t tmpfs run /run")
            .await;
        self.start_wireguard().await;
    }

    /// The process ends with its link, or with the host's thread.
    pub(crate) async fn start_wireguard(&self) {
        self.shows(
            "test -e /run/wireguard/trireme-wg.sock || echo free",
            "free",
        )
        .await;
        let mut command = Command::new("setpriv");
        command.args([
            "--pdeathsig=KILL",
            "wireguard-go",
            "--foreground",
            "trireme-wg",
        ]);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        self.run(async move { drop(command.spawn().unwrap()) })
            .await;
        // `wg` would delete a socket that is bound and does not listen yet.
        self.shows("ss --unix --numeric state listening", "trireme-wg.sock")
            .await;
    }

    /// Answers on TCP and UDP port 8080 with `name` and the client's address.
    pub(crate) async fn serve(&self, name: &str) -> JoinHandle<()> {
        let bind = async {
            let tcp = TcpListener::bind("[::]:8080").await.unwrap();
            (tcp, UdpSocket::bind("[::]:8080").await.unwrap())
        };
        let (tcp, udp) = self.run(bind).await;
        let name = name.to_owned();
        let reply = move |client: SocketAddr| format!("{name} {}", client.ip().to_canonical());
        self.runtime.spawn(async move {
            let mut buffer = [0; 16];
            loop {
                tokio::select! {
                    Ok((mut stream, client)) = tcp.accept() => {
                        let _ = stream.write_all(reply(client).as_bytes()).await;
                    }
                    Ok((_, client)) = udp.recv_from(&mut buffer) => {
                        let _ = udp.send_to(reply(client).as_bytes(), client).await;
                    }
                }
            }
        })
    }

    /// Sends `request` over a new TCP connection and reads to its end.
    pub(crate) async fn exchange(&self, address: &str, request: &str) -> io::Result<String> {
        let (address, request) = (address.parse::<SocketAddr>().unwrap(), request.to_owned());
        let exchange = async move {
            let mut stream = TcpStream::connect(address).await?;
            stream.write_all(request.as_bytes()).await?;
            let mut reply = String::new();
            stream.read_to_string(&mut reply).await?;
            Ok(reply)
        };
        self.run(async { timeout(ATTEMPT, exchange).await? }).await
    }

    /// Sends a datagram from a port (0: any), and returns the reply.
    pub(crate) async fn datagram(&self, from: u16, to: &str, bytes: &[u8]) -> io::Result<Vec<u8>> {
        let (to, bytes) = (to.parse::<SocketAddr>().unwrap(), bytes.to_vec());
        let exchange = async move {
            let any = if to.is_ipv4() { "0.0.0.0" } else { "::" };
            let socket = UdpSocket::bind((any, from)).await?;
            socket.connect(to).await?;
            socket.send(&bytes).await?;
            let mut reply = Vec::with_capacity(65_536);
            tokio::select! {
                received = socket.recv_buf(&mut reply) => received?,
                _ = socket.ready(tokio::io::Interest::ERROR) => {
                    return Err(socket.take_error()?.unwrap_or(io::ErrorKind::ConnectionRefused.into()));
                }
            };
            Ok(reply)
        };
        self.run(async { timeout(ATTEMPT, exchange).await? }).await
    }

    /// Waits until a connection to `address` gets a reply that starts with `expected`.
    pub(crate) async fn reaches(&self, address: &str, expected: &str) {
        self.until(address, expected, |result| {
            result.as_ref().is_ok_and(|it| it.starts_with(expected))
        })
        .await;
    }

    /// Waits until connections to `address` fail in this way.
    pub(crate) async fn fails(&self, address: &str, kind: io::ErrorKind) {
        self.until(address, &kind.to_string(), |result| {
            result.as_ref().is_err_and(|error| error.kind() == kind)
        })
        .await;
    }

    async fn until(&self, address: &str, what: &str, is_so: impl Fn(&io::Result<String>) -> bool) {
        seams::wait::until(&format!("{address} gives {what:?}"), || async {
            let result = self.exchange(address, "").await;
            println!("{address}: {result:?}");
            is_so(&result)
        })
        .await;
    }
}
