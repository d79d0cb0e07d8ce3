//! This server's endpoint in the Service `kubernetes`. Endpoints are IP addresses, so an advertised host name is resolved.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use seams::Backoff;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::instance::Api;

/// How soon the endpoint follows a changed DNS record.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(30);
/// Enough to fail over to the third name server.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(15);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), RESOLVE_INTERVAL);

/// The parts of `HOST:PORT`.
pub(super) fn split(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host, port.parse().ok()?))
}

/// The same, unless the host is an IP address.
pub(super) fn host_name(address: &str) -> Option<(&str, u16)> {
    split(address).filter(|_| address.parse::<SocketAddr>().is_err())
}

/// Keeps the endpoint at the address of the advertised host name. A failed lookup keeps the last one.
pub(super) async fn follow_host_name(api: &Api, endpoint: &watch::Sender<Option<SocketAddr>>) {
    let Some((host, port)) =
        host_name(&api.addresses.default).filter(|(host, _)| *host != "localhost")
    else {
        return;
    };
    let (mut backoff, mut failures) = (BACKOFF, 0_u64);
    loop {
        match resolve(api, host).await {
            Ok(ip) => {
                let found = Some(SocketAddr::new(ip, port));
                if endpoint.send_if_modified(|last| std::mem::replace(last, found) != found) {
                    tracing::info!(host, %ip, "resolved this server's endpoint of the Service default/kubernetes");
                }
                (backoff, failures) = (BACKOFF, 0);
                sleep(RESOLVE_INTERVAL).await;
            }
            Err(error) => {
                failures += 1;
                // The first attempt may precede the placement.
                if failures == 2 {
                    tracing::warn!(host, %error, "cannot resolve this server's endpoint of the Service default/kubernetes: check DNS and /etc/hosts");
                }
                sleep(backoff.next_exact()).await;
            }
        }
    }
}

async fn resolve(api: &Api, host: &str) -> std::io::Result<IpAddr> {
    let found = timeout(RESOLVE_TIMEOUT, api.seams.net.resolve(host)).await??;
    let machine_ip = api
        .placement
        .get()
        .and_then(|placement| placement.machine_ip);
    choose(found, machine_ip)
        .ok_or_else(|| std::io::Error::other("the name has no address that pods can reach"))
}

/// Independent of the resolver's order. Debian maps a machine's own name to 127.0.1.1, hence the fallback.
fn choose(found: Vec<IpAddr>, machine_ip: Option<IpAddr>) -> Option<IpAddr> {
    let usable = found.into_iter().filter(is_routable);
    let best = usable.min_by_key(|ip| (Some(*ip) != machine_ip, *ip));
    best.or(machine_ip.filter(is_routable))
}

fn is_routable(ip: &IpAddr) -> bool {
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !is_link_local && !ip.is_loopback() && !ip.is_unspecified()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_endpoint_is_an_address_that_pods_can_reach() {
        for (found, machine, wanted) in [
            ("fd00::1 10.0.0.2 10.0.0.1", "", "10.0.0.1"),
            ("10.0.0.1 10.0.0.2", "10.0.0.2", "10.0.0.2"),
            ("127.0.1.1 10.0.0.1", "10.0.2.15", "10.0.0.1"),
            ("127.0.1.1 fe80::1", "10.0.0.2", "10.0.0.2"),
            ("127.0.1.1", "127.0.0.1", ""),
        ] {
            let addresses = found.split(' ').map(|ip| ip.parse().unwrap()).collect();
            assert_eq!(
                choose(addresses, machine.parse().ok()),
                wanted.parse().ok(),
                "{found}"
            );
        }
    }
}
