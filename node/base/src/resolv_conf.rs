//! The node's `resolv.conf`, and the servers behind the stub of systemd-resolved. All reading blocks.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::path::Path;
use std::{fs, io};

use nix::net::if_::if_nametoindex;

use crate::files::{at, if_exists};

/// The file in which systemd-resolved lists its servers.
const RESOLVED_UPSTREAMS: &str = "/run/systemd/resolve/resolv.conf";
const RESOLVED_STUB: &str = "127.0.0.53";
/// The port of every name server.
pub const PORT: u16 = 53;

/// The contents of a `resolv.conf`.
#[derive(Debug, Default)]
pub struct ResolvConf {
    /// The `nameserver` lines, malformed ones included.
    pub servers: Vec<String>,
    /// The domains of the last `search` line.
    pub searches: Vec<String>,
    /// The words of all `options` lines.
    pub options: Vec<String>,
}

/// The sender of the queries.
#[derive(Debug, Clone, Copy)]
pub enum Client {
    /// A program in the node's network namespace.
    Host,
    /// It cannot reach the node's loopback.
    Pod,
    /// It can, but must not pass on the stub's own answers, such as 127.0.1.1 for the node's name.
    ClusterDns,
}

/// The configuration as `client` needs it. An empty path gives an empty one.
pub fn read(path: &Path, client: Client) -> io::Result<ResolvConf> {
    read_with(path, Path::new(RESOLVED_UPSTREAMS), client)
}

fn read_with(path: &Path, upstreams: &Path, client: Client) -> io::Result<ResolvConf> {
    if path.as_os_str().is_empty() {
        return Ok(ResolvConf::default());
    }
    let mut config = parse(&fs::read(path)?);
    let has_only_loopback = addresses(&config).all(|server| server.ip().is_loopback());
    let stub = config
        .servers
        .iter()
        .position(|server| server == RESOLVED_STUB);
    let replaced = match (client, stub) {
        (Client::Pod, _) if has_only_loopback => 0..config.servers.len(),
        (Client::Pod | Client::ClusterDns, Some(index)) => index..index + 1,
        _ => return Ok(config),
    };
    let text = if_exists(fs::read(upstreams)).map_err(at(upstreams))?;
    let servers = parse(&text.unwrap_or_default()).servers;
    // The file omits servers on other ports, which only the stub then reaches.
    if !servers.is_empty() {
        config.servers.splice(replaced, servers);
        let mut seen = BTreeSet::new();
        config.servers.retain(|server| seen.insert(server.clone()));
    }
    Ok(config)
}

/// A missing file names no servers.
pub fn servers(path: &Path, client: Client) -> io::Result<Vec<SocketAddr>> {
    Ok(addresses(&if_exists(read(path, client))?.unwrap_or_default()).collect())
}

/// The servers that the agent's own lookups may pass through.
pub fn all_servers(configured: &Path) -> io::Result<BTreeSet<IpAddr>> {
    let mut all = BTreeSet::new();
    for path in [
        Path::new("/etc/resolv.conf"),
        Path::new(RESOLVED_UPSTREAMS),
        configured,
    ] {
        all.extend(servers(path, Client::Host)?.iter().map(SocketAddr::ip));
    }
    Ok(all)
}

/// Skips comments and unknown lines.
pub fn parse(text: &[u8]) -> ResolvConf {
    let mut config = ResolvConf::default();
    for line in String::from_utf8_lossy(text).lines() {
        let mut words = line
            .split(['#', ';'])
            .next()
            .unwrap_or_default()
            .split_whitespace();
        match words.next() {
            Some("nameserver") => config.servers.extend(words.next().map(String::from)),
            Some("search") => {
                let domains = words.map(|domain| domain.trim_end_matches('.').to_string());
                config.searches = domains.filter(|domain| !domain.is_empty()).collect();
            }
            Some("options") => config.options.extend(words.map(String::from)),
            _ => {}
        }
    }
    config
}

/// Skips malformed ones, as the C library does.
fn addresses(config: &ResolvConf) -> impl Iterator<Item = SocketAddr> {
    config.servers.iter().filter_map(|server| {
        let Some((address, link)) = server.split_once('%') else {
            return Some(SocketAddr::new(server.parse().ok()?, PORT));
        };
        let scope = link.parse().ok().or_else(|| if_nametoindex(link).ok())?;
        Some(SocketAddrV6::new(address.parse().ok()?, PORT, 0, scope).into())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_scopes_and_malformed_lines_are_understood() {
        let text = b"#nameserver 192.0.2.9\nnameserver\t192.0.2.1;a\r\nnameserver fe80::1%lo # b\nnameserver x\nnameserver";
        let found = Vec::from_iter(addresses(&parse(text)).map(|it| it.to_string()));
        assert_eq!(found, ["192.0.2.1:53", "[fe80::1%1]:53"]);
    }

    #[test]
    fn only_the_host_asks_the_stub() {
        const SITE: &str = "192.0.2.1";
        let directory = tempfile::tempdir().unwrap();
        let [own, upstreams] = ["own", "upstreams"].map(|name| directory.path().join(name));
        assert!(read_with(&own, &upstreams, Client::Pod).is_err());
        for (server, upstream, expected) in [
            (RESOLVED_STUB, SITE, [RESOLVED_STUB, SITE, SITE]),
            (RESOLVED_STUB, "", [RESOLVED_STUB; 3]),
            ("127.0.0.1", SITE, ["127.0.0.1", SITE, "127.0.0.1"]),
            ("192.0.2.2", SITE, ["192.0.2.2"; 3]),
            (
                "192.0.2.2\nnameserver 127.0.0.53",
                SITE,
                [
                    "192.0.2.2 127.0.0.53",
                    "192.0.2.2 192.0.2.1",
                    "192.0.2.2 192.0.2.1",
                ],
            ),
        ] {
            fs::write(&own, format!("nameserver {server}")).unwrap();
            fs::write(&upstreams, format!("nameserver {upstream}")).unwrap();
            let clients = [Client::Host, Client::Pod, Client::ClusterDns];
            assert_eq!(
                clients.map(|it| read_with(&own, &upstreams, it).unwrap().servers.join(" ")),
                expected
            );
        }
    }
}
