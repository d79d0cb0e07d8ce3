//! The URLs of requests, and the targets of redirects. Their syntax is [`api::url`]'s.

use std::fmt;
use std::net::Ipv6Addr;

use api::url::{Problem, split};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, LOCATION};
use http::{HeaderMap, HeaderValue, Response};
use percent_encoding::{percent_decode_str, percent_encode_byte};

/// Go's limit on the requests of a chain of redirects.
pub const REDIRECTS_MAX: usize = 10;
/// The longest DNS name, and so the most that an error quotes.
const NAME_CHARS_MAX: usize = 253;

/// Why a text is not an HTTP URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    /// The scheme is neither `http` nor `https`.
    #[error("unsupported protocol scheme")]
    Scheme,
    /// The host is neither an ASCII name nor an IP address.
    #[error("invalid host {0:?}")]
    Host(String),
    /// The port is not a number of 16 bits.
    #[error("invalid port")]
    Port,
    /// Go's `url.Parse` rejects it for another reason. The text is left out, since it may hold a password.
    #[error("invalid URL")]
    Syntax,
}

/// A host and a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// A name or an IP address, without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl Address {
    /// Rejects hosts that could add anything but a host to a URL.
    ///
    /// # Errors
    ///
    /// [`UrlError::Host`].
    pub fn new(host: &str, port: u16) -> Result<Self, UrlError> {
        let host = host.trim_matches(['[', ']']);
        let is_name = host
            .bytes()
            .all(|c| c.is_ascii_alphanumeric() || b"-._".contains(&c));
        if host.is_empty() || !(is_name || host.parse::<Ipv6Addr>().is_ok()) {
            return Err(UrlError::Host(host.chars().take(NAME_CHARS_MAX).collect()));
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

/// An HTTP or HTTPS URL. It is displayed without its user and password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    /// Whether the scheme is `https`.
    pub is_tls: bool,
    /// Where to connect.
    pub address: Address,
    /// Path and query, escaped, with a leading slash.
    pub path: String,
    has_port: bool,
    basic_auth: Option<HeaderValue>,
}

impl Url {
    /// The path and query of `reference` at an address. Its own scheme and host are ignored, as in the path of a probe.
    pub fn new(is_tls: bool, address: Address, reference: &str) -> Self {
        let path = match split(reference) {
            (_, Some(_), path) => path,
            (_, None, _) => reference,
        };
        let slash = if path.starts_with('/') { "" } else { "/" };
        Self {
            is_tls,
            address,
            path: format!("{slash}{}", escape(path)),
            has_port: true,
            basic_auth: None,
        }
    }

    /// Parses an absolute URL.
    ///
    /// # Errors
    ///
    /// See [`UrlError`].
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        let parsed = api::url::Url::parse(text).map_err(|error| match error.problem {
            Problem::Port(_) => UrlError::Port,
            _ => UrlError::Syntax,
        })?;
        let is_tls = parsed.scheme == "https";
        if !is_tls && parsed.scheme != "http" {
            return Err(UrlError::Scheme);
        }
        let (host, port) = parsed.host_and_port();
        let number = parsed.port_or_default().ok_or(UrlError::Port)?;
        Ok(Self {
            has_port: !port.is_empty(),
            basic_auth: basic_auth(parsed.user.as_deref().unwrap_or_default()),
            ..Self::new(is_tls, Address::new(host, number)?, text)
        })
    }

    /// `http` or `https`.
    pub fn scheme(&self) -> &'static str {
        if self.is_tls { "https" } else { "http" }
    }

    /// The value of the `Host` header.
    pub fn authority(&self) -> String {
        let address = self.address.to_string();
        match address.rsplit_once(':') {
            Some((host, _)) if !self.has_port => host.to_string(),
            _ => address,
        }
    }

    /// Adds the URL's user and password to headers that have no `Authorization`.
    pub fn authorize(&self, headers: &mut HeaderMap) {
        if let Some(value) = &self.basic_auth {
            headers.entry(AUTHORIZATION).or_insert(value.clone());
        }
    }

    /// Removes dot segments, repeated slashes and a trailing slash, as client-go does to a server's URL.
    #[must_use]
    pub fn cleaned(self) -> Self {
        let (path, query) = split_before(&self.path, &['?']);
        let segments = Vec::from_iter(path.split('/').filter(|segment| !segment.is_empty()));
        let path = remove_dot_segments(&format!("/{}", segments.join("/")));
        let path = format!("/{}{query}", path.trim_matches('/'));
        Self { path, ..self }
    }

    /// Resolves a `Location` header.
    ///
    /// # Errors
    ///
    /// See [`UrlError`].
    pub fn join(&self, location: &str) -> Result<Self, UrlError> {
        let mut url = match split(location) {
            (Some(_), ..) => Self::parse(location)?,
            (None, Some(_), _) => Self::parse(&format!("{}:{location}", self.scheme()))?,
            (None, None, _) => Self {
                path: self.merge(&escape(location)),
                ..self.clone()
            },
        };
        let (path, query) = split_before(&url.path, &['?']);
        url.path = format!("{}{query}", remove_dot_segments(path));
        Ok(url)
    }

    fn merge(&self, relative: &str) -> String {
        let (base, _) = split_before(&self.path, &['?']);
        match relative.chars().next() {
            None => self.path.clone(),
            Some('/') => relative.to_string(),
            Some('?') => format!("{base}{relative}"),
            Some(_) => format!("{}{relative}", base.trim_end_matches(|c: char| c != '/')),
        }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}://{}{}", self.scheme(), self.authority(), self.path)
    }
}

/// The `Location` of a redirect that can be followed.
pub fn redirect_location<B>(response: &Response<B>) -> Option<String> {
    let location = response.headers().get(LOCATION)?.as_bytes();
    let is_redirect = matches!(response.status().as_u16(), 301..=303 | 307 | 308);
    (is_redirect && !location.is_empty()).then(|| String::from_utf8_lossy(location).into())
}

/// Whether a reference has a scheme.
pub fn is_absolute(reference: &str) -> bool {
    split(reference).0.is_some()
}

fn split_before<'a>(text: &'a str, delimiters: &[char]) -> (&'a str, &'a str) {
    text.split_at(text.find(delimiters).unwrap_or(text.len()))
}

/// The `Authorization` header for `user` or `user:password`.
fn basic_auth(user: &str) -> Option<HeaderValue> {
    if user.is_empty() {
        return None;
    }
    let colon = (!user.contains(':')).then_some(b':');
    let encoded = STANDARD.encode(Vec::from_iter(percent_decode_str(user).chain(colon)));
    let mut value = HeaderValue::from_bytes(format!("Basic {encoded}").as_bytes()).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// Drops the fragment and percent-encodes what a request line cannot hold. Existing escapes stay, and the query
/// changes as little as possible.
fn escape(text: &str) -> String {
    let bytes = split_before(text, &['#']).0.as_bytes();
    let (mut escaped, mut is_query) = (String::with_capacity(bytes.len()), false);
    for (at, &byte) in bytes.iter().enumerate() {
        is_query |= byte == b'?';
        let is_hex = |offset: usize| bytes.get(at + offset).is_some_and(u8::is_ascii_hexdigit);
        let is_allowed = byte.is_ascii_alphanumeric()
            || b"-._~!$&'()*+,;=:@/?[]".contains(&byte)
            || (is_query && b"%\\^`{|}".contains(&byte))
            || (byte == b'%' && is_hex(1) && is_hex(2));
        match is_allowed {
            true => escaped.push(byte.into()),
            false => escaped.push_str(percent_encode_byte(byte)),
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
            ("http://localhost:1/a?b", "/a?b"),
            ("//a/b", "/b"),
            ("///a", "///a"),
            ("/{a}?b={c|d}%", "/%7Ba%7D?b={c|d}%"),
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
            ("//b.example/c", "http://b.example/c"),
            ("HTTP://u:p@b:8/c/../d#e", "http://b:8/d"),
            ("https://[2001:db8::1]", "https://[2001:db8::1]/"),
        ] {
            assert_eq!(join(location).as_deref(), Ok(resolved));
        }
        assert_eq!(join("ftp://b.example/"), Err(UrlError::Scheme));
        assert_eq!(join("http://b:x/"), Err(UrlError::Port));
        assert_eq!(join("http://b:+1/"), Err(UrlError::Port));
        assert_eq!(join(r"http://a\@b/"), Err(UrlError::Syntax));
    }

    #[test]
    fn paths_are_cleaned() {
        for (path, cleaned) in [("", "/"), ("/a/", "/a"), ("/a//../b/./c/?d/", "/b/c?d/")] {
            assert_eq!(url(path).cleaned().path, cleaned);
        }
    }
}
