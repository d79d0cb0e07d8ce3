//! The name servers of the node's `resolv.conf`.

use std::io;
use std::net::{SocketAddr, SocketAddrV6};
use std::path::Path;

use nix::net::if_::if_nametoindex;

use crate::dns::PORT;

/// A missing file names no servers. Malformed lines are skipped, as in the C library.
pub(super) fn read(path: &Path) -> io::Result<Vec<SocketAddr>> {
    let bytes = crate::files::if_exists(std::fs::read(path))?.unwrap_or_default();
    Ok((String::from_utf8_lossy(&bytes).lines().filter_map(server)).collect())
}

fn server(line: &str) -> Option<SocketAddr> {
    let mut words = line.split(['#', ';']).next()?.split_whitespace();
    let address = (words.next()? == "nameserver").then_some(words.next()?)?;
    let Some((address, link)) = address.split_once('%') else {
        return Some(SocketAddr::new(address.parse().ok()?, PORT));
    };
    let scope = link.parse().ok().or_else(|| if_nametoindex(link).ok())?;
    Some(SocketAddrV6::new(address.parse().ok()?, PORT, 0, scope).into())
}

#[cfg(test)]
mod tests {
    #[test]
    fn servers_may_have_comments_and_scopes() {
        let text = "# nameserver 192.0.2.9\nsearch a\nnameserver 192.0.2.1#main\r\n\
                    nameserver x\nnameserver\tfe80::1%lo";
        let servers = Vec::from_iter(text.lines().filter_map(super::server));
        assert_eq!(format!("{servers:?}"), "[192.0.2.1:53, [fe80::1%1]:53]");
    }
}
