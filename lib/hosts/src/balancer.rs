//! A round-robin TCP balancer. Its user checks the health of the servers.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use seams::{Tasks, lock};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// On one machine a server that does not answer at once is down or stopped.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Between attempts to accept after an error.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// Connections that are passed on at once.
const CONNECTIONS_MAX: usize = 4096;

/// One address for several servers, which are numbered from 0.
#[derive(Clone)]
pub struct Balancer {
    targets: Arc<[Target]>,
    next: Arc<AtomicUsize>,
    slots: Arc<Semaphore>,
}

/// A server as the balancer sees it.
struct Target {
    address: String,
    state: Mutex<State>,
}

struct State {
    is_ready: bool,
    is_partitioned: bool,
    /// Ends the connections that there are.
    connections: CancellationToken,
}

impl Balancer {
    /// Balances between the servers at some `host:port` addresses.
    pub fn new(addresses: impl Iterator<Item = String>) -> Self {
        let target = |address| Target {
            address,
            state: Mutex::new(State {
                is_ready: true,
                is_partitioned: false,
                connections: CancellationToken::new(),
            }),
        };
        Balancer {
            targets: addresses.map(target).collect(),
            next: Arc::default(),
            slots: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
        }
    }

    /// Passes on what connects to an address, until the tasks end, and returns the bound address. Each connection
    /// skips the servers for which `admits` is false.
    ///
    /// # Errors
    /// If the address cannot be listened on.
    pub async fn listen<F: Future<Output = bool> + Send>(
        &self,
        address: &str,
        admits: impl Fn(usize) -> F + Clone + Send + 'static,
        tasks: &Tasks,
    ) -> io::Result<SocketAddr> {
        let listener = TcpListener::bind(address).await?;
        let bound = listener.local_addr()?;
        let (balancer, owner) = (self.clone(), tasks.clone());
        tasks.spawn("balancer", async move {
            loop {
                let Ok(slot) = balancer.slots.clone().acquire_owned().await else {
                    return;
                };
                let accepted = tokio::select! {
                    accepted = listener.accept() => accepted,
                    () = owner.cancelled() => return,
                };
                let Ok((client, _)) = accepted else {
                    sleep(ACCEPT_RETRY).await;
                    continue;
                };
                let (balancer, admits, stop) = (balancer.clone(), admits.clone(), owner.clone());
                owner.spawn("balanced", async move {
                    tokio::select! {
                        () = balancer.pass_on(client, admits) => {}
                        () = stop.cancelled() => {}
                    }
                    drop(slot);
                });
            }
        });
        Ok(bound)
    }

    /// A server that is not ready gets new connections last.
    pub fn set_ready(&self, server: usize, is_ready: bool) {
        self.targets[server].state().is_ready = is_ready;
    }

    /// Moves clients away from a partitioned server at once, before its health check fails.
    pub fn set_partitioned(&self, server: usize, is_partitioned: bool) {
        self.targets[server].state().is_partitioned = is_partitioned;
        if is_partitioned {
            self.disconnect(server);
        }
    }

    /// Closes the connections to a server.
    pub fn disconnect(&self, server: usize) {
        std::mem::take(&mut self.targets[server].state().connections).cancel();
    }

    async fn pass_on<F: Future<Output = bool>>(
        &self,
        mut client: TcpStream,
        admits: impl Fn(usize) -> F,
    ) {
        for at in self.in_turn() {
            if !admits(at).await {
                continue;
            }
            let target = &self.targets[at];
            let connections = target.state().connections.clone();
            let connecting = TcpStream::connect(&target.address);
            let Ok(Ok(mut server)) = timeout(CONNECT_TIMEOUT, connecting).await else {
                continue;
            };
            // Small frames of watches must not wait for each other.
            let _ = client.set_nodelay(true);
            let _ = server.set_nodelay(true);
            // However it ends, both sides see the end.
            tokio::select! {
                _ = copy_bidirectional(&mut client, &mut server) => {}
                () = connections.cancelled() => {}
            }
            return;
        }
    }

    /// All servers, another one first each time; those that are partitioned or not ready come last.
    fn in_turn(&self) -> Vec<usize> {
        let first = self.next.fetch_add(1, Ordering::Relaxed) % self.targets.len().max(1);
        let mut turn: Vec<_> = (first..self.targets.len()).chain(0..first).collect();
        turn.sort_by_cached_key(|at| {
            let state = self.targets[*at].state();
            (!state.is_ready, state.is_partitioned)
        });
        turn
    }
}

impl Target {
    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        lock(&self.state)
    }
}
