//! Validation of the address that an operator gives a machine.

use std::io;
use std::net::{IpAddr, ToSocketAddrs};

use nix::ifaddrs::getifaddrs;

use super::MasterError;
use crate::config::values::Url;

/// The word in the printed `join` command that the operator replaces.
pub const PLACEHOLDER: &str = "ADDRESS";

/// Rejects an address at which no other machine can reach this one.
///
/// # Errors
/// If it is a placeholder, a wildcard, or neither an IP address nor a host name.
pub fn validate(address: &str) -> Result<(), MasterError> {
    match problem(address) {
        Some(problem) => Err(MasterError::Address(address.into(), problem)),
        None => Ok(()),
    }
}

/// The addresses of this machine's interfaces.
///
/// # Errors
/// If the kernel does not list them.
pub fn of_machine() -> io::Result<Vec<IpAddr>> {
    let addresses = getifaddrs()?.filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|v4| IpAddr::V4(v4.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|v6| IpAddr::V6(v6.ip())))
    });
    Ok(addresses.collect())
}

/// The addresses of a host name, or an IP address itself.
///
/// # Errors
/// If the name cannot be resolved.
pub fn resolve(host: &str) -> io::Result<Vec<IpAddr>> {
    Ok((host, 0)
        .to_socket_addrs()?
        .map(|found| found.ip())
        .collect())
}

fn problem(address: &str) -> Option<&'static str> {
    if let Ok(ip) = address.parse::<IpAddr>() {
        let is_unicast = !ip.is_unspecified() && !ip.is_multicast();
        return (!is_unicast).then_some("not the address of one machine: pass this machine's own");
    }
    let is_upper_case_word = |c: char| c.is_ascii_uppercase() || "-_<>".contains(c);
    if !address.is_empty() && address.chars().all(is_upper_case_word) {
        return Some(
            "a placeholder: replace it with this machine's IP address, or its host name in lower case",
        );
    }
    let is_octet = |label: &str| {
        label
            .chars()
            .all(|c| c.is_ascii_digit() || "xXN".contains(c))
    };
    if address.contains('.') && address.split('.').all(is_octet) {
        return Some("not a valid IP address");
    }
    let url = format!("https://{address}:1").parse::<Url>();
    (!url.is_ok_and(|url| url.host == address))
        .then_some("neither a host name nor an IP address: leave out the scheme and port")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_and_wildcards_are_rejected() {
        for good in [
            "10.0.0.2",
            "127.0.0.2",
            "fd00::2",
            "m2",
            "SRV01",
            "a.example",
        ] {
            assert_eq!(problem(good), None, "{good}");
        }
        for (bad, why) in [
            (PLACEHOLDER, "placeholder"),
            ("<MY_IP>", "placeholder"),
            ("10.0.0.x", "not a valid IP"),
            ("10.0.0.256", "not a valid IP"),
            ("0.0.0.0", "one machine"),
            ("::", "one machine"),
            ("10.0.0.1:6443", "scheme and port"),
            ("[fd00::2]", "scheme and port"),
            ("", "neither"),
        ] {
            assert!(problem(bad).is_some_and(|text| text.contains(why)), "{bad}");
        }
    }
}
