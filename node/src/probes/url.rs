//! The addresses and URLs of probes, and the targets of redirects.

use std::fmt;
use std::net::Ipv6Addr;

use http::Uri;

/// A host and a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Address {
    /// A name or an IP address, without brackets.
    pub(super) host: String,
    pub(super) port: u16,
}

impl Address {
    /// Rejects hosts that could add anything but a host to a URL.
    pub(super) fn new(host: &str, port: u16) -> Result<Self, String> {
        let host = host.trim_matches(['[', ']']);
        let is_name = host
            .bytes()
            .all(|c| c.is_ascii_alphanumeric() || b"-._".contains(&c));
        if host.is_empty() || !(is_name || host.parse::<Ipv6Addr>().is_ok()) {
            return Err(format!("invalid host {host:?}"));
        }
        Ok(Self {
            host: host.into(),
            port,
        })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(out, "[{}]:{}", self.host, self.port),
            false => write!(out, "{}:{}", self.host, self.port),
        }
    }
}

/// An HTTP or HTTPS URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Url {
    pub(super) is_tls: bool,
    pub(super) address: Address,
    /// Path and query, escaped, with a leading slash.
    pub(super) path: String,
}

impl Url {
    pub(super) fn new(is_tls: bool, address: Address, path: &str) -> Self {
        let slash = if path.starts_with('/') { "" } else { "/" };
        Self {
            is_tls,
            address,
            path: format!("{slash}{}", escape(path)),
        }
    }

    pub(super) fn scheme(&self) -> &'static str {
        if self.is_tls { "https" } else { "http" }
    }

    /// Resolves a `Location` header; `None` if it is not an HTTP URL.
    pub(super) fn join(&self, location: &str) -> Option<Self> {
        let location = escape(location);
        if location.starts_with("//") {
            return Self::parse(&format!("{}:{location}", self.scheme()));
        }
        if location.split(['/', '?']).next()?.contains(':') {
            return Self::parse(&location);
        }
        let base = self.path.split('?').next()?;
        let (path, query) = location.split_at(location.find('?').unwrap_or(location.len()));
        let path = match path.chars().next() {
            None => base.to_string(),
            Some('/') => path.to_string(),
            Some(_) => format!("{}/{path}", base.rsplit_once('/')?.0),
        };
        Some(Self {
            path: format!("{}{query}", remove_dot_segments(&path)),
            ..self.clone()
        })
    }

    fn parse(text: &str) -> Option<Self> {
        let uri: Uri = text.parse().ok()?;
        let (is_tls, default_port) = match uri.scheme_str()? {
            "http" => (false, 80),
            "https" => (true, 443),
            _ => return None,
        };
        let address = Address::new(uri.host()?, uri.port_u16().unwrap_or(default_port)).ok()?;
        Some(Self::new(is_tls, address, uri.path_and_query()?.as_str()))
    }
}

impl fmt::Display for Url {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}://{}{}", self.scheme(), self.address, self.path)
    }
}

/// Drops the fragment and percent-encodes what a request line cannot hold. Existing escapes stay.
fn escape(text: &str) -> String {
    let bytes = text.split('#').next().unwrap_or_default().as_bytes();
    let mut escaped = String::with_capacity(bytes.len());
    for (at, &byte) in bytes.iter().enumerate() {
        let is_hex = |offset: usize| bytes.get(at + offset).is_some_and(u8::is_ascii_hexdigit);
        let is_allowed = byte.is_ascii_alphanumeric()
            || b"-._~!$&'()*+,;=:@/?[]".contains(&byte)
            || (byte == b'%' && is_hex(1) && is_hex(2));
        match is_allowed {
            true => escaped.push(byte.into()),
            false => escaped.push_str(&format!("%{byte:02X}")),
        }
    }
    escaped
}

/// RFC 3986, section 5.2.4, for an absolute path.
fn remove_dot_segments(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => segments.truncate(segments.len().saturating_sub(1)),
            segment => segments.push(segment),
        }
    }
    if path.ends_with("/.") || path.ends_with("/..") {
        segments.push("");
    }
    format!("/{}", segments.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(path: &str) -> Url {
        Url::new(false, Address::new("2001:db8::1", 81).unwrap(), path)
    }

    #[test]
    fn a_path_cannot_change_the_request() {
        for (path, escaped) in [
            ("", "/"),
            ("healthz?a=b", "/healthz?a=b"),
            ("/redirect?loc=%2Fhealthz#top", "/redirect?loc=%2Fhealthz"),
            ("/100%", "/100%25"),
            ("/a b\r\nX: é", "/a%20b%0D%0AX:%20%C3%A9"),
        ] {
            assert_eq!(url(path).path, escaped);
        }
    }

    #[test]
    fn a_host_is_only_a_host() {
        for host in ["", "a/b", "user@a", "a:80", "a b"] {
            assert!(Address::new(host, 80).is_err(), "{host}");
        }
    }

    #[test]
    fn locations_are_resolved_against_the_request() {
        let join = |location| url("/a/b?q").join(location).map(|url| url.to_string());
        for (location, resolved) in [
            ("/x?u=http://y", "http://[2001:db8::1]:81/x?u=http://y"),
            ("c", "http://[2001:db8::1]:81/a/c"),
            ("../../c/.", "http://[2001:db8::1]:81/c/"),
            ("?r", "http://[2001:db8::1]:81/a/b?r"),
            ("//b.example/c", "http://b.example:80/c"),
            ("https://[2001:db8::1]", "https://[2001:db8::1]:443/"),
        ] {
            assert_eq!(join(location).as_deref(), Some(resolved));
        }
        assert_eq!(join("ftp://b.example/"), None);
    }
}
